# shellcheck shell=bash
# Hosts for a script that sources this file: each has a network namespace, a host name and a Docker engine of its own. They
# reach each other and the namespace `client`, and nothing else. Needs root, and the variables `work` and `program`.
: "${work:?}" "${program:?}"
# A script may change its directory before it cleans up.
KEEP_LOGS=${KEEP_LOGS:+$(realpath -m "$KEEP_LOGS")}
prefix=mesita-$$
declare -A address
namespaces=()

# in_namespace NAME COMMAND…; `ip netns exec` would hide the control groups from the engine.
in_namespace() { nsenter "--net=/run/netns/$prefix-$1" "${@:2}"; }

# on HOST COMMAND…
on() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    in_namespace "$1" unshare --uts sh -c 'hostname "$0"; exec "$@"' "$1" \
        env -u XDG_CONFIG_HOME -u XDG_STATE_HOME -u XDG_RUNTIME_DIR -u MESITA_ADDR \
        HOME="$work/$1" DOCKER_HOST="unix://$work/$1/docker.sock" "${@:2}"
}

# wait_until WHAT COMMAND…
wait_until() {
    local deadline=$((SECONDS + 120)) said=$work/attempt-$BASHPID.txt
    until "${@:2}" >"$said" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "waited in vain for $1: $(tail "$said")" >&2; exit 1; }
        sleep 0.2
    done
}

add_namespace() {
    ip netns add "$prefix-$1"
    namespaces+=("$1")
    ip -n "$prefix-$1" link set lo up
}

# connect NAME: a namespace with a cable to the switch.
connect() {
    if [ "${#namespaces[@]}" -eq 0 ]; then
        add_namespace switch
        ip -n "$prefix-switch" link add switch up type bridge
    fi
    address[$1]=10.99.0.${#namespaces[@]}
    add_namespace "$1"
    plug_in "$1"
}

plug_in() {
    ip -n "$prefix-switch" link add "$1" up master switch type veth peer name eth0 netns "$prefix-$1"
    ip -n "$prefix-$1" address add "${address[$1]}/24" dev eth0
    ip -n "$prefix-$1" link set eth0 up
}

# add_host NAME: with the storage driver of this machine's engine, unless IMAGE_STORE is `classic` or `containerd`. The second one
# takes `dockerd` 25 or newer and its `containerd` from the directory MESITA_DOCKERD_PATH.
add_host() {
    connect "$1"
    equip_host "$1"
}

# equip_host NAME: gives an existing namespace a home and an engine.
equip_host() {
    local folder=$work/$1
    mkdir -p "$folder/.config/mesita"
    printf '[dns]\nforward = []\n' >"$folder/.config/mesita/config.toml"
    echo '{}' >"$folder/daemon.json"
    start_engine "$1"
}

start_engine() {
    local folder=$work/$1 path=$PATH store=()
    case ${IMAGE_STORE:-} in
    '') store=(--storage-driver "$(docker info --format '{{.Driver}}')") ;;
    classic) echo '{"features": {"containerd-snapshotter": false}}' >"$folder/daemon.json" ;;
    containerd)
        echo '{"features": {"containerd-snapshotter": true}}' >"$folder/daemon.json"
        path=${MESITA_DOCKERD_PATH:?}:$PATH
        PATH=$path start_containerd "$1"
        store=(--containerd "$folder/exec/containerd.sock")
        ;;
    *) echo "IMAGE_STORE must be classic or containerd" >&2; exit 1 ;;
    esac
    PATH=$path on "$1" setsid --fork dockerd --config-file "$folder/daemon.json" "${store[@]}" \
        --data-root "$folder/docker" --exec-root "$folder/exec" --pidfile "$folder/docker.pid" --insecure-registry 10.99.0.0/24 \
        --host "unix://$folder/docker.sock" >"$folder/docker.log" 2>&1 </dev/null
    wait_until "the engine of $1" on "$1" docker version
}

# If this machine runs a containerd, all engines would keep their images there, and each host would have those of the others.
start_containerd() {
    local folder=$work/$1
    # These plugins serve Kubernetes, or use paths outside of the host's folder.
    printf '%s\n' 'version = 2' \
        'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.nri.v1.nri", "io.containerd.internal.v1.opt"]' \
        >"$folder/containerd.toml"
    on "$1" setsid --fork containerd --config "$folder/containerd.toml" --root "$folder/containerd" --state "$folder/exec/state" \
        --address "$folder/exec/containerd.sock" >"$folder/containerd.log" 2>&1 </dev/null
    wait_until "the containerd of $1" test -S "$folder/exec/containerd.sock"
}

# launch_node HOST ARGUMENTS…
launch_node() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    on "$1" setsid --fork sh -c 'echo $$ >"$HOME/node.pid"; exec "$@"' sh \
        "$program" node --data-dir "$work/$1/data" "${@:2}" >>"$work/$1/node.log" 2>&1 </dev/null
}

# start_node HOST ARGUMENTS…: launches a node with a master, and waits for that.
start_node() {
    launch_node "$@"
    (wait_until "the node of $1" on "$1" "$program" cluster status) || { tail "$work/$1/node.log" >&2; exit 1; }
}

# Starts SeaweedFS in the namespace `client`, on port 8333, with the bucket `backups` and the login key:secret.
start_store() {
    mkdir "$work/store"
    echo '{"identities": [{"name": "lab", "credentials": [{"accessKey": "key", "secretKey": "secret"}], "actions": ["Admin"]}]}' >"$work/s3.json"
    in_namespace client setsid --fork weed server -dir "$work/store" -ip "${address[client]}" -master.telemetry=false \
        -master.volumeSizeLimitMB 1000 -volume.max 20 -filer.localSocket "$work/filer.sock" -s3 -s3.config "$work/s3.json" \
        -s3.localSocket "$work/s3.sock" >"$work/store.log" 2>&1 </dev/null
    wait_until "the store" in_namespace client curl --fail --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --request PUT "http://${address[client]}:8333/backups"
}

# Starts an image registry in the namespace `client`, on port 5000.
start_registry() {
    printf '%s\n' 'version: 0.1' "storage: {filesystem: {rootdirectory: $work/registry}}" 'http: {addr: ":5000"}' >"$work/registry.yaml"
    in_namespace client setsid --fork docker-registry serve "$work/registry.yaml" >"$work/registry.log" 2>&1 </dev/null
    wait_until "the registry" in_namespace client curl --fail --noproxy '*' "http://${address[client]}:5000/v2/"
}

stop_store() {
    local pid
    for pid in $(ip netns pids "$prefix-client"); do
        # Some have ended by now.
        if grep -qsx weed "/proc/$pid/comm"; then kill -9 "$pid"; fi
    done
}

# A process is a zombie as soon as its first thread has ended. Others may still wait for the disk, and keep its locks.
has_ended() { [ ! -e "/proc/$1" ] || [ "$(grep -cE '^(State:.Z|Threads:.1$)' "/proc/$1/status")" -eq 2 ]; }

stop_node() {
    local pid
    pid=$(<"$work/$1/node.pid")
    kill "$pid"
    wait_until "the end of the node of $1" has_ended "$pid"
}

# power_off NAME: pulls the cable, and kills the processes of the namespace and of its containers.
power_off() {
    local pids
    ip -n "$prefix-$1" link set eth0 down 2>/dev/null || true
    mapfile -t pids < <(
        ip netns pids "$prefix-$1"
        # The engine mounts this file into each container, whichever containerd runs it.
        grep -ls "/${work##*/}/$1/docker/containers/[0-9a-f]*/hostname /etc/hostname " /proc/[0-9]*/mountinfo | cut -d/ -f3
    )
    # Some have ended by now.
    kill -9 "${pids[@]}" 2>/dev/null || true
}

unmount_below() { awk -v below="$1/" 'index($2, below) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount --lazy; }

# power_on NAME: starts its engine with the same disk and the same hardware address, in a new network namespace.
power_on() {
    local hardware
    hardware=$(ip -n "$prefix-$1" -brief link show eth0 | awk '{ print $3 }')
    ip -n "$prefix-$1" link delete eth0
    ip netns delete "$prefix-$1"
    unmount_below "$work/$1"
    rm -rf "$work/$1/exec" "$work/$1/docker.pid"
    ip netns add "$prefix-$1"
    ip -n "$prefix-$1" link set lo up
    plug_in "$1"
    ip -n "$prefix-$1" link set eth0 address "$hardware"
    start_engine "$1"
}

# Removes the hosts and `work`. KEEP_LOGS=FOLDER saves the logs.
cleanup() {
    local name
    # `timeout` sends its signal twice, and the second one must not end the cleanup.
    trap "" TERM
    for name in "${namespaces[@]}"; do
        power_off "$name"
        ip netns delete "$prefix-$name"
    done
    unmount_below "$work"
    if [ -n "${KEEP_LOGS:-}" ]; then
        mkdir -p "$KEEP_LOGS" && (cd "$work" && find . -maxdepth 4 -name "*log" -type f -exec cp --parents {} "$KEEP_LOGS" \;)
    fi
    rm -rf --one-file-system "$work"
}
