#!/bin/sh
# An order that the market has refused does not exist, and one that it has taken does.
set -eu
[ -e "$MESITA_TRIAL_DIR/last-order" ] || exit 0
read -r id said <"$MESITA_TRIAL_DIR/last-order"
state=$(curl -fsS -m 10 "http://$MESITA_SERVICE_PROXY_80/order?$id")
echo "the market said \"$said\", and the order is $state"
case $said in
ordered) [ "$state" != unknown ] ;;
'not ordered') [ "$state" = unknown ] ;;
esac
