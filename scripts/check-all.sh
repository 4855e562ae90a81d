#!/usr/bin/env bash
# The checks that take too long for each change, or whose inputs differ from run to run. Run .ci/run first: it installs
# what the tests need.
set -euo pipefail
cd "$(dirname "$0")/.."

step() { printf '\n== %s (after %s s)\n' "$*" "$SECONDS"; }

export RUSTFLAGS="-D warnings"
export RUSTDOCFLAGS="-D warnings"

step "the two commands of the README on a new machine"
scripts/check-readme.sh

step "lints of the benchmarks, and the documentation"
cargo clippy --locked --benches
cargo doc --no-deps --locked

step "no feature, with a project outside of this one"
cargo test --locked --manifest-path examples/batch/Cargo.toml --target-dir target

step "long repetitions"
MESITA_CLUSTERS=500 cargo test --locked --test leaks
# scripts/chaos.sh kills ten times as many leaders.
MESITA_KILLS=50 MESITA_CHAOS_KILLS=20 MESITA_REQUIRE_ROOT=1 MESITA_REQUIRE_DOCKER=1 \
    cargo test --locked --test e2e -- --nocapture kills::

step "Spark"
# Cargo has built the program for the end-to-end tests.
scripts/spark.sh

step "each feature alone"
for feature in dns docker tls; do
    cargo check --locked -p mesita --no-default-features --features "$feature"
done

step "a cluster with one node on the previous version"
MESITA_PREVIOUS=$(scripts/previous.sh)
MESITA_PREVIOUS=$MESITA_PREVIOUS MESITA_REQUIRE_PREVIOUS=1 cargo test --locked --test e2e mixed::

step "other engines"
for engine in ${MESITA_ENGINES:-}; do
    DOCKER_HOST=$engine MESITA_REQUIRE_DOCKER=1 cargo test --locked --test e2e -- ownership:: addresses::
done
[ -n "${MESITA_ENGINES:-}" ] || echo "skipped: MESITA_ENGINES names none"

step "macOS, arm64 and the portable fallback"
scripts/check-portable.sh

step "the published crates"
cargo package --workspace --exclude mesita-sim --locked

step "the simulator: fresh seeds, and bugs that are planted on purpose"
# Without a chosen bug, the build with planted bugs behaves as any other one, so both runs share it. A seed that fails is
# printed, and belongs into testdata/sim/seeds.txt.
MESITA_PLANTED=1 MESITA_SEED=$(date +%s) scripts/sim.sh 300
scripts/sim.sh planted

printf '\nall passed\n'
