# shellcheck shell=bash
# Runs named checks, and remembers their results for a commit. A script sources this file at the top of a Git work tree,
# declares each `check`, and calls `run_checks "$@"`. check-all.sh describes the arguments.
#
# Each run of a check has a log, NAME.NUMBER.log. NAME.result has four lines about the last run: its result, its seconds, its
# log, and the checksum of the MESITA_BIN that it tested.
names=() chosen=()
declare -A needs commands
commit=$(git rev-parse HEAD)
given_program=${MESITA_BIN:+$(realpath -e "$MESITA_BIN")}
unset MESITA_BIN
# The session of the running check.
session=
is_interrupted=false

is_tree_unchanged() {
    local changes
    changes=$(git status --porcelain --untracked-files=normal) && [ -z "$changes" ] && [ "$(git rev-parse HEAD)" = "$commit" ]
}

results=target/checks/${commit:0:12}
is_tree_unchanged || results+=-changed

# check NAME NEEDS COMMAND: COMMAND is a line of Bash. NEEDS lists what the check is skipped without: `root`, `docker`,
# `image=NAME`, `variable=NAME`, and programs on the PATH. With the word `mesita`, the check gets MESITA_BIN.
check() {
    names+=("$1")
    needs[$1]=$2
    commands[$1]=$3
}

tests_program() { [[ " ${needs[$1]} " = *' mesita '* ]]; }

is_met() {
    case $1 in
    mesita) ;;
    root) [ "$(id -u)" -eq 0 ] ;;
    docker) docker info ;;
    image=*) docker image inspect "${1#*=}" ;;
    variable=*) [ -n "$(printenv "${1#*=}")" ] ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

missing_needs() {
    local need missing=
    for need in ${needs[$1]}; do is_met "$need" || missing+=", ${need/=/ }"; done
    echo "${missing#, }"
}

program_checksum() { [ -z "$given_program" ] || cksum <"$given_program"; }

# write_result NAME RESULT SECONDS LOG
write_result() {
    printf '%s\n' "${@:2}" "$checksum" >"$results/$1.new"
    mv "$results/$1.new" "$results/$1.result"
}

# read_result NAME: sets the caller's `result`, `seconds` and `log`.
read_result() {
    local tested
    result='not run' seconds='' log=''
    [ -e "$results/$1.result" ] || return 0
    { read -r result; read -r seconds; read -r log; read -r tested; } <"$results/$1.result"
    if tests_program "$1" && [ "$tested" != "$checksum" ]; then result='not run with this program' seconds='' log=''; fi
}

# Sends the check what Ctrl-C would, so that it cleans up. A second signal kills it. The session also covers the process groups
# that `timeout` creates.
interrupt() {
    local signal=INT
    if "$is_interrupted"; then signal=KILL; fi
    is_interrupted=true
    [ -z "$session" ] || pkill "-$signal" --session "$session" || [ $? -eq 1 ]
}

# execute NAME LOG: returns the exit code of the check.
execute() {
    local command=${commands[$1]} variables=() code=0 program=$given_program
    if tests_program "$1"; then
        if [ -z "$program" ]; then
            program=$(realpath -m "${CARGO_TARGET_DIR:-target}/release/mesita")
            command="cargo build --release --locked --package mesita --bin mesita; $command"
        fi
        # Some scripts read MESITA.
        variables=("MESITA_BIN=$program" "MESITA=$program")
    fi
    echo "+ ${variables[*]} $command" >"$2"
    # Bash starts background commands with these signals ignored.
    setsid env --default-signal=INT,QUIT "${variables[@]}" bash -euo pipefail -c "$command" >>"$2" 2>&1 </dev/null 9>&- &
    session=$!
    wait "$session" || code=$?
    # A signal ends `wait` before the check has cleaned up.
    while "$is_interrupted" && kill -0 "$session" 2>/dev/null; do wait "$session" || code=$?; done
    session=
    return "$code"
}

is_subject_unchanged() { [[ $results != *-changed ]] && is_tree_unchanged && [ "$(program_checksum)" = "$checksum" ]; }

run_check() {
    local name=$1 number=1 begun=$SECONDS code=0 result=passed missing log
    local not_counted='not counted: exit 0, but the tree or the program has changed'
    missing=$(missing_needs "$name")
    if [ -n "$missing" ]; then
        write_result "$name" "skipped: needs $missing" '' ''
        return
    fi
    while log=$results/$name.$number.log && [ -e "$log" ]; do number=$((number + 1)); done
    echo "$name: running, see $log" >&2
    is_subject_unchanged || result=$not_counted
    # This result stays if the runner is killed.
    write_result "$name" unfinished '' "$log"
    "$is_interrupted" || execute "$name" "$log" || code=$?
    is_subject_unchanged || result=$not_counted
    [ "$code" -eq 0 ] || result="FAILED: exit $code"
    if "$is_interrupted"; then result=unfinished; fi
    write_result "$name" "$result" $((SECONDS - begun)) "$log"
    echo "$name: $result" >&2
}

# Prints the chosen checks in Markdown, and returns the exit code of the whole run.
print_table() {
    local name result seconds log passed=0 skipped=0 row='| %-23s | %-14s | %7s | %s |\n'
    # shellcheck disable=SC2059 # All rows share one format.
    print_row() { printf "$row" "$@"; }
    print_row check result time log
    print_row --- --- ---: ---
    for name in "${chosen[@]}"; do
        read_result "$name"
        print_row "$name" "$result" "${seconds:+$seconds s}" "$log"
        case $result in
        passed) passed=$((passed + 1)) ;;
        skipped*) skipped=$((skipped + 1)) ;;
        esac
    done
    printf '\n%s\n' "$passed of ${#chosen[@]} passed, $skipped skipped, on ${results##*/}${given_program:+ with $given_program}"
    [ $((passed + skipped)) -eq "${#chosen[@]}" ] || return 1
    [ "$skipped" -eq 0 ] || return 3
}

# choose WORD: adds the check WORD, and those whose names begin with `WORD-`.
choose() {
    local name is_known=false
    for name in "${names[@]}"; do
        [[ $name = "$1" || $name = "$1"-* ]] || continue
        is_known=true
        [[ " ${chosen[*]} " = *" $name "* ]] || chosen+=("$name")
    done
    "$is_known" || { echo "no check is called $1: use --again, --table, or any of ${names[*]}" >&2; exit 2; }
}

run_checks() {
    local mode=continue word name result seconds log
    for word in "$@"; do
        case $word in
        --again | --table) mode=$word ;;
        *) choose "$word" ;;
        esac
    done
    [ "${#chosen[@]}" -gt 0 ] || chosen=("${names[@]}")
    checksum=$(program_checksum)
    if [ "$mode" != --table ]; then
        mkdir -p "$results"
        trap interrupt INT TERM HUP
        for name in "${chosen[@]}"; do
            exec 9>"$results/$name.lock"
            flock --nonblock 9 || { echo "$name: another command runs it" >&2; continue; }
            read_result "$name"
            if "$is_interrupted"; then break; fi
            if [ "$result" != passed ] || [ "$mode" = --again ]; then run_check "$name"; fi
        done
    fi
    print_table
}
