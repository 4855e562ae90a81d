#!/usr/bin/env bash
# Runs the tests of tests/outside, a crate that depends on mesita as a user's would. Unlike every build in the workspace, it gets
# none of the features that only the program enables.
#
# Needs Docker, and the images of `scripts/run_table.py --make-images`.
set -euo pipefail
cd "$(dirname "$0")/../.."
export OUTSIDE_IMAGE=mesita-outside-$$:local
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
docker import target/table/images/busybox.tar "$OUTSIDE_IMAGE" >/dev/null
trap 'rm -f tests/outside/Cargo.lock; docker image rm "$OUTSIDE_IMAGE" >/dev/null' EXIT
# With the same versions, the build reuses most dependencies of the workspace.
cp Cargo.lock tests/outside/
cargo fmt --check --manifest-path tests/outside/Cargo.toml
cargo test --quiet --manifest-path tests/outside/Cargo.toml
