#!/bin/sh
# An ordinary smoke test: it stops at its first error, and waits for the worker.
set -eu
shop=http://${MESITA_SERVICE_WEB_8000:-localhost:8000}

curl -fsS -m 10 "$shop/"
curl -fsS -m 10 "$shop/cgi-bin/price"
said=$(curl -sS -m 10 -d '' "$shop/cgi-bin/order?$$")
echo "$$ $said" | tee "${MESITA_TRIAL_DIR:-/tmp}/last-order"
[ "$said" = ordered ]
for _ in $(seq 40); do
    state=$(curl -fsS -m 10 "$shop/cgi-bin/order?$$")
    [ "$state" != shipped ] || exit 0
    sleep 0.2
done
echo 'the order was not shipped'
exit 1
