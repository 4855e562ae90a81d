#!/usr/bin/env bash
# Builds an earlier version in the dev profile, and prints the path of its program: previous.sh [COMMIT]
#
# The default is the commit in scripts/PREVIOUS. What was built for a commit is used again.
set -euo pipefail
cd "$(dirname "$0")/../.."
wanted=${1:-$(<scripts/PREVIOUS)}
if ! commit=$(git rev-parse --quiet --verify "$wanted^{commit}"); then
    echo "this clone does not have the commit $wanted: fetch it (git fetch --unshallow)" >&2
    exit 1
fi
source="$PWD/target/previous/$commit"
program="$source/mesita"
if [ -x "$program" ]; then
    echo "$program"
    exit 0
fi
mkdir -p "$source"
# With the times of the commit, Cargo could take the compiled crates of another version for those of these files.
git archive "$commit" | tar -x --touch -C "$source"
# Cargo would take a version without a workspace for a member of this one.
grep -qxF '[workspace]' "$source/Cargo.toml" || printf '\n[workspace]\n' >>"$source/Cargo.toml"
# The earlier versions share their compiled dependencies, and leave target/debug/mesita alone.
build() { cargo build --locked --manifest-path "$source/Cargo.toml" --target-dir target/previous/build >&2; }
# A newer compiler may warn about the old code.
build || RUSTFLAGS='' build
cp target/previous/build/debug/mesita "$program"
echo "$program"
