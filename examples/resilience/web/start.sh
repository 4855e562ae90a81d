#!/bin/sh
# Serves the shop, and keeps a copy of the price.
# shellcheck source=examples/resilience/common.sh
. /shop/common.sh

refresh() {
    if ask stock price >/price.new || ! fixed cache; then mv /price.new /price; fi
}

refresh
while sleep 0.7; do refresh; done &
exec httpd -f -p 8000 -h /shop/web
