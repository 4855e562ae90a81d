#!/usr/bin/env bash
# Prints the path of a static BusyBox, from which the tests make their container image. It keeps the program in
# FOLDER (target/tmp/programs), and installs nothing. Sources, in this order: the PATH, the package busybox-static of the
# machine's distribution, and the image busybox:musl.
# Usage: scripts/test-tools/busybox.sh [FOLDER]
set -euo pipefail
folder=${1:-$(dirname "$0")/../../target/tmp/programs}
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
program=$folder/busybox

# Many tests ask at once.
exec 9>"$folder/busybox.lock"
flock 9
if [ -x "$program" ]; then
    echo "$program"
    exit 0
fi

work=$(mktemp -d "$folder/download.XXXXXX")
trap 'rm -rf "$work"' EXIT

# Each of these functions creates $work/busybox. `set -e` has no effect in them, because `if` calls them.
from_path() {
    local found
    found=$(command -v busybox) && install "$found" "$work/busybox"
}

from_package() {
    command -v apt-get >/dev/null || return 1
    # The package lists of the system may be missing or old, and only root can update them.
    local apt=(apt-get -qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache" -o Acquire::Languages=none
        -o "APT::Sandbox::User=$(id -un)")
    mkdir -p "$work/lists/partial" "$work/cache" || return 1
    # The hooks of the system's configuration would change files of the system.
    printf '#clear APT::Update;\n' >"$work/apt.conf" || return 1
    # One source that fails need not be the one with the package.
    "${apt[@]}" -c "$work/apt.conf" update || echo "some package lists are missing" >&2
    (cd "$work" && "${apt[@]}" download busybox-static) &&
        dpkg-deb --extract "$work"/busybox-static_*.deb "$work/package" &&
        install "$(find "$work/package" -type f -path '*bin/busybox')" "$work/busybox"
}

from_image() {
    command -v docker >/dev/null || return 1
    local image=busybox:musl was_there=true container code=0
    docker image inspect "$image" >/dev/null 2>&1 || was_there=false
    container=$(docker create --quiet "$image" true) || return 1
    docker cp --quiet --follow-link "$container:/bin/busybox" "$work/busybox" || code=1
    docker rm "$container" >/dev/null
    "$was_there" || docker rmi "$image" >/dev/null
    return "$code"
}

# The image has no libraries, and many distributions leave out some of the servers.
is_usable() {
    local applet applets
    applets=$("$work/busybox" --list) || return 1
    ! ldd "$work/busybox" 2>/dev/null | grep -q '\.so' || return 1
    for applet in httpd nc netstat wget; do
        grep -qx "$applet" <<<"$applets" || return 1
    done
}

if ! { { from_path && is_usable; } || { from_package && is_usable; } || { from_image && is_usable; }; } >&2 9>&-; then
    echo "found no static BusyBox on the PATH, as the package busybox-static or as the image busybox:musl;" \
        "put one at $program" >&2
    exit 1
fi
mv "$work/busybox" "$program"
echo "$program"
