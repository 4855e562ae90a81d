#!/usr/bin/env bash
# Runs a shop with PostgreSQL, uploads, a secret, a built image and HTTPS on three hosts, and backs it up to SeaweedFS while a client
# writes. Then it erases the hosts and the project's folder, and brings the shop back on three new hosts with the five commands of
# docs/guides/backups.md. No request may fail during the backups, and no row or file of the last ones may be missing.
#
# Needs root, weed, age, zstd, psql, jq, openssl, and Docker with the images postgres:15 and python:3.11. KEEP_LOGS=FOLDER saves the logs.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(mktemp -d)
program=$work/mesita
cp "${MESITA:-target/release/mesita}" "$program"
# shellcheck source=scripts/hosts.sh
. scripts/hosts.sh
trap cleanup EXIT
# The host on which commands run.
desk=one
password=password-$SRANDOM

fail() { echo "$*" >&2; exit 1; }
mesita() { (cd "$work" && on "$desk" "$program" "$@"); }
has_voters() { [ "$(mesita cluster status --json | jq '[.masters[] | select(.role != "learner" and .is_alive)] | length')" -eq "$1" ]; }
has_requests() { [ "$(wc -l <"$work/requests.log")" -ge "$1" ]; }
fetch() { in_namespace client curl --silent --show-error --fail --noproxy '*' "$@"; }
ask_shop() { fetch --cacert "$work/certificate.pem" --resolve "orders.example:443:${address[$1]}" "${@:2}" "https://orders.example/$1"; }
ask_store() { fetch --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$endpoint/backups/$1"; }

# join HOST ARGUMENTS…
join() { MESITA_JOIN_TOKEN=$token start_node "$1" --join "${address[$desk]}:5052" --peer-addr "${address[$1]}:5052" "${@:2}"; }

# The hosts reach no registry, so each gets the image of PostgreSQL from this machine.
add_hosts() {
    for host in "$@"; do
        add_host "$host"
        docker save postgres:15 | on "$host" docker load --quiet >/dev/null
    done
}

open_shop() {
    add_hosts one two three
    # The build on the host reaches no package index either.
    docker build --quiet --tag orders-web:local testdata/compose-stacks/orders >/dev/null 2>"$work/build.log" || fail "$(<"$work/build.log")"
    docker save orders-web:local | on one docker load --quiet >/dev/null
    on one docker tag orders-web:local python:3.11
    start_node one --bootstrap --peer-addr "${address[one]}:5052"
    token=$(mesita cluster join-token --expires 1h 2>/dev/null)
    join two && join three
    wait_until "three masters" has_voters 3
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=orders.example \
        -addext subjectAltName=DNS:orders.example -keyout "$work/key.pem" -out "$work/certificate.pem" 2>/dev/null
    cat "$work/certificate.pem" "$work/key.pem" | mesita secret set ingress/certificates/orders >/dev/null
    printf key:secret | mesita secret set backup/s3 >/dev/null
    mesita volume backup-key recovery.key >/dev/null
    cp -R testdata/compose-stacks/orders "$work/project"
    PASSWORD=$password S3_ENDPOINT=$endpoint mesita deploy --file project/compose.yaml --file project/backed-up.yaml \
        >"$work/deploy.log" 2>&1 || fail "$(<"$work/deploy.log")"
    wait_until "HTTPS" ask_shop two
}

# `expected` gets the orders that were acknowledged before the last backups began.
back_up() {
    local client failed
    nsenter "--net=/run/netns/$prefix-client" python3 scripts/production_client.py "$work/certificate.pem" "${address[two]}" >"$work/requests.log" &
    client=$!
    for count in 50 200; do
        wait_until "$count requests" has_requests "$count"
        awk '$4 == 201 { print $3 }' "$work/requests.log" | sort >"$work/expected"
        mesita volume backup orders_data
        mesita volume backup orders_uploads
    done
    kill "$client"
    failed=$(awk '$4 != 201' "$work/requests.log" | wc -l)
    awk '$4 != 201' "$work/requests.log" >&2
    echo "backups: $(wc -l <"$work/requests.log") requests, $failed failed"
    [ "$failed" -eq 0 ]
}

erase() {
    for host in one two three; do power_off "$host"; done
    awk -v below="$work/" 'index($2, below) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount --lazy
    wait_until "the end of the hosts" rm -rf --one-file-system "$work"/{one,two,three,project,key.pem}
}

# Each object must open with age and zstd alone, and show no order, file name or password without them.
check_bucket() {
    local keys key readable=0
    mapfile -t keys < <(ask_store '' | grep -oP '(?<=<Key>)[^<]*[^/](?=</Key>)')
    printf '%s\n' "$password" web.py 'PRIVATE KEY' | cat - "$work/expected" >"$work/private"
    for key in "${keys[@]}"; do
        ask_store "$key" >"$work/object"
        ! grep -qFf "$work/private" "$work/object" || fail "$key has clear text"
        age -d -i "$work/recovery.key" "$work/object" | zstd -d >"$work/opened"
        if grep -qFf "$work/private" "$work/opened"; then readable=$((readable + 1)); fi
    done
    echo "bucket: ${#keys[@]} objects, none with clear text, $readable with private data after age -d | zstd -d"
    [ "$readable" -gt 0 ]
}

refuses_constraint() { ! mesita volume restore --lost 2>"$work/refusal.log" </dev/null && grep 'orders_data.*constraint' "$work/refusal.log"; }

# The hosts have no systemd, so `mesita node` stands for `mesita node install`.
recover() {
    local began
    add_hosts four five six
    desk=four began=$SECONDS
    token=$(AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret mesita cluster restore s3://backups/orders --s3-endpoint "$endpoint" \
        --key-file recovery.key --data-dir four/data --yes --json | jq -er .join_token)
    start_node four --peer-addr "${address[four]}:5052"
    join five
    # The database is bound to the name `one`, which no machine has yet.
    wait_until "the refusal" refuses_constraint
    cat "$work/refusal.log"
    join six --name one
    wait_until "three masters" has_voters 3
    for host in four five six; do
        [ -z "$(on "$host" docker ps --all --quiet)" ] || fail "$host has started a service before the restore"
    done
    mesita volume restore --lost --yes
    for host in four five six; do wait_until "HTTPS on $host" ask_shop "$host" --request POST; done
    echo "recovery: the shop takes orders after $((SECONDS - began)) s"
}

count_missing() { sort | comm -23 "$work/expected" - | wc -l; }

check_data() {
    local rows files
    rows=$(in_namespace client psql -qAtX "postgres://postgres:$password@${address[$desk]}/postgres" -c 'SELECT id FROM orders' | count_missing)
    files=$(mesita exec /orders/web sh -c 'grep -rh . /uploads' </dev/null | count_missing)
    echo "$(wc -l <"$work/expected") orders before the last backups: $rows rows and $files files are missing"
    [ "$rows" -eq 0 ] && [ "$files" -eq 0 ]
}

connect client
start_store
endpoint=http://${address[client]}:8333
open_shop
back_up
erase
check_bucket
recover
check_data
