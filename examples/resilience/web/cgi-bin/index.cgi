#!/bin/sh
# The page of the shop. It is meant to work without the stock service, too.
# shellcheck source=examples/resilience/common.sh
. /shop/common.sh

if fixed timeout; then
    count=$(ask stock count) || count=unknown
else
    count=$(wget -q -O - http://stock:8000/count) || count=unknown
fi
answer '200 OK' "in stock: $count"
