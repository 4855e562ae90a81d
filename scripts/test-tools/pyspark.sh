#!/usr/bin/env bash
# Installs Spark below target, unless it is there, and prints its directory. It also supplies the mesos jar against which
# the JVM driver compiles.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=3.5.10
target=$PWD/target/pyspark-$version
if [ ! -e "$target/installed" ]; then
    python3 -m pip install --quiet --disable-pip-version-check --no-compile --no-deps --upgrade \
        --target "$target" "pyspark==$version" >&2
    touch "$target/installed"
fi
echo "$target/pyspark"
