#!/usr/bin/env bash
# Runs the simulator at length, optimised: sim.sh WORLDS [SECONDS [TEST_FILTER…]], or without arguments what is run before a
# release: 10,000 worlds of a minute and 50 of an hour. MESITA_SEED sets the first seed.
# The data worlds are by far the quickest: sim.sh 2000 60 no_write_is_lost
# sim.sh build: only builds it.
# sim.sh planted: each bug that is planted on purpose must be found within 2,000 seeds; MESITA_BUG selects one.
# With MESITA_PLANTED=1, the other runs use the same build, with all bugs switched off.
set -euo pipefail
cd "$(dirname "$0")/.."
run() {
    local flags=${RUSTFLAGS:-}
    [ "${MESITA_PLANTED:-}" != 1 ] || flags+=" --cfg planted"
    RUSTFLAGS=$flags cargo test --locked --profile sim -p mesita-sim --no-default-features --test sim "$@"
}
worlds() { MESITA_SIM_SEEDS="$1" MESITA_SIM_SECONDS="$2" run -- --nocapture --test-threads 1 --skip planted_bugs "${@:3}"; }
case "${1:-}" in
build) run --no-run ;;
planted)
    said=$(MESITA_PLANTED=1 run planted_bugs_are_found -- --nocapture | tee >(cat >&2))
    # A name that matches nothing would be a success, too.
    grep -q '^test result: ok. 1 passed' <<<"$said"
    ;;
'')
    worlds 10000 60
    worlds 50 3600
    ;;
*) worlds "$1" "${2:-60}" "${@:3}" ;;
esac
