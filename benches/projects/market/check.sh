#!/bin/sh
# An ordinary smoke test: it stops at its first error, and waits for the workers.
set -eu
market=http://${MESITA_SERVICE_PROXY_80:-localhost:18080}

for page in '' price 'search?table' 'suggest?ta' reviews; do
    curl -fsS -m 10 "$market/$page"
done
said=$(curl -sS -m 10 -d '' "$market/order?$$")
echo "$$ $said" | tee "${MESITA_TRIAL_DIR:-/tmp}/last-order"
[ "$said" = ordered ]
for _ in $(seq 25); do
    state=$(curl -fsS -m 10 "$market/order?$$")
    [ "$state" != confirmed ] || exit 0
    sleep 0.2
done
echo 'the order was not confirmed'
exit 1
