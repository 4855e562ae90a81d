#!/usr/bin/env bash
# Upgrades nodes one by one, while clients write to `orders` and `ledger` of testdata/compose-stacks: upgrade.sh [COMMIT]
#
# No container may be replaced or restarted, and no row be missing. No request may fail, except from 50f317f, whose nodes
# forward connections themselves. From 0.2.0 on, `ledger` adds replicas with a declared backup: its schedule must go on, and the
# new version must restore a backup of the old one. From 0.3.0 on, `journal` adds a bind mount, and an image from a registry
# whose tag moves before the upgrade.
#
# On three nodes, both command lines must also work with the old cluster, with a mixed one under a leader of either version, and
# with the new one. A command that the cluster cannot serve yet must say "upgrade".
#
#   COMMIT              the old version (default: scripts/PREVIOUS)
#   MESITA_PREVIOUS     its program (default: previous.sh builds it)
#   MESITA_BIN          the new program (default: target/debug/mesita)
#   NODES               3 (the default), or 1 from 0.2.0 on
#   WITHOUT_COMMANDS=1  leaves out the checks of the command lines, which take most of the time
#   IMAGE_STORE, MESITA_DOCKERD_PATH and KEEP_LOGS are those of scripts/lib/hosts.sh.
#
# Needs root, curl, jq, psql, openssl, docker-registry, and Docker with the images busybox, postgres:15 and python:3.11.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/lib/upgrade-common.sh
. scripts/lib/upgrade-common.sh
case ${NODES:-3} in
1) hosts=(one) ;;
3) hosts=(one two three) ;;
*) echo "NODES must be 1 or 3" >&2; exit 2 ;;
esac
folder=$work/orders
# The registry of 0.2.0 has this version.
FIRST_VERSION_WITH_REPLICAS=12
# That of 0.3.0.
FIRST_VERSION_WITH_JOURNAL=13

query() { in_namespace client psql -qAtX "postgres://postgres:secret@${address[one]}/postgres" -c "$1"; }
requests() { cat "$work"/requests-*.log; }
failures() { requests | awk '$4 != 201'; }
containers() { for name in "${hosts[@]}"; do containers_of "$name"; done; }
status() { mesita cluster status --json | jq --exit-status --raw-output "$1"; }
is_settled() { status '[.masters[] | select(.is_alive and .lag == 0 and .role != "learner")] | length == '"${#hosts[@]}"; }
is_single() { [ "${#hosts[@]}" -eq 1 ]; }
has_replicas() { [ "$old_version" -ge "$FIRST_VERSION_WITH_REPLICAS" ]; }
has_journal() { [ "$old_version" -ge "$FIRST_VERSION_WITH_JOURNAL" ]; }
in_journal() { folder=$work/journal "$@"; }
in_ledger() { folder=$work/ledger "$@"; }
# acknowledged PATTERN: the rows that these logs of clients confirm.
acknowledged() { find "$work" -maxdepth 1 -name "requests-$1.log" -exec awk '$4 == 201 { print $3 }' {} + | sort; }
leads() { [ "$(status '.masters[] | select(.role == "leader").peer_address')" = "${address[$1]}:5052" ]; }
has_written_since() { awk -v since="$1" 'NR > since && $4 == 201 { found = 1 } END { exit !found }' "$2"; }
asks_for_upgrade() { expect fails upgrade "$@"; }

write_projects() {
    local wait_seconds=0 ports="['8000:8000']"
    # The service keeps its first database connection, unless the old version is known to break it.
    has_projects || wait_seconds=9
    # The instances of a service share no published port on a single node of 0.2.0.
    if is_single; then ports='[]'; fi
    cp -r testdata/compose-stacks/{orders,ledger,journal} "$work"
    # 50f317f ignores these keys. As the changelog says, they would change the services at the first deployment afterwards.
    has_projects || sed -i -E '/constraints:|update_config:|x-mesita:|ingress:/d' "$folder/compose.yaml"
    echo "services: {db: {pull_policy: never}, web: {ports: $ports, environment: {DATABASE_WAIT_SECONDS: $wait_seconds}}}" \
        >"$folder/compose.override.yaml"
    mkdir "$work/probe"
    echo 'services: {idle: {image: busybox, pull_policy: never, command: sleep 86400, stop_signal: SIGKILL}}' >"$work/probe/compose.yaml"
    echo 'services: {idle: {x-mesita: {templates: true}, hostname: "idle-{{.Task.Slot}}"}}' >"$work/probe/templates.yaml"
    echo 'services: {idle: {x-mesita: {schedule: "0 0 29 2 *"}}}' >"$work/probe/job.yaml"
    echo '{services: {idle: {volumes: ["data:/data"]}}, volumes: {data: {x-mesita: {backup: {to: "node:two", schedule: "0 0 29 2 *"}}}}}' >"$work/probe/backup.yaml"
}

# start VERSION HOST ARGUMENTS…: replaces the program file of the host as a package does, and starts its node.
start() {
    ln --force "$work/$1" "$work/$2/mesita"
    MESITA_DOCKER_HOST_PATHS=$work/one/journal program=$work/$2/mesita start_node "${@:2}"
}

# push_journal_image LABEL: moves the tag in the registry to a new image, which no node has under that tag.
push_journal_image() {
    local image=${address[client]}:5000/journal:1 container running
    container=$(on one docker create --pull never busybox)
    on one docker commit --change "LABEL version=$1" "$container" journal:next
    on one docker rm "$container"
    running=$(on one docker images --quiet "$image")
    on one docker tag journal:next "$image"
    on one docker push --quiet "$image"
    on one docker rmi "$image" journal:next
    [ -z "$running" ] || on one docker tag "$running" "$image"
} >>"$work/commands.log"

deploy_journal() {
    start_registry
    push_journal_image first
    printf '%s\n' "JOURNAL_IMAGE=${address[client]}:5000/journal:1" "JOURNAL_DATA=$work/one/journal" >"$work/journal/.env"
    in_journal works deploy
    push_journal_image second
}

set_up() {
    local name load loads=() expected=4
    # The hosts reach no package index, so this machine builds the image.
    echo 'services: {web: {build: ., image: "orders-web:local"}}' |
        "$work/new" compose --project-directory "$folder" --file - build >"$work/build.log" 2>&1 || { cat "$work/build.log" >&2; exit 1; }
    docker save --output "$work/images.tar" orders-web:local postgres:15 busybox:latest
    connect client
    for name in "${hosts[@]}"; do
        add_host "$name"
        on "$name" docker load --quiet --input "$work/images.tar" >/dev/null &
        loads+=("$!")
    done
    for load in "${loads[@]}"; do wait "$load"; done
    mkdir "$work/one/journal"
    if is_single; then start old one --bootstrap; else start old one --bootstrap --peer-addr "${address[one]}:5052"; fi
    for name in "${hosts[@]:1}"; do
        MESITA_JOIN_TOKEN=$(mesita cluster join-token --once --expires 1h 2>/dev/null) \
            start old "$name" --join "${address[one]}:5052" --peer-addr "${address[$name]}:5052"
    done
    wait_until "all nodes" is_settled
    old_version=$(status .command_version)
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=orders.example \
        -addext subjectAltName=DNS:orders.example -keyout "$work/key.pem" -out "$work/certificate.pem" 2>/dev/null
    cat "$work/certificate.pem" "$work/key.pem" | mesita secret set ingress/certificates/orders >>"$work/commands.log" 2>&1
    works deploy
    if has_replicas; then
        works volume backup-key "$work/recovery.key"
        in_ledger works deploy
        expected=6
    fi
    if has_journal; then
        deploy_journal
        expected=7
    fi
    containers >"$work/containers"
    check "$expected containers run: $(<"$work/containers")" [ "$(wc -l <"$work/containers")" -eq "$expected" ]
    [ "$failed_checks" -eq 0 ] || exit 1
}

# send_rows METHOD URL: appends a number to the URL for each request, and prints lines with the same columns as
# production_client.py, without the times.
send_rows() {
    in_namespace client curl --silent --noproxy '*' --max-time 10 --rate 2/s --request "$1" --output /dev/null \
        --write-out '%{stderr}- - %{url} %{http_code} %{errormsg}\n' "$2-[1-100000]" 2>&1 |
        sed --unbuffered 's|http://[^ ]*[/?]||'
}

start_clients() {
    for name in "${hosts[@]}"; do
        if has_replicas; then
            wait_until "the primary on $name" in_namespace client curl --fail --noproxy '*' "http://${address[$name]}:8100/cgi-bin/add?first"
            send_rows GET "http://${address[$name]}:8100/cgi-bin/add?$name" >"$work/requests-ledger-$name.log" &
        fi
        if has_journal; then
            wait_until "the journal on $name" in_namespace client curl --fail --noproxy '*' "http://${address[$name]}:8200/cgi-bin/add?first"
            send_rows GET "http://${address[$name]}:8200/cgi-bin/add?$name" >"$work/requests-journal-$name.log" &
        fi
        if ! is_single; then
            wait_until "the published port on $name" in_namespace client curl --fail --noproxy '*' "http://${address[$name]}:8000/"
            send_rows POST "http://${address[$name]}:8000/$name" >"$work/requests-orders-$name-port.log" &
        fi
        has_projects || continue
        wait_until "HTTPS on $name" in_namespace client curl --fail --noproxy '*' --cacert "$work/certificate.pem" \
            --resolve "orders.example:443:${address[$name]}" https://orders.example/
        in_namespace client python3 scripts/labs/production_client.py "$work/certificate.pem" "${address[$name]}" \
            >"$work/requests-orders-$name-https.log" &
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

# check_commands CLUSTER [LEADER]: CLUSTER is `works` or `asks_for_upgrade`, for the commands that the old version lacks.
# LEADER is the same for those of them that need only a new leader.
check_commands() {
    local client
    for client in old new; do
        check_commands_of_all_versions
        if has_projects; then
            prints accepting exec db pg_isready
            check_commands_for_projects works
        elif [ "$client" = new ]; then
            check_commands_for_projects "$1"
        fi
    done
    client=new
    # The version after 0.2.0 only stores images in another way, and refuses no command until then.
    if has_replicas; then check_newest_commands works works; else check_newest_commands "$1" "${2:-$1}"; fi
}

# check_cluster STAGE CLUSTER [LEADER]
check_cluster() {
    echo "== $1" >>"$work/commands.log"
    if ! is_single && [ "${WITHOUT_COMMANDS:-}" != 1 ]; then check_commands "${@:2}"; fi
    report "$1"
}

report() {
    local log
    for log in "$work"/requests-*.log; do wait_until "a new row in $log" has_written_since "$(wc -l <"$log")" "$log"; done
    check "$1: the same containers run" diff "$work/containers" <(containers)
    printf '%-20s %5d requests, %d failed (after %d s)\n' "$1" "$(requests | wc -l)" "$(failures | wc -l)" "$SECONDS"
}

last_backup() { mesita volume backups --json | jq '[.backups[] | select(.isScheduled).number] | max // 0'; }
has_backup_after() { [ "$(last_backup)" -gt "$1" ]; }

# Waits for a scheduled backup that has begun after this call. The next one to end may have begun before.
await_backup() {
    for _ in 1 2; do wait_until "a scheduled backup $1" has_backup_after "$(last_backup)"; done
}

# check_rows WHAT EXPECTED STORED: both files are sorted.
check_rows() {
    local missing
    missing=$(comm -23 "$2" "$3" | wc -l)
    echo "$1: $(wc -l <"$2") rows acknowledged, $missing missing"
    check "$1: rows were acknowledged" [ -s "$2" ]
    check "$1: no row is missing" [ "$missing" -eq 0 ]
}

read_replica() { in_ledger mesita exec "$1" cat /data/rows </dev/null | sort >"$work/stored"; }

# check_replicas WHEN EXPECTED
check_replicas() {
    local replica
    for replica in store-1 store-2; do
        wait_until "the rows of $replica" read_replica "$replica"
        check_rows "$replica $1" "$2" "$work/stored"
    done
}

upgrade_three_nodes() {
    local order of_leader=asks_for_upgrade
    # In the mixed clusters, the commands go to a node of another version than the leader's.
    if leads two; then order=(three one two); else order=(two one three); fi
    restart new "${order[0]}"
    if leads "${order[0]}"; then restart new "${order[0]}"; fi
    host=${order[0]} check_cluster "mixed, old leader" asks_for_upgrade

    restart new "${order[1]}"
    if leads "${order[2]}"; then restart old "${order[2]}"; fi
    if has_projects; then of_leader=works; fi
    host=${order[2]} check_cluster "mixed, new leader" asks_for_upgrade "$of_leader"

    restart new "${order[2]}"
}

write_projects
set_up
start_clients
check_cluster "old" asks_for_upgrade
if has_replicas; then
    acknowledged 'ledger-*' >"$work/backed-up"
    await_backup "of the old version"
    old_backup=$(last_backup)
fi

if is_single; then restart new one; else upgrade_three_nodes; fi
client=new
wait_until "the commands of the new version" status ".command_version > $old_version"
if has_replicas; then await_backup "of the new version"; fi
check_cluster "new" works
# On a single node of 0.2.0, the changelog allows the next deployment to replace services.
if ! is_single || has_journal; then
    for client in old new; do
        works deploy
        if has_replicas; then in_ledger works deploy; fi
        if has_journal; then in_journal works deploy; fi
    done
    report "deployed again"
fi

acknowledged 'orders-*' >"$work/acknowledged"
query 'SELECT id FROM orders' | sort >"$work/stored"
check_rows db "$work/acknowledged" "$work/stored"
if has_journal; then
    acknowledged 'journal-*' >"$work/acknowledged"
    check_rows journal "$work/acknowledged" <(sort "$work/one/journal/rows")
fi
if has_projects; then check "no request fails: $(failures | sed -n 1,10p)" [ -z "$(failures)" ]; fi

if has_replicas; then
    acknowledged 'ledger-*' >"$work/acknowledged"
    check_replicas "after the upgrade" "$work/acknowledged"
    # A restore stops the replicas, so the clients end first.
    power_off client
    in_ledger works volume restore store --from "$old_backup" --yes
    check_replicas "after the restore" "$work/backed-up"
    check "the restore has removed the later rows" [ -n "$(comm -23 "$work/acknowledged" "$work/stored")" ]
fi
conclude
