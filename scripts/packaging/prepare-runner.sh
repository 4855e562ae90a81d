#!/usr/bin/env bash
# Gives a privileged container of Debian 12 with Rust what .ci/run expects of a machine: prepare-runner.sh [--release]
#
# It installs packages, and starts a Docker engine. With --release, it adds what the packages and their checks need, and registers
# an emulator for arm64 with the kernel. It is meant for the throw-away machines of the workflows in .github.
set -euo pipefail
cd "$(dirname "$0")/../.."

packages=(docker.io iproute2 iptables nftables procps jq python3-pip python3-venv python3-pytest openssh-client)
case ${1:-} in
'') ;;
--release) packages+=(rpm default-jdk-headless debootstrap qemu-system-arm qemu-user-static qemu-utils) ;;
*)
    echo "usage: $0 [--release]" >&2
    exit 2
    ;;
esac
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
rustup component add clippy rustfmt rust-docs
# The checkout belongs to the user of the host.
git config --global --add safe.directory "$PWD"

if [ "${1:-}" = --release ]; then
    rustup target add aarch64-unknown-linux-gnu
    mountpoint -q /proc/sys/fs/binfmt_misc || mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
    [ -e /proc/sys/fs/binfmt_misc/qemu-aarch64 ] || cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
fi

# With cgroup v2, a group that has processes cannot pass controllers to its children. The container's root group has ours, so
# they move to a child first. A process that starts meanwhile makes the attempt fail.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir -p /sys/fs/cgroup/init
    timeout 10 bash -c '
        until xargs -rn1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs 2>/dev/null
            sed -E "s/[^ ]+/+&/g" /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control; do sleep 0.1; done'
fi
setsid --fork dockerd >/var/log/dockerd.log 2>&1 </dev/null
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done' || { cat /var/log/dockerd.log >&2; exit 1; }
