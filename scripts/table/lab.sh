#!/usr/bin/env bash
# lab.sh PROGRAM HOST…
#
# Keeps hosts of scripts/lib/hosts.sh until its input ends, so that even a killed caller leaves nothing behind. It prints `address HOST IP` for
# each host, and then `ready FOLDER`. A shell that sources FOLDER/functions can call the functions of hosts.sh.
set -euo pipefail
# scripts/test-tools/leftovers.sh finds folders and namespaces by this name.
name=mesita-${MESITA_RUN_ID:-table}-$$
work=${TMPDIR:-/tmp}/$name
program=$work/bin/mesita
mkdir "$work"
# shellcheck source=scripts/lib/hosts.sh
. "$(dirname "$0")/../lib/hosts.sh"
prefix=$name
trap cleanup EXIT

install -D "$1" "$program"
# A killed engine leaves temporary files.
export TMPDIR=$work/tmp
mkdir "$TMPDIR"
for host in "${@:2}"; do
    add_host "$host"
    echo "address $host ${address[$host]}"
done
{ declare -p work program prefix address && declare -f; } >"$work/functions"
echo "ready $work"
cat
