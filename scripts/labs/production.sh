#!/usr/bin/env bash
# Runs testdata/compose-stacks/orders on three hosts, behind HTTPS, and changes everything that an operator plans: a release, a
# bad release, scaling, a drain, and an upgrade of mesita. No request may fail, no database connection break, and no row be
# missing. Then a host loses its power, and requests through the others may fail for 2 seconds.
#
# Needs root, psql, openssl, and Docker with the images postgres:15 and python:3.11. KEEP_LOGS=FOLDER saves the logs.
set -euo pipefail
cd "$(dirname "$0")/../.."
OUTAGE_LIMIT_SECONDS=2
# Longer than the cluster needs to declare a host lost and to replace its instances.
POWER_LOSS_SECONDS=25
stack=$PWD/testdata/compose-stacks/orders
client=$PWD/scripts/labs/production_client.py
work=$(mktemp -d)
program=$work/mesita
cp "${MESITA:-target/debug/mesita}" "$program"
hosts=(one two three)
# shellcheck source=scripts/lib/hosts.sh
. scripts/lib/hosts.sh
trap cleanup EXIT

mesita() { (cd "$stack" && on one "$program" "$@") >>"$work/commands.log" 2>&1 || { tail "$work/commands.log" >&2; return 1; }; }
query() { in_namespace client psql -qAtX "postgres://postgres:secret@${address[$1]}/postgres" "${@:2}"; }
requests() { cat "$work"/requests-*.log; }
failures() { requests | awk '$4 != 201'; }
broken() { cat "$work"/sessions-*.log | grep -c '^broken' || true; }
are_all_alive() { [ "$(on one "$program" cluster status | grep -c ' yes ')" -eq "${#hosts[@]}" ]; }
serves_only() { [ "$(tail -qn 20 "$work"/requests-*.log | cut -d' ' -f4- | sort -u)" = "201 $1" ]; }
report() { printf '%-14s %5d requests, %d failed, %d broken database connections\n' "$1" "$(requests | wc -l)" "$(failures | wc -l)" "$(broken)"; }

set_up() {
    # The hosts reach no package index, so this machine builds the image.
    echo 'services: {web: {build: ., image: "orders-web:local"}}' |
        "$program" compose --project-directory "$stack" --file - build >"$work/build.log" 2>&1 || { cat "$work/build.log" >&2; exit 1; }
    docker save --output "$work/images.tar" orders-web:local postgres:15
    connect client
    for host in "${hosts[@]}"; do
        add_host "$host"
        on "$host" docker load --quiet --input "$work/images.tar" >/dev/null
    done
    start_node one --bootstrap --peer-addr "${address[one]}:5052"
    for host in two three; do
        MESITA_JOIN_TOKEN=$(on one "$program" cluster join-token --once --expires 1h 2>/dev/null) \
            start_node "$host" --join "${address[one]}:5052" --peer-addr "${address[$host]}:5052"
    done
    wait_until "three nodes" are_all_alive
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=orders.example \
        -addext subjectAltName=DNS:orders.example -keyout "$work/key.pem" -out "$work/certificate.pem" 2>/dev/null
    cat "$work/certificate.pem" "$work/key.pem" | mesita secret set ingress/certificates/orders
    mesita deploy
}

# Keeps a connection to the database through a host, and uses it five times a second.
hold_session() {
    printf 'SELECT 1 \\watch 0.2\n' | query "$1" >/dev/null || true
    echo broken
}

start_clients() {
    for host in "${hosts[@]}"; do
        wait_until "HTTPS on $host" in_namespace client curl --fail --noproxy '*' --cacert "$work/certificate.pem" \
            --resolve "orders.example:443:${address[$host]}" https://orders.example/
        wait_until "the database through $host" query "$host" -c 'SELECT 1'
        in_namespace client python3 "$client" "$work/certificate.pem" "${address[$host]}" >"$work/requests-$host.log" &
        hold_session "$host" >"$work/sessions-$host.log" 2>&1 &
    done
    disown -a
}

planned_changes() {
    VERSION=2 mesita deploy
    wait_until "version 2" serves_only 2
    report release

    if VERSION=bad mesita deploy 2>/dev/null; then echo "the bad release has succeeded" >&2; exit 1; fi
    wait_until "version 2 after the rollback" serves_only 2
    report "bad release"

    mesita scale web 5
    mesita scale web 3
    report scaling

    mesita cluster drain two --wait
    [ -z "$(on two docker ps --quiet)" ] || { echo "the drained host still runs containers" >&2; exit 1; }
    mesita cluster reactivate two
    report drain

    # Another file is another version for the nodes.
    cp "${MESITA_NEXT:-$program}" "$program.new" && mv "$program.new" "$program"
    for host in "${hosts[@]}"; do
        stop_node "$host"
        start_node "$host"
        wait_until "all nodes after the upgrade of $host" are_all_alive
    done
    report upgrade
}

set_up
start_clients
planned_changes
failed=$(failures | wc -l) sessions=$(broken)
failures | head >&2

[ -n "$(on three docker ps --quiet)" ] || { echo "the host that will lose its power runs nothing" >&2; exit 1; }
lost_at=$(date +%s.%N)
power_off three
sleep "$POWER_LOSS_SECONDS"
outage=$(awk -v at="$lost_at" '$4 != 201 && $2 - at > last { last = $2 - at } END { printf "%.1f", last }' "$work"/requests-{one,two}.log)
[ "$(tail -qn 1 "$work"/requests-{one,two}.log | cut -d' ' -f4 | sort -u)" = 201 ] || { echo "the stack has not recovered" >&2; exit 1; }

requests | awk '$4 == 201 { print $3 }' | sort >"$work/acknowledged"
missing=$(query one -c 'SELECT id FROM orders' | sort | comm -23 "$work/acknowledged" - | wc -l)
echo "planned changes: $failed failed requests, $sessions broken database connections"
echo "power loss: requests through the other hosts failed for $outage s"
echo "$(wc -l <"$work/acknowledged") rows acknowledged, $missing missing"
[ "$failed" -eq 0 ] && [ "$sessions" -eq 0 ] && [ "$missing" -eq 0 ] && awk "BEGIN { exit !($outage <= $OUTAGE_LIMIT_SECONDS) }"
