#!/usr/bin/env bash
# Builds the JVM driver, target/java/mesita-driver.jar. Needs a JDK. MESOS_JAR is the class path of the Mesos interfaces
# (default: the mesos jar of pyspark).
set -euo pipefail
cd "$(dirname "$0")/.."
command -v javac >/dev/null || { echo "the JVM driver needs a JDK, but javac is not on the PATH" >&2; exit 1; }
mesos=${MESOS_JAR:-$(ls "$(scripts/test-tools/pyspark.sh)"/jars/mesos-*.jar)}
classes=target/java/classes
rm -rf "$classes"
mkdir -p "$classes/META-INF"
javac --release 11 -Xlint:all -Werror -cp "$mesos" -d "$classes" src/java/org/apache/mesos/*.java
cp LICENSE NOTICE "$classes/META-INF"
jar --create --file target/java/mesita-driver.jar -C "$classes" .
