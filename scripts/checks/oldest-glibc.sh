#!/usr/bin/env bash
# Runs testdata/apps/hello.json with the program of a wheel for x86-64, in a root folder that has only the glibc which the wheel's
# tag names: oldest-glibc.sh [FOLDER]
#
# FOLDER has the files of scripts/release.sh (default: target/release-files). Needs root, micromamba, ip, curl and jq.
set -euo pipefail
files=$(realpath -m "${1:-$(dirname "$0")/../../target/release-files}")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
root=$work/root
program=/bin/mesita
# shellcheck source=scripts/lib/hosts.sh
. scripts/lib/hosts.sh
trap cleanup EXIT

wheels=("$files"/*-manylinux_2_*_x86_64.whl)
[[ ${#wheels[@]} -eq 1 && -f ${wheels[0]} ]] || { echo "$files must have one wheel for x86-64" >&2; exit 1; }
[[ ${wheels[0]} =~ manylinux_2_([0-9]+)_ ]]
glibc=2.${BASH_REMATCH[1]}

micromamba create --yes --quiet --prefix "$work/conda" --override-channels --channel conda-forge "sysroot_linux-64=$glibc"
mkdir -p "$root"/{bin,dev,etc,proc,root,tmp}
cp -a "$work/conda/x86_64-conda-linux-gnu/sysroot/lib64" "$root"
cp "$(scripts/test-tools/busybox.sh)" "$root/bin/sh"
echo 'root:x:0:0::/root:/bin/sh' >"$root/etc/passwd"
echo '127.0.0.1 localhost' >"$root/etc/hosts"
cp testdata/apps/hello.json "$root"
python3 -m zipfile --extract "${wheels[0]}" "$work/wheel"
install "$work"/wheel/*.data/scripts/mesita "$root$program"
mount --bind /proc "$root/proc"
mount --bind /dev "$root/dev"
add_namespace old

in_root() { in_namespace old env -i HOME=/root PATH=/bin "$(command -v chroot)" "$root" "$@"; }
is_healthy() { in_root "$program" ps --json | jq -e '.services[0].healthy == 2'; }

in_root /lib64/libc.so.6 | sed -n 1p | grep -F "version $glibc"
in_root "$program" dev /hello.json >"$work/dev.log" 2>&1 &
(wait_until "two healthy instances" is_healthy) || { cat "$work/dev.log" >&2; exit 1; }
in_root "$program" ps
port=$(in_namespace old curl --fail --silent --noproxy '*' http://127.0.0.1:8080/v2/tasks | jq -e '.tasks[0].ports[0]')
in_namespace old curl --fail --silent --show-error --noproxy '*' "http://127.0.0.1:$port/"
in_root "$program" down
wait $!
echo "the program runs with glibc $glibc"
