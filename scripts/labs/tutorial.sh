#!/usr/bin/env bash
# tutorial.sh [servers | one-server]
#
# Follows that page of docs/getting-started on hosts with empty homes. It runs each `sh` block of the page where its first line says,
# and compares the output of each command that has a comment `# prints:`. It then checks what the page promises in prose.
#
# The hosts have neither systemd nor the internet, so the script substitutes:
#
#   addresses, tokens, S3 login  those of the lab
#   Let's Encrypt, S3            Pebble, which checks the challenge, and SeaweedFS
#   DNS, trusted authorities     a .curlrc with the addresses and Pebble's root
#   /etc/mesita                  a folder in the host's home
#   mesita node install          `mesita node` in the background, then `mesita doctor`; scripts/labs/server.sh tests the real command
#   docker build                 `docker load` of this machine's image patroni:3, only on the host that would build it
#   systemctl poweroff           a kill of all processes of the host; its page cache survives
#   systemctl stop               SIGTERM
#   a registry, the SSH server   `docker load` of this machine's images; an sshd that `ssh` starts on the first host
#
# Needs root, curl, jq, openssl, pebble, weed and Docker. The page `servers` needs the image patroni:3 of examples/postgres-ha, and
# `one-server` needs ssh, sshd, postgres:15, and python:3.11 with psycopg2. MESITA_BIN names the program, and MESITA_DOC a folder with
# `docs` and `examples`, such as /usr/share/doc/mesita. KEEP_LOGS=FOLDER saves the logs.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
binary=$(realpath -e "${MESITA_BIN:-${MESITA:-$root/target/release/mesita}}")
doc=$(realpath -e "${MESITA_DOC:-$root}")
page=${1:-servers}
work=$(mktemp -d)
program=$work/bin/mesita
install -D "$binary" "$program"
# shellcheck source=scripts/lib/hosts.sh
. "$root/scripts/lib/hosts.sh"
cd "$work"
hosts=(one two three)
export PATH=$work/bin:$PATH EXAMPLES=$doc/examples no_proxy='*'
unset CURL_HOME CURL_CA_BUNDLE

fail() { echo "$*" >&2; exit 1; }
replicas() { on one mesita ps /shop/db --json | jq -er ".instances | $1"; }
primary_host() { replicas '.[] | select(.role == "primary").node'; }
node() { MESITA_CONFIG_DIR=$work/$1/etc MESITA_INGRESS_ACME_AUTHORITY=$work/pebble.pem start_node "$@"; }

finish() {
    # After a failure, there may be no cluster.
    [ -z "${KEEP_LOGS:-}" ] || on one timeout 30 mesita logs --all --timestamps >services.log 2>&1 || true
    cleanup
}
trap finish EXIT

# start_pebble HOST…: the host names of the page lead to these hosts. Pebble asks the last one.
start_pebble() {
    local ip=${address[client]} host addresses=
    for host; do addresses+=,${address[$host]}; done
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=pebble -addext "subjectAltName=IP:$ip" \
        -addext basicConstraints=CA:FALSE -keyout pebble.key -out pebble.pem 2>openssl.log || fail "$(<openssl.log)"
    jq -n --arg ip "$ip" '.pebble = {listenAddress: "\($ip):14000", managementListenAddress: "\($ip):15000", httpPort: 80, tlsPort: 443,
        certificate: "pebble.pem", privateKey: "pebble.key"}' >pebble.json
    in_namespace client setsid --fork pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6= -defaultIPv4 "${addresses##*,}" \
        -dns01 127.0.0.1:8053 >dns.log 2>&1 </dev/null
    PEBBLE_VA_NOSLEEP=1 in_namespace client setsid --fork pebble -config pebble.json -dnsserver 127.0.0.1:8053 >pebble.log 2>&1 </dev/null
    wait_until "Pebble" in_namespace client curl --fail --cacert pebble.pem --output root.pem "https://$ip:15000/roots/0"
    mkdir client
    printf '%s\n' "cacert = $work/root.pem" "resolve = "{shop,staging}".example.com:443:${addresses#,}" >client/.curlrc
}

# Lets root log in to the host `one`. The real `ssh` would read the keys of this machine's user, whatever HOME says.
set_up_ssh() {
    mkdir -p /run/sshd ssh
    ssh-keygen -q -t ed25519 -N '' -f ssh/host
    ssh-keygen -q -t ed25519 -N '' -f ssh/user
    printf '%s\n' "HostKey $work/ssh/host" "AuthorizedKeysFile $work/ssh/user.pub" 'StrictModes no' 'UsePAM yes' \
        "SetEnv PATH=$PATH HOME=$work/one" >ssh/sshd_config
    printf '%s\n' "ProxyCommand nsenter --net=/run/netns/$prefix-one $(command -v sshd) -i -f $work/ssh/sshd_config" \
        "IdentityFile $work/ssh/user" 'IdentitiesOnly yes' 'BatchMode yes' "UserKnownHostsFile $work/ssh/known_hosts" \
        'StrictHostKeyChecking accept-new' >ssh/ssh_config
    printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$work/ssh/ssh_config" >ssh/program
    install ssh/program bin/ssh
}

# Writes the blocks of the page, with the values of the lab, to the files block-01, block-02 and so on.
extract_blocks() {
    sed -E -e "s/10\.0\.0\.1|203\.0\.113\.1/${address[one]}/g; s/10\.0\.0\.2/${address[two]}/g; s/10\.0\.0\.3/${address[three]}/g" \
        -e "s|https://acme-v02[^\"]*|https://${address[client]}:14000/dir|" \
        -e "s|https://s3\.example\.com|http://${address[client]}:8333|; s/ACCESS_KEY:SECRET_KEY/key:secret/" \
        -e "s|^mesita cluster join-token.*|& >$work/token|; s|THE_TOKEN|\$(<$work/token)|" \
        -e "s|^mesita cluster token create ci.*|& >$work/ci-token|; s|THE_CI_TOKEN|\$(<$work/ci-token)|" \
        -e "s|^mesita context authority.*|& >$work/digest|; s|THE_DIGEST|\$(<$work/digest)|" \
        -e "s/^systemctl stop mesita/stop_node one/" \
        -e "s|/etc/mesita|~/etc|; s/mesita node install/install_node/; s/^systemctl poweroff.*/cut_power/" \
        -e "s|^docker build --tag patroni:3 \.$|test -f Dockerfile; docker load --quiet --input $work/image.tar|" \
        -e "s/^(.*[^ ]) +# prints: (.*)/\1 | xargs | diff - <(echo '\2')/" "$doc/docs/getting-started/$page.md" |
        awk '/^```/ { file = $0 == "```sh" ? sprintf("block-%02d", ++count) : ""; next } file { print >file }'
}

install_node() {
    node "$HOSTNAME" "$@"
    mesita doctor
}

# run_block HOST FILE
run_block() {
    { declare -p work program prefix && declare -f; } >functions
    on "$1" env -u HOSTNAME --chdir "$work/$1" MESITA_CONFIG_DIR="$work/$1/etc" \
        bash -euo pipefail -c ". $work/functions; . $work/$2" </dev/null || fail "this has failed on $1:"$'\n'"$(<"$2")"
}

has_object() {
    in_namespace client curl --fail --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        --output bucket.log "http://${address[client]}:8333/backups/" && grep "<Key>shop/$1" bucket.log
}

# SeaweedFS keeps a core busy even without requests, so it runs only for the blocks that need it, which follow each other.
run_with_store() {
    if grep -q s3:// "$2"; then
        start_store
        run_block "$@"
        wait_until "an encrypted backup in the bucket" has_object "[^<]*${volume}[^<]*\.age<"
        wait_until "the state of the cluster in the bucket" has_object 'cluster/[^<]*/state-'
        return
    fi
    grep -q 'mesita volume restore' "$2" || stop_store
    run_block "$@"
}

follow_page() {
    local block place host
    for block in block-*; do
        place=$(sed -n '1s/^# On \(.*\):$/\1/p' "$block")
        echo "== $block on $place, after $SECONDS s"
        case $place in
        one | two | three) run_with_store "$place" "$block" ;;
        "each server") for host in "${hosts[@]}"; do run_block "$host" "$block"; done ;;
        "your laptop") run_with_store "$laptop" "$block" ;;
        CI) cp -R laptop/shop/. ci && run_block ci "$block" ;;
        "the server of the primary")
            [ "$(sed 1d "$block")" = cut_power ] || fail "$block does more than cut the power"
            lost=$(primary_host)
            power_off "$lost"
            ;;
        *) fail "the first line of $block names no known place" ;;
        esac
    done
}

has_both_orders() {
    [ "$(on one mesita exec -T "$1" psql -Atc 'SELECT note FROM notes' </dev/null | xargs)" = "a-table a-chair" ]
}

check_return() {
    echo "== $lost returns, after $SECONDS s"
    power_on "$lost"
    node "$lost"
    for replica in /shop/db-{1,2,3}; do wait_until "both orders in $replica" has_both_orders "$replica"; done
    wait_until "a healthy secondary on $lost" replicas "any(.node == \"$lost\" and .role == \"secondary\" and .health == \"healthy\")"
    on one mesita ps /shop/db
}

follow_servers() {
    docker save --output image.tar patroni:3
    laptop=client volume=db-2
    start_pebble one three two
    follow_page
    check_return
    passed="both orders in all replicas after the loss of $lost"
}

follow_one_server() {
    local host
    laptop=laptop volume=shop_data
    start_pebble one
    set_up_ssh
    for host in laptop ci; do
        add_host "$host"
        cp client/.curlrc "$host"
        docker save python:3.11 | on "$host" docker load --quiet
    done
    docker save postgres:15 | on one docker load --quiet
    # The page tells its reader to give the new machines the file of the first one.
    for host in two three; do ln -s "$work/one/etc" "$host/etc"; done
    follow_page
    for host in "${hosts[@]}"; do
        wait_until "the shop on $host" on laptop curl --fail --connect-to "::${address[$host]}:" https://shop.example.com
    done
    on one mesita ps /shop/web --json | jq -e '[.instances[].node] | sort == ["one", "three", "two"]'
    on one mesita restart /shop/db
    wait_until "the order after a restart" on laptop sh -c 'curl --fail https://shop.example.com | grep a-table'
    passed="deploys from a laptop and from CI, a rollback, a protected staging copy, and the same data on three machines"
}

for host in "${hosts[@]}"; do add_host "$host"; done
connect client
extract_blocks
case $page in
servers) follow_servers ;;
one-server) follow_one_server ;;
*) fail "this script cannot follow the page $page" ;;
esac
[ -e store ] || fail "the page makes no backup"
echo "the tutorial has passed in $SECONDS s: HTTPS, a backup in the bucket, and $passed"
