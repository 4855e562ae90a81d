#!/usr/bin/env bash
# Explores examples/resilience: it must show its six bugs, and nothing once they are fixed. Needs curl and the image busybox.
#
#   scripts/labs/explore.sh [RUNS]    RUNS is the number of explorations with all fixes (10); MESITA_BIN names the program
set -euo pipefail
cd "$(dirname "$0")/../.."
[ -n "${MESITA_BIN:-}" ] || cargo build --locked
program=$(realpath "${MESITA_BIN:-target/debug/mesita}")
reports=$PWD/target/tmp/explore
cd examples/resilience

explore() { FIX=$1 "$program" fault explore --report "$reports/$2" --invariant ./invariant.sh -- ./check.sh; }

explore '' bugs || [ $? -eq 1 ]
for bug in 'hang web stock: no-answer GET web/' 'reset web stock: collateral GET web/cgi-bin/price' 'reset web stock: invariant' \
    'reset web orders: no-recovery' 'reset worker orders: crash worker' 'hang worker orders: idle worker'; do
    grep -qxF "$bug" "$reports/bugs/findings.txt" || { echo "not found: $bug" >&2; exit 1; }
done
for run in $(seq "${1:-10}"); do explore all "fixed-$run"; done
echo 'all passed'
