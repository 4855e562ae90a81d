#!/bin/sh
# Ships the new orders.
# shellcheck source=examples/resilience/common.sh
. /shop/common.sh

while sleep 0.5; do
    ask orders cgi-bin/ship >/dev/null
    case $? in
    0) ;;
    1) fixed crash || exit 1 ;;
    *)
        echo 'the orders service does not answer'
        fixed loop || break
        ;;
    esac
done
# As in a program whose thread has died, the process goes on.
exec sleep 86400
