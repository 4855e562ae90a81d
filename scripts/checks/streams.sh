#!/usr/bin/env bash
# Opens the event streams of STREAMS frameworks (1,000) and of as many operators, ten of each never read. Prints their cost:
# the memory of the cluster, and the latency for other clients with and without them. Optimised, as users run it.
set -euo pipefail
cd "$(dirname "$0")/../.."
MESITA_STREAMS=${1:-1000} exec cargo test --locked --profile dist --test e2e -- --nocapture many_streams::
