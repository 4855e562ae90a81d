# shellcheck shell=bash
# A virtual server for a script that sources this file: Debian under QEMU, with systemd, cgroup v2, systemd-resolved and Docker.
# The guest reaches the network namespace `client`, and nothing else. Its disk and its console.log are in the folder `work`.
# Needs root on x86-64, debootstrap, qemu-system-x86, qemu-utils and ssh. A guest for arm64 needs qemu-system-arm instead, and for
# the build of its disk qemu-user-static, registered in binfmt_misc.
#
#   GUEST_ARCH     amd64 (default) or arm64
#   GUEST_CACHE    the folder of the base disk, which is built once; delete it to get newer packages
#   GUEST_MIRROR   the Debian mirror (default: that of debootstrap)
#   GUEST_ACCEL    kvm or tcg; the default is emulation (tcg), because KVM can hang inside of another virtual machine
: "${work:?}"
# shellcheck source=scripts/lib/hosts.sh
program=mesita . scripts/lib/hosts.sh
# A later run with the same folder finds the namespace again.
prefix=mesita-guest-$(cksum <<<"$work" | cut -d' ' -f1)

GUEST_SUITE=trixie
GUEST_ADDRESS=10.99.0.2
CLIENT_ADDRESS=10.99.0.1
GUEST_WAIT_SECONDS=600
: "${GUEST_CACHE:=${XDG_CACHE_HOME:-$HOME/.cache}/mesita-guest}" "${GUEST_ACCEL:=tcg}" "${GUEST_ARCH:=amd64}"
base=$GUEST_CACHE/$GUEST_SUITE-$GUEST_ARCH

fail() { echo "$*" >&2; exit 1; }

# Shows the output of a command only if it fails.
quietly() { "$@" >>"$work/commands.log" 2>&1 || fail "$* has failed:"$'\n'"$(tail -n 30 "$work/commands.log")"; }

# These processors lack the extensions that are slow under emulation.
case $GUEST_ARCH in
amd64) machine=(qemu-system-x86_64 -cpu Nehalem) console=ttyS0 ;;
arm64) machine=(qemu-system-aarch64 -machine virt -cpu cortex-a72) console=ttyAMA0 ;;
*) fail "GUEST_ARCH is $GUEST_ARCH, not amd64 or arm64" ;;
esac

# wait_for_guest WHAT COMMAND…; waits longer than `wait_until` and asks less often, because each attempt slows the guest down.
wait_for_guest() {
    local deadline=$((SECONDS + GUEST_WAIT_SECONDS))
    until "${@:2}" >"$work/attempt.log" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "waited in vain for $1: $(<"$work/attempt.log")"
        sleep 3
    done
}

# configure_system ROOT
configure_system() {
    install -D -m 600 "$base/key.pub" "$1/root/.ssh/authorized_keys"
    echo '/dev/vda / ext4 defaults 0 1' >"$1/etc/fstab"
    echo guest >"$1/etc/hostname"
    printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 guest\n' >"$1/etc/hosts"
    printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\nGateway=%s\n' "$GUEST_ADDRESS" "$CLIENT_ADDRESS" \
        >"$1/etc/systemd/network/eth0.network"
    ln -sf ../run/systemd/resolve/stub-resolv.conf "$1/etc/resolv.conf"
    chroot "$1" systemctl --quiet enable systemd-networkd
    # These units take minutes under emulation. Docker still loads its own AppArmor profile.
    chroot "$1" systemctl --quiet mask {apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}.timer getty.target \
        {apparmor,e2scrub_reap,ldconfig,systemd-hwdb-update,systemd-journal-catalog-update}.service
}

build_base_disk() {
    local root=$base/root
    local packages=systemd-sysv,systemd-resolved,udev,dbus,kmod,zstd,initramfs-tools,linux-image-cloud-$GUEST_ARCH,e2fsprogs
    packages+=,apparmor,docker.io,docker-cli,nftables,openssh-server,iproute2,procps,ca-certificates,busybox-static
    echo "building the base disk in $base"
    rm -rf --one-file-system "$root" "$base"/key{,.pub}
    # An initramfs with only the drivers of the disk boots faster.
    mkdir -p "$root"/{etc/initramfs-tools/conf.d,usr/share/initramfs-tools/modules.d}
    printf 'MODULES=list\nRESUME=none\n' >"$root/etc/initramfs-tools/conf.d/guest"
    printf '%s\n' virtio_pci virtio_blk ext4 >"$root/usr/share/initramfs-tools/modules.d/guest"
    # The mounts of debootstrap end with its namespace, also after a failure.
    unshare --mount debootstrap "--arch=$GUEST_ARCH" --variant=minbase "--include=$packages" "$GUEST_SUITE" "$root" \
        ${GUEST_MIRROR:+"$GUEST_MIRROR"} >"$base/build.log" 2>&1 || fail "$(tail "$base/build.log")"
    ssh-keygen -q -t ed25519 -N '' -C guest -f "$base/key"
    configure_system "$root"
    cp "$root"/boot/vmlinuz-* "$base/kernel"
    cp "$root"/boot/initrd.img-* "$base/initrd"
    rm -f "$root"/var/cache/apt/archives/*.deb
    mkfs.ext4 -q -F -d "$root" "$base/disk.new" 8G >/dev/null
    mv "$base/disk.new" "$base/disk"
    rm -rf --one-file-system "$root"
}

# in_guest COMMAND…; the shell of root in the guest parses the words again. All commands share one connection.
in_guest() {
    in_namespace client ssh -F none -i "$base/key" -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
        -o LogLevel=ERROR -o ConnectTimeout=30 -o ServerAliveInterval=10 -o ServerAliveCountMax=12 -o KexAlgorithms=curve25519-sha256 \
        -o ControlMaster=auto -o "ControlPath=$work/ssh" -o ControlPersist=600 "root@$GUEST_ADDRESS" "$@"
}

close_connection() { ssh -F none -S "$work/ssh" -O exit guest 2>/dev/null || true; }
is_guest_off() { [ ! -e "$work/qemu.pid" ] || has_ended "$(<"$work/qemu.pid")"; }

boot_guest() {
    in_namespace client "${machine[@]}" -accel "$GUEST_ACCEL" -m 1536 -nodefaults -display none -no-reboot \
        -kernel "$base/kernel" -initrd "$base/initrd" -drive "file=$work/disk,if=virtio" -device virtio-rng-pci \
        -append "root=/dev/vda console=$console loglevel=4 net.ifnames=0 mitigations=off cryptomgr.notests systemd.ssh_auto=no" \
        -netdev tap,id=net,ifname=guest,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile= \
        -chardev "file,id=console,path=$work/console.log,append=on" -serial chardev:console -pidfile "$work/qemu.pid" -daemonize
    wait_for_guest "the boot" in_guest true
}

# Creates and boots the guest, as far as an earlier run has not.
start_guest() {
    [ -e "$base/disk" ] || build_base_disk
    [ -e "$work/disk" ] || qemu-img create -q -f qcow2 -F raw -b "$base/disk" "$work/disk"
    if [ ! -e "/run/netns/$prefix-client" ]; then
        add_namespace client
        in_namespace client ip tuntap add guest mode tap
        in_namespace client ip address add "$CLIENT_ADDRESS/24" dev guest
        in_namespace client ip link set guest up
    fi
    if is_guest_off; then boot_guest; fi
}

reboot_guest() {
    # ssh exits with 255 if the shutdown closes its connection first.
    in_guest systemctl reboot || [ $? -eq 255 ]
    close_connection
    wait_for_guest "the shutdown" is_guest_off
    boot_guest
}

# The guest loses its page cache. Writes that have reached QEMU may survive without a flush, unlike in the cache of a real disk.
cut_power() {
    kill -9 "$(<"$work/qemu.pid")"
    wait_until "the end of QEMU" is_guest_off
    rm "$work/qemu.pid"
    close_connection
}

# Removes the guest and `work`. KEEP_LOGS=FOLDER saves the logs.
remove_guest() {
    if [ -e "/run/netns/$prefix-client" ]; then namespaces=(client); fi
    cleanup
}
