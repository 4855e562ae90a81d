#!/usr/bin/env bash
# Upgrades three nodes one by one, while clients write to testdata/compose-stacks/orders: upgrade.sh [COMMIT]
#
# No container may be replaced or restarted, and no row be missing. No request may fail, except from 50f317f, whose nodes
# forward connections themselves. Both command lines must work with the old cluster, with a mixed one under a leader of either
# version, and with the new one. A command that the cluster cannot serve yet must say "upgrade".
#
# COMMIT defaults to scripts/PREVIOUS. MESITA_PREVIOUS names its program, which previous.sh builds otherwise, and MESITA_BIN
# the new one (default: target/debug/mesita). KEEP_LOGS=FOLDER saves the logs.
# Needs root, curl, jq, psql, openssl, and Docker with the images busybox, postgres:15 and python:3.11.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib/upgrade-common.sh
. scripts/lib/upgrade-common.sh
hosts=(one two three)
folder=$work/orders

query() { in_namespace client psql -qAtX "postgres://postgres:secret@${address[one]}/postgres" -c "$1"; }
requests() { cat "$work"/requests-*.log; }
failures() { requests | awk '$4 != 201'; }
containers() { for name in "${hosts[@]}"; do containers_of "$name"; done; }
status() { mesita cluster status --json | jq --exit-status --raw-output "$1"; }
is_settled() { status '[.masters[] | select(.is_alive and .lag == 0 and .role != "learner")] | length == 3'; }
leads() { [ "$(status '.masters[] | select(.role == "leader").peer_address')" = "${address[$1]}:5052" ]; }
has_written_since() { awk -v since="$1" 'NR > since && $4 == 201 { found = 1 } END { exit !found }' "$2"; }
asks_for_upgrade() { expect fails upgrade "$@"; }

write_projects() {
    local wait_seconds=0
    # The service keeps its first database connection, unless the old version is known to break it.
    has_projects || wait_seconds=9
    cp -r testdata/compose-stacks/orders "$folder"
    # 50f317f ignores these keys. As the changelog says, they would change the services at the first deployment afterwards.
    has_projects || sed -i -E '/constraints:|update_config:|x-mesita:|ingress:/d' "$folder/compose.yaml"
    echo "services: {web: {ports: ['8000:8000'], environment: {DATABASE_WAIT_SECONDS: $wait_seconds}}}" >"$folder/compose.override.yaml"
    mkdir "$work/probe"
    echo 'services: {idle: {image: busybox, command: sleep 86400, stop_signal: SIGKILL}}' >"$work/probe/compose.yaml"
    echo 'services: {idle: {x-mesita: {templates: true}, hostname: "idle-{{.Task.Slot}}"}}' >"$work/probe/templates.yaml"
    echo 'services: {idle: {x-mesita: {schedule: "0 0 29 2 *"}}}' >"$work/probe/job.yaml"
    echo '{services: {idle: {volumes: ["data:/data"]}}, volumes: {data: {x-mesita: {backup: {to: "node:two", schedule: "0 0 29 2 *"}}}}}' >"$work/probe/backup.yaml"
}

# start VERSION HOST ARGUMENTS…: replaces the program file of the host as a package does, and starts its node.
start() {
    ln --force "$work/$1" "$work/$2/mesita"
    program=$work/$2/mesita start_node "${@:2}"
}

set_up() {
    # The hosts reach no package index, so this machine builds the image.
    echo 'services: {web: {build: ., image: "orders-web:local"}}' |
        "$work/new" compose --project-directory "$folder" --file - build >"$work/build.log" 2>&1 || { cat "$work/build.log" >&2; exit 1; }
    docker save --output "$work/images.tar" orders-web:local postgres:15 busybox:latest
    connect client
    for name in "${hosts[@]}"; do
        add_host "$name"
        on "$name" docker load --quiet --input "$work/images.tar" >/dev/null
    done
    start old one --bootstrap --peer-addr "${address[one]}:5052"
    for name in two three; do
        MESITA_JOIN_TOKEN=$(mesita cluster join-token --once --expires 1h 2>/dev/null) \
            start old "$name" --join "${address[one]}:5052" --peer-addr "${address[$name]}:5052"
    done
    wait_until "three nodes" is_settled
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=orders.example \
        -addext subjectAltName=DNS:orders.example -keyout "$work/key.pem" -out "$work/certificate.pem" 2>/dev/null
    cat "$work/certificate.pem" "$work/key.pem" | mesita secret set ingress/certificates/orders >>"$work/commands.log" 2>&1
    works deploy
    containers >"$work/containers"
    check "four containers run" [ "$(wc -l <"$work/containers")" -eq 4 ]
}

# Sends orders to the published port of a host, and prints lines with the same columns as production_client.py, without the times.
send_orders() {
    in_namespace client curl --silent --noproxy '*' --max-time 10 --rate 2/s --request POST --output /dev/null \
        --write-out '%{stderr}- - %{url} %{http_code} %{errormsg}\n' "http://${address[$1]}:8000/$1-[1-100000]" 2>&1 |
        sed --unbuffered 's|http://[^/]*/||'
}

start_clients() {
    for name in "${hosts[@]}"; do
        wait_until "the published port on $name" in_namespace client curl --fail --noproxy '*' "http://${address[$name]}:8000/"
        send_orders "$name" >"$work/requests-$name-port.log" &
        has_projects || continue
        wait_until "HTTPS on $name" in_namespace client curl --fail --noproxy '*' --cacert "$work/certificate.pem" \
            --resolve "orders.example:443:${address[$name]}" https://orders.example/
        in_namespace client python3 scripts/labs/production_client.py "$work/certificate.pem" "${address[$name]}" >"$work/requests-$name-https.log" &
    done
    disown -a
}

# restart VERSION HOST
restart() {
    stop_node "$2"
    start "$1" "$2"
    wait_until "all nodes after the restart of $2" is_settled
    wait_until "the agents after the restart of $2" mesita logs --tail 1 db web
}

# Reads the project `orders`, and changes another one.
check_commands_of_all_versions() {
    prints leader cluster status
    prints 'db.*web' ps
    prints POST logs --tail 20 web
    prints web explain web
    prints /orders/db export
    prints orders_data volume ls
    prints ingress/certificates/orders secret ls
    works image ls
    local folder=$work/probe
    works plan
    works deploy
    works scale idle 2
    works down
}

# check_commands_for_projects works|asks_for_upgrade
check_commands_for_projects() {
    "$1" job ls
    "$1" rebalance --dry-run
    "$1" volume backups
    "$1" volume transfers
    "$1" volume backup orders_data --to node:two --dry-run
    local folder=$work/probe
    "$1" compose up --detach
    "$1" compose down
    if [ "$1" = works ]; then works deploy --file compose.yaml --file job.yaml; fi
    "$1" job run --detach idle
    "$1" releases
    works down
}

# check_newest_commands CLUSTER LEADER
check_newest_commands() {
    "$2" volume copies
    "$2" volume restore --lost --dry-run
    "$2" alert add --name "lab-$checks" "http://${address[client]}:9000/"
    "$1" volume backup orders_data --to node:two --pause --dry-run
    if [ "$2" = asks_for_upgrade ]; then
        asks_for_upgrade volume verify orders_data
        asks_for_upgrade volume use orders_data two
    fi
    local folder=$work/probe
    "$1" deploy --file compose.yaml --file templates.yaml
    "$1" compose --file compose.yaml --file templates.yaml up --detach
    if [ "$1" = asks_for_upgrade ]; then
        prints upgrade deploy --file compose.yaml --file backup.yaml
        asks_for_upgrade volume backup-key "$work/recovery.key"
    fi
    if has_projects; then
        local token
        token=$(mesita cluster token create "probe-$checks" --project probe 2>>"$work/commands.log")
        MESITA_TOKEN=${token:?the project has no token} "$1" deploy --file compose.yaml --file templates.yaml
    fi
    works down --volumes --remove-orphans
}

# check_cluster STAGE CLUSTER [LEADER]: CLUSTER is `works` or `asks_for_upgrade`, for the commands that the old version lacks.
# LEADER is the same for those of them that need only a new leader.
check_cluster() {
    local client
    echo "== $1" >>"$work/commands.log"
    for client in old new; do
        check_commands_of_all_versions
        if has_projects; then
            prints accepting exec db pg_isready
            check_commands_for_projects works
        elif [ "$client" = new ]; then
            check_commands_for_projects "$2"
        fi
    done
    client=new check_newest_commands "$2" "${3:-$2}"
    report "$1"
}

report() {
    local log
    for log in "$work"/requests-*.log; do wait_until "a new row in $log" has_written_since "$(wc -l <"$log")" "$log"; done
    check "$1: the same containers run" diff "$work/containers" <(containers)
    printf '%-20s %5d requests, %d failed\n' "$1" "$(requests | wc -l)" "$(failures | wc -l)"
}

write_projects
set_up
start_clients
old_version=$(status .command_version)
check_cluster "old" asks_for_upgrade

# In the mixed clusters, the commands go to a node of another version than the leader's.
if leads two; then order=(three one two); else order=(two one three); fi
restart new "${order[0]}"
if leads "${order[0]}"; then restart new "${order[0]}"; fi
host=${order[0]} check_cluster "mixed, old leader" asks_for_upgrade

restart new "${order[1]}"
if leads "${order[2]}"; then restart old "${order[2]}"; fi
if has_projects; then of_leader=works; else of_leader=asks_for_upgrade; fi
host=${order[2]} check_cluster "mixed, new leader" asks_for_upgrade "$of_leader"

restart new "${order[2]}"
wait_until "the commands of the new version" status ".command_version > $old_version"
check_cluster "new" works
for client in old new; do works deploy; done
report "deployed again"

requests | awk '$4 == 201 { print $3 }' | sort >"$work/acknowledged"
missing=$(query 'SELECT id FROM orders' | sort | comm -23 "$work/acknowledged" - | wc -l)
echo "$(wc -l <"$work/acknowledged") rows acknowledged, $missing missing"
check "no row is missing" [ "$missing" -eq 0 ]
if has_projects; then check "no request fails: $(failures | sed -n 1,10p)" [ -z "$(failures)" ]; fi
conclude
