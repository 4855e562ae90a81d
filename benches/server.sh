#!/usr/bin/env bash
# Measures a single server: server.sh [deploy] [rest]
#
#   deploy   a change of 1 MB in an image of IMAGE_MB (500), from a laptop, beside `docker save | ssh docker load` with Docker Compose
#   rest     the processor time of a node whose services only answer their health checks
#
# Each machine has a network namespace and an engine of its own; scripts/lib/hosts.sh explains IMAGE_STORE. MESITA_BIN names the
# program, and MESITA_PREVIOUS another one to measure beside it at rest; 0.2.0 sends no image to a single node.
# docs/benchmarks.md has the method. This is not a test.
set -euo pipefail
shopt -s inherit_errexit
export LC_ALL=C
declare -A programs
programs[ours]=$(realpath -e "${MESITA_BIN:?name the program}")
[ -z "${MESITA_PREVIOUS:-}" ] || programs[previous]=$(realpath -e "$MESITA_PREVIOUS")
cd "$(dirname "$0")/.."

ROUNDS=${ROUNDS:-5}
IMAGE_MB=${IMAGE_MB:-500}
REST_SECONDS=${REST_SECONDS:-60}
SERVICES=30

fail() { echo "$*" >&2; exit 1; }
row() { printf '| %s | %s | %s | %s | %s |\n' "$@"; }
quietly() { "$@" >>"$work/commands.log" 2>&1 || fail "$* has failed:"$'\n'"$(tail -n 30 "$work/commands.log")"; }
calculate() { awk "BEGIN { printf \"%.2f\", $1 }"; }
median() { sort -g "$work/$1" | awk '{ values[NR] = $1 } END { print values[int((NR + 1) / 2)] }'; }

need_programs() {
    local name
    for name in "$@"; do command -v "$name" >/dev/null || fail "not measured: $name is not on PATH"; done
}

# copy_image IMAGE HOST
copy_image() {
    docker image inspect "$1" >/dev/null 2>&1 || fail "not measured: the engine does not have $1"
    docker save "$1" | quietly on "$2" docker load
}

# from_laptop SERVER ARGUMENT…: runs the program of that server on the laptop.
from_laptop() {
    (cd "$work/shop" && on laptop env MESITA_ADDR="$(<"$work/$1/address")" MESITA_TOKEN="$(<"$work/$1/token")" "${programs[$1]}" "${@:2}")
}

add_server() {
    local program=${programs[$1]}
    add_host "$1"
    start_node "$1" --bootstrap --peer-addr "${address[$1]}:5052" --tls-addr "${address[$1]}:5443"
    echo "https://${address[$1]}:5443#$(on "$1" "$program" context authority)" >"$work/$1/address"
    on "$1" "$program" cluster token create laptop --project shop >"$work/$1/token" 2>>"$work/commands.log"
}

# The host `plain` has Docker and sshd, and no mesita.
add_plain_server() {
    local key
    add_host plain
    for key in host user; do ssh-keygen -q -t ed25519 -N '' -f "$work/$key.key"; done
    mkdir -p /run/sshd
    on plain "$(command -v sshd)" -f /dev/null -h "$work/host.key" -o "AuthorizedKeysFile $work/user.key.pub" \
        -o 'StrictModes no' -o 'UsePAM yes' -o 'PidFile none' -o "SetEnv DOCKER_HOST=unix://$work/plain/docker.sock"
    wait_until sshd over_ssh true
}

over_ssh() {
    on laptop ssh -F /dev/null -i "$work/user.key" -o BatchMode=yes -o StrictHostKeyChecking=accept-new \
        -o "UserKnownHostsFile $work/known_hosts" "root@${address[plain]}" "$@"
}

make_shop() {
    mkdir -p "$work/shop/www"
    # The large layer compresses to about half, as programs and libraries do.
    head -c "$((IMAGE_MB * 500000))" /dev/urandom | basenc --base16 --wrap 0 >"$work/shop/libraries"
    printf '%s\n' 'FROM busybox' 'COPY libraries /' 'COPY www /www' 'CMD ["httpd", "-f", "-h", "/www"]' >"$work/shop/Dockerfile"
    echo 'services: {web: {build: ., image: shop-web, init: true, ports: ["8000:80"]}}' >"$work/shop/compose.yaml"
}

build_version() {
    echo "$1" >"$work/shop/www/version"
    head -c 1000000 /dev/urandom >"$work/shop/www/code"
    (cd "$work/shop" && quietly on laptop "${programs[ours]}" compose build)
}

# await_version SERVER VERSION
await_version() {
    local deadline=$((SECONDS + 120))
    until [ "$(in_namespace laptop curl --silent --noproxy '*' --max-time 5 "http://${address[$1]}:8000/version")" = "$2" ]; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$1 does not answer with version $2"
        sleep 0.02
    done
}

# timed FIGURE COMMAND…: adds the seconds of the command to the values of a figure.
timed() {
    local start=$EPOCHREALTIME
    "${@:2}"
    printf '%s\n' "$(calculate "$EPOCHREALTIME - $start")" >>"$work/$1"
}

sent_bytes() { ip -n "$prefix-laptop" -json -stats link show eth0 | jq '.[0].stats64.tx.bytes'; }

compose_up() {
    quietly on plain docker-compose --file "$work/shop/compose.yaml" up --detach --no-build --pull never
    await_version plain "$1"
}

# deliver SERVER VERSION
deliver() {
    if [ "$1" = plain ]; then
        on laptop docker save shop-web | quietly over_ssh "$(command -v docker)" load
        timed start.seconds compose_up "$2"
    else
        quietly from_laptop "$1" deploy
        await_version "$1" "$2"
    fi
}

measure_deploy() {
    local version server before floor ours
    need_programs ssh sshd docker-compose
    add_host laptop
    copy_image busybox:latest laptop
    add_plain_server
    make_shop
    for version in $(seq 0 "$ROUNDS"); do
        timed build.seconds build_version "$version"
        for server in plain ours; do
            sync
            before=$(sent_bytes)
            timed "$server.seconds" deliver "$server" "$version"
            printf '%s\n' "$(calculate "($(sent_bytes) - $before) / 1e6")" >>"$work/$server.megabytes"
        done
        # The first version is no change.
        [ "$version" -gt 0 ] || rm "$work"/*.{seconds,megabytes}
    done
    row "build of the change" "" "$(median build.seconds) s" "" ""
    floor=$(median plain.seconds)
    ours=$(median ours.seconds)
    row "from the built image until it answers" "$floor s (ssh and Compose)" "$ours s" "$(calculate "$ours / $floor")×" \
        "≤ $(calculate "$(median start.seconds) + 2") s"
    row "start of the service alone (Compose)" "$(median start.seconds) s" "" "" ""
    row "sent" "$(median plain.megabytes) MB" "$(median ours.megabytes) MB" "" "≤ 5 MB"
    quietly from_laptop ours down
}

# ticks SERVER PROGRAM: the user and system time of the server's processes that run this program.
ticks() {
    local pid total=0 fields
    for pid in $(ip netns pids "$prefix-$1"); do
        [ "/proc/$pid/exe" -ef "$2" ] || continue
        read -ra fields <<<"$(sed 's/.*) //' "/proc/$pid/stat")"
        total=$((total + fields[11] + fields[12]))
    done
    [ "$total" -gt 0 ] || fail "$2 does not run on $1"
    echo "$total"
}

# rest_with SERVER PROJECT LABEL
rest_with() {
    local mesita=${programs[$1]} engine ours floor per_percent
    engine=/proc/$(<"$work/$1/docker.pid")/exe
    per_percent=$((REST_SECONDS * $(getconf CLK_TCK) / 100))
    (cd "$work/$2" && quietly on "$1" "$mesita" deploy --addr 127.0.0.1:5050 --timeout 10m)
    # Checks are more frequent just after a start.
    sleep 30
    ours=$(ticks "$1" "$mesita")
    floor=$(ticks "$1" "$engine")
    sleep "$REST_SECONDS"
    ours=$(calculate "($(ticks "$1" "$mesita") - $ours) / $per_percent")
    floor=$(calculate "($(ticks "$1" "$engine") - $floor) / $per_percent")
    row "$1: share of a core at rest, with $3" "$floor % (dockerd)" "$ours %" "$(calculate "$ours / $floor")×" "≤ 1 %"
    (cd "$work/$2" && quietly on "$1" "$mesita" down --addr 127.0.0.1:5050)
}

measure_rest() {
    local server
    mkdir "$work/many"
    # Each service is behind the ingress, so the proxy also serves its name.
    jq -n --argjson count "$SERVICES" '{services: [range($count) | {"web\(.)": {
        image: "busybox", init: true, command: "httpd -f -h /etc", "x-mesita": {ingress: {host: "web\(.).test", port: 80}},
        healthcheck: {test: "wget -qO /dev/null http://127.0.0.1/hostname", interval: "10s"}}}] | add}' >"$work/many/compose.yaml"
    cp -R examples/postgres-ha "$work/ha"
    for server in "${!programs[@]}"; do
        copy_image busybox:latest "$server"
        rest_with "$server" many "$SERVICES services"
        copy_image patroni:3 "$server"
        rest_with "$server" ha postgres-ha
    done
}

[ $# -gt 0 ] || set -- deploy rest
for part in "$@"; do [[ $part =~ ^(deploy|rest)$ ]] || fail "usage: $0 [deploy] [rest]"; done
[ "$EUID" -eq 0 ] || fail "not measured: the hosts need root"
need_programs ip dockerd docker curl jq
work=$(mktemp -d)
program=${programs[ours]}
# shellcheck source=scripts/lib/hosts.sh
. scripts/lib/hosts.sh
trap cleanup EXIT

for name in "${!programs[@]}"; do add_server "$name"; done
row work "floor of the same run" ours ratio target
row --- --- --- --- ---
for part in "$@"; do "measure_$part"; done
