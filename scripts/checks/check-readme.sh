#!/usr/bin/env bash
# Runs the two commands of the README as a new user does: in a clean clone of HEAD, with an empty HOME, and without the
# programs that .ci/run installs. The first must answer an HTTP request, and the second must exit with 0.
#
# Usage: scripts/checks/check-readme.sh [root] [user] [docker-user] [root-without-docker]     (default: root user)
#   root   has Docker. Afterwards a test with containers is broken on purpose, and the second command must fail.
#   user   is an ordinary user who may not use Docker.
# It needs root, because it hides the programs in a mount namespace. The default ports of `mesita dev` must be free.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly HIDDEN='busybox ip nft chromium pebble sshd weed pytest shellcheck eslint cargo-nextest micromamba'
readonly USER_ID=54321
readonly DOCKER_SOCKET=/var/run/docker.sock

fail() {
    echo "$*" >&2
    exit 1
}

# Runs a line of shell in the clone, as the new user.
as_new_user() {
    cd "$work/mesita" && exec setpriv "${identity[@]}" env -i HOME="$work/home" PATH="$work/rust/bin:/usr/sbin:/usr/bin:/sbin:/bin" \
        sh -c "exec $1"
}

# Changes the mount namespace into a machine that has Rust and Docker, and none of the hidden programs.
set_up_machine() {
    local name
    mkdir "$work"/{home,rust,changes,overlay}
    # The toolchain is often in a home directory that other users cannot enter.
    mount --bind "$(rustc --print sysroot)" "$work/rust"
    mount -t tmpfs tmpfs "$work/changes"
    mkdir "$work"/changes/{upper,work}
    mount -t overlay overlay -o "lowerdir=/usr,upperdir=$work/changes/upper,workdir=$work/changes/work" "$work/overlay"
    for name in $HIDDEN; do rm -f "$work"/overlay/{bin,sbin}/"$name"; done
    rm -rf "$work"/overlay/lib/python3/dist-packages/pytest "$work"/overlay/local/lib/python3*/dist-packages/pytest
    mount --bind "$work/overlay" /usr
    git clone --quiet --no-hardlinks . "$work/mesita"
}

run_first_command() {
    local begun=$SECONDS address
    as_new_user "$1" >"$work/first" 2>&1 &
    server=$!
    until address=$(curl -fsS http://127.0.0.1:8080/v2/tasks -H 'Accept: text/plain' 2>/dev/null | awk '{ print $3; exit }') &&
        [ -n "$address" ] && curl -fsS "http://$address/" 2>/dev/null; do
        kill -0 "$server" 2>/dev/null || fail "$(tail -n 30 "$work/first")"$'\n'"the first command has ended"
        [ $((SECONDS - begun)) -lt 3600 ] || fail "the first command gives no answer after an hour"
        sleep 1
    done
    kill "$server"
    wait "$server"
    server=
    echo "$case: the first command answered after $((SECONDS - begun)) s"
}

run_second_command() {
    local begun=$SECONDS
    (as_new_user "$1") >"$work/second" 2>&1 || fail "$(cat "$work/second")"$'\n'"the second command has failed"
    grep '^== ' "$work/second"
    sed '1,/^== summary/d' "$work/second"
    echo "$case: the second command passed after $((SECONDS - begun)) s; target has $(du -sh "$work/mesita/target" | cut -f 1)"
}

break_a_test_with_containers() {
    local name=a_shop_behind_a_proxy_runs_and_leaves_only_its_named_volume file=$work/mesita/tests/e2e/compose_stacks.rs
    sed -i "/fn $name/,/Image::make/ s/.*Image::make.*/&\n    assert!(image.name.is_empty(), \"broken on purpose\");/" "$file"
    grep -q 'broken on purpose' "$file" || fail "$file no longer has the test $name"
    if (as_new_user "$1") >"$work/broken" 2>&1; then fail "the second command passes with a broken test"; fi
    sed '1,/^== summary/d' "$work/broken" | grep "$name ... FAILED" || fail "$(cat "$work/broken")"
    echo "$case: the second command fails with a broken test"
}

check() {
    local commands uid=$USER_ID groups=--clear-groups has_docker=false
    case $case in
    root) uid=0 has_docker=true ;;
    root-without-docker) uid=0 ;;
    docker-user) groups=--groups=$(stat -c %g "$DOCKER_SOCKET") has_docker=true ;;
    user) ;;
    *) fail "unknown case $case: use root, user, docker-user or root-without-docker" ;;
    esac
    identity=(--reuid="$uid" --regid="$uid" "$groups")
    server=
    trap '[ -z "$server" ] || kill "$server"' EXIT
    set_up_machine
    if "$has_docker"; then
        docker info >/dev/null
    elif [ -e "$DOCKER_SOCKET" ] && [ "$uid" -eq 0 ]; then
        mount --bind /dev/null "$DOCKER_SOCKET"
    fi
    if [ "$uid" -ne 0 ]; then
        cp /etc/passwd "$work/passwd"
        echo "newcomer:x:$uid:$uid::$work/home:/bin/sh" >>"$work/passwd"
        mount --bind "$work/passwd" /etc/passwd
        chown -R "$uid:$uid" "$work/home" "$work/mesita"
    fi
    mapfile -t commands < <(awk '/^```/ { if (inside) exit; inside = 1; next } inside' "$work/mesita/README.md")
    [ "${#commands[@]}" -eq 2 ] || fail "the first block of README.md does not have two commands"
    run_first_command "${commands[0]}"
    run_second_command "${commands[1]}"
    if "$has_docker" && grep '^skipped .*\(Docker engine\|BusyBox\)' "$work/second"; then
        fail "the tests with containers did not run"
    fi
    [ "$case" != root ] || break_a_test_with_containers "${commands[1]}"
}

if [ "${1:-}" = --inside ]; then
    case=$2 work=$3
    check
    exit
fi

[ "$(id -u)" -eq 0 ] || fail "scripts/checks/check-readme.sh needs root"
[ $# -gt 0 ] || set -- root user
for case in "$@"; do
    if curl -s -o /dev/null http://127.0.0.1:8080/; then fail "a program listens on 127.0.0.1:8080: stop it"; fi
    work=$(mktemp -d)
    trap 'rm -rf --one-file-system "$work"' EXIT
    chmod 755 "$work"
    # Mounts of the Docker engine still arrive in the namespace, and none leaves it.
    unshare --mount --propagation slave scripts/checks/check-readme.sh --inside "$case" "$work"
    rm -rf --one-file-system "$work"
done
