#!/usr/bin/env bash
# Opens the event streams of STREAMS frameworks (1,000) and of as many operators, ten of each never read. Prints their cost:
# the memory of the cluster, and the latency for other clients with and without them. MESITA_BIN names the program; the
# default is built as for the packages.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/program.sh
choose_measured_program
export MESITA_TEST_BIN=$MESITA_BIN
MESITA_STREAMS=${1:-1000} exec cargo test --locked --test e2e -- --nocapture many_streams::
