#!/usr/bin/env bash
# Installs the Debian package on a virtual server, and disturbs the server while a client outside writes to its PostgreSQL:
# server.sh [PACKAGE [OLDER_PACKAGE]]
#
# PACKAGE is a .deb, or a folder whose newest one counts (default: target/release-files). After each stage, the node and all services
# must return by themselves, with every row, secret and release that was acknowledged. STAGES chooses among these (default: all):
#
#   install            installs OLDER_PACKAGE or else PACKAGE, and deploys testdata/compose-stacks/server; a new guest needs it first
#   upgrade            installs PACKAGE over it, and restarts the node; PostgreSQL must keep running
#   restart_docker     restarts the engine
#   reboot             shuts the server down, and boots it
#   full_disk          keeps the disk full for a minute
#   cut_after_secret   cuts the power right after the cluster has stored a secret
#   cut_after_release  cuts it right after a release has succeeded
#   cut_during_backup  cuts it while a backup stops PostgreSQL
#   cut_after_backup   cuts it right after a backup has succeeded
#   cut_after_restore  restores that backup, and cuts the power right after the success; exactly the rows in between must be gone
#
# With GUEST_DIR=FOLDER, the guest keeps running, and the next run with that folder continues on it. Two more stages serve such runs:
# `check` disturbs nothing, and `remove` removes the guest. KEEP_LOGS=FOLDER saves the logs of a guest that is removed.
#
# Needs what scripts/lib/guest.sh needs, psql, curl, jq, and Docker with the images postgres:15 and busybox:latest.
set -euo pipefail
package=$(realpath -m "${1:-$(dirname "$0")/../../target/release-files}")
older_package=${2:+$(realpath -e "$2")}
if [ -n "${GUEST_DIR:-}" ]; then work=$(realpath -m "$GUEST_DIR/guest"); else work=$(mktemp -d); fi
cd "$(dirname "$0")/../.."
FULL_DISK_SECONDS=60
: "${STAGES:=install upgrade restart_docker reboot full_disk
    cut_after_secret cut_after_release cut_during_backup cut_after_backup cut_after_restore}"
# shellcheck source=scripts/lib/guest.sh
. scripts/lib/guest.sh
# A power cut closes no connection, so the client needs timeouts.
database="postgres://postgres:secret@$GUEST_ADDRESS/postgres?connect_timeout=30&keepalives_idle=5&keepalives_interval=5&tcp_user_timeout=30000"

mesita() { in_guest timeout "$GUEST_WAIT_SECONDS" mesita "$@"; }
query() { in_namespace client psql -qAtX "$database" "$@"; }

# Appends a line to `rows` for each acknowledged row: its id, and the start time of the PostgreSQL that has committed it.
start_client() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    in_namespace client setsid --fork bash -c 'echo $$ >"$0"; while true; do psql -qAtX "$1" <<<"$2"; sleep 2; done' \
        "$work/client.pid" "$database" 'INSERT INTO rows VALUES (gen_random_uuid()) RETURNING id, pg_postmaster_start_time() \watch 0.1' \
        >>"$work/rows" 2>>"$work/client.log" </dev/null
}

row_count() { wc -l <"$work/rows"; }
has_more_rows_than() { [ "$(row_count)" -gt "$1" ]; }
wait_for_new_rows() { wait_for_guest "new rows" has_more_rows_than $(($(row_count) + 10)); }
database_start() { query -c 'SELECT pg_postmaster_start_time()'; }
# last_row_of START: the number of the last line in `rows` from the PostgreSQL with this start time.
last_row_of() { awk -F'|' -v start="$1" '$2 == start { last = NR } END { print last; exit !last }' "$work/rows"; }

add_secret() {
    local name=secret-$SRANDOM
    mesita secret set "$name" <<<"$name" && echo "$name" >>"$work/secrets"
}

deploy_version() {
    quietly in_guest "VERSION=$1" mesita deploy --timeout "${GUEST_WAIT_SECONDS}s" --file server/compose.yaml
    echo "$1" >"$work/version"
}

install_package() { quietly in_guest 'cat >mesita.deb && dpkg --install mesita.deb' <"$1"; }

serves_last_release() {
    in_namespace client curl --silent --show-error --max-time 30 --noproxy '*' --header 'Host: server.example' \
        "http://$GUEST_ADDRESS/cgi-bin/version" | diff "$work/version" -
}

# Also asks the engine and the kernel, which would show an instance that the cluster has forgotten or only believes in.
runs_each_service_once() {
    mesita ps --json | jq -e '.services | length == 3 and all(.running == 1 and .healthy != 0)' &&
        [ "$(in_guest docker ps --quiet | wc -l)" -eq 2 ] && [ "$(in_guest "pgrep -cxf 'sleep infinity'")" -eq 1 ]
}

has_no_open_transfer() { mesita volume transfers --json | jq -e '.transfers | all(.ended)'; }

wait_for_services() {
    wait_for_new_rows
    wait_for_guest "the last release at the ingress" serves_last_release
    wait_for_guest "one healthy instance of each service" runs_each_service_once
    wait_for_guest "the node to accept a change" add_secret
    quietly in_guest systemctl is-active mesita
    quietly mesita doctor
}

# check_data LABEL; `undone` has the ids of the rows that a restore must have removed.
check_data() {
    local missing returned secrets
    cut -s -d'|' -f1 "$work/rows" | sort | comm -23 - <(sort "$work/undone") >"$work/expected"
    query -c 'SELECT id FROM rows' | sort >"$work/present"
    missing=$(comm -23 "$work/expected" "$work/present" | tee "$work/missing.log" | wc -l)
    returned=$(sort "$work/undone" | comm -12 - "$work/present" | wc -l)
    secrets=$(mesita secret ls --quiet | sort | comm -13 - <(sort "$work/secrets") | tee -a "$work/missing.log" | wc -l)
    echo "$1: $(wc -l <"$work/expected") rows acknowledged, $missing missing; $(wc -l <"$work/secrets") secrets, $secrets missing"
    [ ! -s "$work/missing.log" ] || fail "the first that are missing: $(head -n 5 "$work/missing.log" | xargs)"
    [ "$returned" -eq 0 ] || fail "the database has $returned rows that are newer than the restored backup"
}

stage_install() {
    wait_for_guest "Docker" in_guest docker version
    docker save postgres:15 busybox:latest | quietly in_guest docker load
    tar -C testdata/compose-stacks -c server | in_guest 'tar -xo && sync'
    install_package "${older_package:-$package}"
    quietly mesita node install --bootstrap --peer-addr "$GUEST_ADDRESS:5052"
    deploy_version 1
    quietly mesita deploy server/worker.json
    query -c 'CREATE TABLE rows (id uuid PRIMARY KEY)'
}

stage_upgrade() {
    local start pid
    start=$(database_start)
    install_package "$package"
    quietly in_guest systemctl restart mesita
    pid=$(in_guest systemctl show --value --property MainPID mesita)
    in_guest test "/proc/$pid/exe" -ef /usr/bin/mesita || fail "the node does not run the new program"
    wait_for_services
    [ "$(database_start)" = "$start" ] || fail "the upgrade has restarted PostgreSQL"
}

stage_restart_docker() { quietly in_guest systemctl restart docker; }
stage_reboot() { reboot_guest; }
stage_check() { :; }

# Both commands fail when they have taken what they can. fallocate is fast, and cat gets the last blocks.
fill_disk() { in_guest 'fallocate --length 1T /filler; cat /dev/zero >>/filler.rest' || true; }

stage_full_disk() {
    local end=$((SECONDS + FULL_DISK_SECONDS))
    # The loop also takes the space that the node frees. PostgreSQL and the node may refuse a write, but must keep one that they accept.
    while [ "$SECONDS" -lt "$end" ]; do
        fill_disk
        # PostgreSQL crashes when it cannot begin the next WAL file.
        query -c 'SELECT pg_switch_wal()' || true
        add_secret || true
        sleep 3
    done >"$work/full-disk.log" 2>&1
    in_guest rm -f /filler /filler.rest
    grep -q '^cat: .*No space left' "$work/full-disk.log" || fail "the disk was never full: $(tail "$work/full-disk.log")"
}

stage_cut_after_secret() {
    quietly add_secret
    cut_power
    boot_guest
}

stage_cut_after_release() {
    deploy_version $(($(<"$work/version") + 1))
    cut_power
    boot_guest
}

refuses_connections() { ! query -c 'SELECT 1'; }

stage_cut_during_backup() {
    quietly mesita volume backup server_data --detach
    wait_until "the backup to stop PostgreSQL" refuses_connections
    cut_power
    boot_guest
    wait_for_new_rows
    wait_for_guest "the end of the interrupted backup" has_no_open_transfer
}

# A backup stops PostgreSQL, so it has all rows of the stopped process, and none of the next one.
stage_cut_after_backup() {
    local start answer
    start=$(database_start)
    answer=$(mesita volume backup server_data --json 2>"$work/backup.log") || fail "$(<"$work/backup.log")"
    cut_power
    jq -e .transfer.number <<<"$answer" >"$work/backup-number"
    last_row_of "$start" >"$work/backup-rows"
    boot_guest
}

stage_cut_after_restore() {
    local start first last
    [ -e "$work/backup-number" ] || fail "cut_after_restore needs the backup of cut_after_backup"
    start=$(database_start)
    quietly mesita volume restore server_data --from "$(<"$work/backup-number")" --yes
    cut_power
    first=$(($(<"$work/backup-rows") + 1)) last=$(last_row_of "$start")
    sed -n "$first,${last}p" "$work/rows" | cut -s -d'|' -f1 >>"$work/undone"
    echo "restored the backup $(<"$work/backup-number"), which undoes $((last - first + 1)) rows; $(($(row_count) - last)) followed before the cut"
    boot_guest
}

stage_remove() {
    GUEST_DIR=
    exit 0
}

finish() {
    local status=$?
    if [ -e "$work/client.pid" ]; then
        kill -- "-$(<"$work/client.pid")" || true
        rm "$work/client.pid"
    fi
    if [ "$status" -ne 0 ] && ! is_guest_off; then
        echo "the stage $stage has failed" >&2
        in_guest journalctl >"$work/journal.log" || true
        in_guest 'journalctl --unit mesita --lines 20; timeout 60 mesita ps' >&2 || true
    fi
    [ -n "${GUEST_DIR:-}" ] || remove_guest
}

trap finish EXIT
if [ -d "$package" ]; then
    package=$(find "$package" -maxdepth 1 -name '*_amd64.deb' -printf '%T@ %p\n' | sort -n | tail -n 1 | cut -d' ' -f2-)
fi
for stage in $STAGES; do
    declare -F "stage_$stage" >/dev/null || fail "there is no stage $stage"
    case $stage in install | upgrade) [ -f "$package" ] || fail "found no package: name a .deb, or run scripts/release.sh" ;; esac
done
[ "$STAGES" != remove ] || stage_remove
[ -e "$work/version" ] || [[ $STAGES = install* ]] || fail "a new guest needs the stage install first"

mkdir -p "$work"
touch "$work"/{rows,undone,secrets}
start_guest
start_client
for stage in $STAGES; do
    began=$SECONDS
    case $stage in install | remove) ;; *) wait_for_new_rows ;; esac
    "stage_$stage"
    wait_for_services
    check_data "$stage ($((SECONDS - began)) s)"
done
