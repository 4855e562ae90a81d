#!/usr/bin/env bash
# Builds the JVM driver, and runs tests/java against MESITA_BIN (default: the debug build). An argument is a regular
# expression that chooses tests by name.
set -euo pipefail
cd "$(dirname "$0")/../.."
MESITA_BIN=$(realpath -m "${MESITA_BIN:-${CARGO_TARGET_DIR:-target}/debug/mesita}")
[ -x "$MESITA_BIN" ] || { echo "$MESITA_BIN is missing: run cargo build, or set MESITA_BIN" >&2; exit 1; }
MESOS_JAR=${MESOS_JAR:-$(ls "$(scripts/test-tools/pyspark.sh)"/jars/mesos-*.jar)}
export MESITA_BIN MESOS_JAR
work=$(mktemp -d)

cleanup() {
    # Tasks outlive the nodes of an interrupted run.
    if [ $? -ne 0 ]; then
        [ ! -f "$work/driver.log" ] || cat "$work/driver.log"
        for data in "$work"/node-*/data; do "$MESITA_BIN" reap --data-dir "$data" >/dev/null 2>&1 || true; done
    fi
    rm -rf "$work"
}
trap cleanup EXIT

scripts/build-jar.sh
path=$PWD/target/java/mesita-driver.jar:$MESOS_JAR
javac --release 11 -Xlint:all -Werror -cp "$path" -d "$work/classes" tests/java/org/apache/mesos/*.java
java -XX:TieredStopAtLevel=1 -Djava.io.tmpdir="$work" -cp "$path:$work/classes" org.apache.mesos.TestRunner "$@" \
    2>"$work/driver.log"
