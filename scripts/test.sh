#!/usr/bin/env bash
# Runs the tests, and ends with what ran and what was skipped: test.sh [--all]
#
# Without --all, it skips the slow tests that tests/slow.txt lists. It is faster than `cargo test`, because the compiler and
# the simulator use the cores while other tests wait. The logs stay in target/tmp/test-logs.
set -euo pipefail
cd "$(dirname "$0")/.."

case "$*" in
'') mapfile -t slow_tests < <(grep -v -e '^#' -e '^$' tests/slow.txt) ;;
--all) slow_tests=() ;;
*)
    echo "usage: scripts/test.sh [--all] (to run only some tests: cargo test NAME)" >&2
    exit 2
    ;;
esac
skips=("${slow_tests[@]/#/--skip=}")

logs=${CARGO_TARGET_DIR:-target}/tmp/test-logs
rm -rf "$logs"
mkdir -p "$logs"
# The summary below reads the output.
export CARGO_TERM_COLOR=never CARGO_TERM_QUIET=false

step() { printf '\n== %s (after %s s)\n' "$*" "$SECONDS"; }

# Starts a command in a process group of its own, so that the trap also reaches the compilers.
start_beside() {
    set -m
    ("${@:2}") >"$logs/$1" 2>&1 </dev/null &
    set +m
    beside=$!
    trap 'kill -- "-$beside" 2>/dev/null' EXIT
}

# Waits for that command, shows its output, and returns its exit code.
finish_beside() {
    local code=0
    wait "$beside" || code=$?
    trap - EXIT
    cat "$logs/$1"
    return "$code"
}

# Cargo builds for one command at a time, so this begins when the end-to-end tests have begun.
# shellcheck disable=SC2317 # start_beside calls it.
build_the_rest() {
    until grep -qs '^running' "$logs/e2e"; do
        [ ! -e "$logs/e2e-ended" ] && kill -0 $$ || return 0
        sleep 1
    done
    exec nice -n 19 cargo test --locked --no-run
}

step "build"
cargo test --locked --no-run --test e2e

step "end-to-end tests"
start_beside build build_the_rest
code=0
cargo test --locked --test e2e -- "${skips[@]}" 2>&1 | tee "$logs/e2e" || code=$?
touch "$logs/e2e-ended"

step "the build of the other tests"
finish_beside build

step "the other tests"
start_beside simulator nice -n 19 cargo test --locked -p mesita-sim -- "${skips[@]}"
MESITA_WITHOUT_E2E=1 cargo test --locked --no-fail-fast --workspace --exclude mesita-sim 2>&1 | tee "$logs/others" || code=$?

# The test harness cannot skip a test at run time, so these unit tests are marked as ignored, and run here if they can.
# run_ignored FILTER CHECK PROBLEM
run_ignored() {
    local tests=(cargo test --locked --lib -p mesita-agent -p mesita-os -- --ignored "$1")
    local found
    # Cargo succeeds if the filter matches nothing, for example after a test was renamed.
    if ! found=$("${tests[@]}" --list | grep -c ': test$'); then
        echo "no ignored unit test matches $1; update the filter in scripts/test.sh" >&2
        code=1
        return
    fi
    if "$2"; then
        "${tests[@]}" 2>&1 | tee -a "$logs/others" || code=$?
        return
    fi
    echo "skipped $found of the unit tests: $3" >>"$logs/skipped"
    [ -z "${MESITA_REQUIRE_ROOT:-}" ] || code=1
}
# shellcheck disable=SC2317 # run_ignored calls it.
is_root() { [ "$EUID" -eq 0 ]; }
# shellcheck disable=SC2317 # run_ignored calls it.
has_cgroups() { is_root && { [ -w /sys/fs/cgroup/cgroup.procs ] || [ -w /sys/fs/cgroup/memory/cgroup.procs ]; }; }
touch "$logs/skipped"
run_ignored ::as_root_ is_root "this user is not root; run the tests as root"
run_ignored ::with_cgroups_ has_cgroups "this user cannot create cgroups; run the tests as root, outside of a container"

step "the examples with virtual hosts"
examples_code=0
scripts/checks/virtual-hosts.sh 2>&1 | tee "$logs/virtual-hosts" || examples_code=$?
if [ "$examples_code" -eq 3 ]; then
    grep '^skipped ' "$logs/virtual-hosts" >>"$logs/skipped"
    if [ -n "${MESITA_REQUIRE_VIRTUAL_HOSTS:-}" ]; then
        echo "MESITA_REQUIRE_VIRTUAL_HOSTS is set, so skipping these examples is a failure" >>"$logs/skipped"
        code=1
    fi
elif [ "$examples_code" -ne 0 ]; then
    code=$examples_code
fi

step "the simulator"
finish_beside simulator || code=$?

# Prints why each test in these logs failed, because CI keeps only the end of the output. For each test, it shows the
# first panic or error, which is usually the cause, and the last one, which has a property test's minimal input. If there
# is neither, it shows the test's last lines.
failure_messages() {
    # The fewer tests have failed, the more lines each one gets.
    local failed
    failed=$(cat "$@" | grep -c '^test .* FAILED$' || true)
    awk -v max_tests=15 -v max_lines=$((failed <= 2 ? 30 : 6)) -v max_columns=200 '
        function indented(line) {
            return "    " (length(line) > max_columns ? substr(line, 1, max_columns) "..." : line) "\n"
        }
        function finish_test(    i) {
            if (name != "" && ++tests <= max_tests) {
                printf "\n%s:\n%s", name, message[1]
                if (messages > 1) printf "%s", message[messages]
                if (messages == 0) for (i = lines - max_lines + 1; i <= lines; i++) printf "%s", recent[i]
            }
            name = ""
            messages = lines = remaining = 0
            split("", message)
            split("", recent)
        }
        FNR == 1 || /^successes:$/ { finish_test(); in_failures = 0 }
        /^failures:$/ { in_failures = 1; in_output = 0 }
        in_failures && /^---- .* ----$/ {
            header = $0
            gsub(/^---- |( stdout)? ----$/, "", header)
            # An end-to-end test has its own process, which repeats the header.
            if (header != name) finish_test()
            name = header
            in_output = 1
            remaining = 0
            next
        }
        !in_output || name == "" || /^$/ { next }
        /^thread .* panicked at |^Error: / { messages++; remaining = max_lines }
        /^note: run with |^stack backtrace:|^test .*FAILED/ { remaining = 0 }
        remaining > 0 { message[messages] = message[messages] indented($0); remaining-- }
        { recent[++lines] = indented($0); delete recent[lines - max_lines] }
        END {
            finish_test()
            if (tests > max_tests) printf "\n%d more tests failed\n", tests - max_tests
        }
    ' "$@"
}

step "summary"
count() { awk '/^test result:/ { passed += $4; failed += $6 } END { printf "%d passed, %d failed", passed, failed }' "$1"; }
# The output of a failed end-to-end test can have such lines, too.
echo "end-to-end tests: $(grep '^test result:' "$logs/e2e" | tail -n 1 | count -)"
echo "unit tests and examples: $(count "$logs/others")"
echo "examples with virtual hosts: $(count "$logs/virtual-hosts")"
echo "simulator: $(count "$logs/simulator")"
tac "$logs/e2e" | sed '/^test result:/,$d' | tac | sed -n '/^skipped /p'
cat "$logs/skipped"
[ "${#slow_tests[@]}" -eq 0 ] || echo "skipped the ${#slow_tests[@]} slow tests in tests/slow.txt; scripts/test.sh --all also runs them"
if [ "$code" -ne 0 ]; then
    results=("$logs"/{e2e,others,virtual-hosts,simulator})
    grep -h '^test .* FAILED$' "${results[@]}" | tr -s ' ' || echo "no test reported a failure; a build or a test binary may have failed"
    failure_messages "${results[@]}"
    echo "FAILED: the output is above, and in $logs"
fi
exit "$code"
