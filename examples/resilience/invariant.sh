#!/bin/sh
# An order that the shop has refused does not exist, and one that it has taken is shipped.
set -eu
[ -e "$MESITA_TRIAL_DIR/last-order" ] || exit 0
read -r id said <"$MESITA_TRIAL_DIR/last-order"
state=$(curl -fsS -m 10 "http://$MESITA_SERVICE_WEB_8000/cgi-bin/order?$id")
echo "the shop said \"$said\", and the order is $state"
case $said in
ordered) [ "$state" = shipped ] ;;
'not ordered') [ "$state" = unknown ] ;;
esac
