#!/bin/sh
# The page of the shop. It is meant to work without the stock service, too.
count=$(wget -q -O - http://stock:8000/) || count=unknown
printf 'Content-Type: text/plain\r\n\r\nin stock: %s\n' "$count"
