#!/usr/bin/env bash
# Follows docs/getting-started/servers.md on three hosts with empty homes. It runs each `sh` block of the page where its first line says,
# and compares the output of each command that has a comment `# prints:`. It then checks what the page promises in prose.
#
# The hosts have neither systemd nor the internet, so the script substitutes:
#
#   addresses, token, S3 login   those of the lab
#   Let's Encrypt, S3            Pebble, which checks the challenge, and SeaweedFS
#   DNS, trusted authorities     a .curlrc with all three addresses and Pebble's root
#   /etc/mesita                  a folder in the host's home
#   mesita node install          `mesita node` in the background, then `mesita doctor`; scripts/server.sh tests the real command
#   docker build                 `docker load` of this machine's image patroni:3, only on the host that would build it
#   systemctl poweroff           a kill of all processes of the host; its page cache survives
#
# Needs root, curl, jq, openssl, pebble, weed, and Docker with the image patroni:3 of examples/postgres-ha. MESITA_BIN names the program,
# and MESITA_DOC a folder with `docs` and `examples`, such as /usr/share/doc/mesita. KEEP_LOGS=FOLDER saves the logs.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
binary=$(realpath -e "${MESITA_BIN:-${MESITA:-$root/target/release/mesita}}")
doc=$(realpath -e "${MESITA_DOC:-$root}")
work=$(mktemp -d)
program=$work/bin/mesita
install -D "$binary" "$program"
# shellcheck source=scripts/hosts.sh
. "$root/scripts/hosts.sh"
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

start_pebble() {
    local ip=${address[client]}
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=pebble -addext "subjectAltName=IP:$ip" \
        -addext basicConstraints=CA:FALSE -keyout pebble.key -out pebble.pem 2>openssl.log || fail "$(<openssl.log)"
    jq -n --arg ip "$ip" '.pebble = {listenAddress: "\($ip):14000", managementListenAddress: "\($ip):15000", httpPort: 80, tlsPort: 443,
        certificate: "pebble.pem", privateKey: "pebble.key"}' >pebble.json
    in_namespace client setsid --fork pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6= -defaultIPv4 "${address[two]}" \
        -dns01 127.0.0.1:8053 >dns.log 2>&1 </dev/null
    PEBBLE_VA_NOSLEEP=1 in_namespace client setsid --fork pebble -config pebble.json -dnsserver 127.0.0.1:8053 >pebble.log 2>&1 </dev/null
    wait_until "Pebble" in_namespace client curl --fail --cacert pebble.pem --output root.pem "https://$ip:15000/roots/0"
    mkdir client
    printf 'cacert = %s\nresolve = shop.example.com:443:%s,%s,%s\n' \
        "$work/root.pem" "${address[one]}" "${address[two]}" "${address[three]}" >client/.curlrc
}

# Writes the blocks of the page, with the values of the lab, to the files block-01, block-02 and so on.
extract_blocks() {
    sed -E -e "s/10\.0\.0\.1/${address[one]}/g; s/10\.0\.0\.2/${address[two]}/g; s/10\.0\.0\.3/${address[three]}/g" \
        -e "s|https://acme-v02[^\"]*|https://${address[client]}:14000/dir|" \
        -e "s|https://s3\.example\.com|http://${address[client]}:8333|; s/ACCESS_KEY:SECRET_KEY/key:secret/" \
        -e "s|^mesita cluster join-token.*|& >$work/token|; s|THE_TOKEN|\$(<$work/token)|" \
        -e "s|/etc/mesita|~/etc|; s/mesita node install/install_node/; s/^systemctl poweroff.*/cut_power/" \
        -e "s|^docker build --tag patroni:3 \.$|test -f Dockerfile; docker load --quiet --input $work/image.tar|" \
        -e "s/^(.*[^ ]) +# prints: (.*)/\1 | xargs | diff - <(echo '\2')/" "$doc/docs/getting-started/servers.md" |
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

# SeaweedFS keeps a core busy even without requests, so it runs only for the block that needs it.
run_with_store() {
    local pid
    start_store
    run_block "$@"
    wait_until "an encrypted backup in the bucket" has_object '[^<]*db-2[^<]*\.age<'
    wait_until "the state of the cluster in the bucket" has_object 'cluster/[^<]*/state-'
    for pid in $(ip netns pids "$prefix-client"); do [ "$(<"/proc/$pid/comm")" != weed ] || kill -9 "$pid"; done
}

follow_page() {
    local block place host
    for block in block-*; do
        place=$(sed -n '1s/^# On \(.*\):$/\1/p' "$block")
        echo "== $block on $place, after $SECONDS s"
        case $place in
        one | two | three) if grep -q s3:// "$block"; then run_with_store "$place" "$block"; else run_block "$place" "$block"; fi ;;
        "each server") for host in "${hosts[@]}"; do run_block "$host" "$block"; done ;;
        "your laptop") run_block client "$block" ;;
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

docker save --output image.tar patroni:3
for host in "${hosts[@]}"; do add_host "$host"; done
connect client
start_pebble
extract_blocks
follow_page
check_return
[ -e store ] || fail "the page makes no backup"
echo "the tutorial has passed in $SECONDS s: HTTPS, a backup in the bucket, and both orders in all replicas after the loss of $lost"
