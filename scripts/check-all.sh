#!/usr/bin/env bash
# Runs the checks of a release, and prints a table of their results: check-all.sh [--again | --table] [NAME…]
#
# It runs each check that has not yet passed on this commit, and goes on after a failure. A name chooses a check, or a group
# such as `seeds`. --again also runs checks that have passed, and --table runs none.
# Exit codes: 0 if all have passed, 3 if the others were skipped, 2 for an unknown name, else 1.
#
#   MESITA_BIN      the program for the checks that need `mesita` (default: they build the release)
#   MESITA_CASES    a directory of further cases; its `run.sh FOLDER` checks each of its folders, except `lib`
#   MESITA_ENGINES  further Docker engines, as addresses with spaces between them
#   MESITA_DOCKERD_PATH  the directory with `dockerd` 25 or newer and its `containerd`
# shellcheck disable=SC2016 # The shell of each check expands its variables.
set -euo pipefail
# Relative paths start at the caller's directory.
MESITA_BIN=${MESITA_BIN:+$(realpath -e "$MESITA_BIN")}
MESITA_CASES=${MESITA_CASES:+$(realpath -e "$MESITA_CASES")}
cd "$(dirname "$0")/.."
# shellcheck source=scripts/lib/check-runner.sh
. scripts/lib/check-runner.sh

SEED_BATCHES=10
SEEDS_PER_BATCH=200

export RUSTFLAGS=${RUSTFLAGS--D warnings} RUSTDOCFLAGS="-D warnings"
# The check `ci` installs programs there.
export PATH="$PATH:/usr/sbin:$PWD/target/programs"
# With these, a script would check only a part, or another program.
unset STAGES ROUNDS ROWS COMPOSE NODES WITHOUT_COMMANDS MESITA_PREVIOUS MESITA_BUG MESITA_WITHOUT_E2E

# The source.
check ci 'root docker' .ci/run
# CI does not run these tests, so a missing program must fail them.
required=$(printf 'MESITA_REQUIRE_%s=1 ' ROOT DOCKER PYTEST REGISTRY RESTIC SEAWEEDFS)
check slow-tests 'root docker' 'PYTHONPATH=$PWD/target/pytest '"$required scripts/test.sh --all"
check readme 'root docker curl' scripts/checks/check-readme.sh
check bench-lints '' "cargo clippy --locked --keep-going --bench '*'"
check rustdoc '' 'cargo doc --no-deps --locked'
check outside-crate 'root docker' 'scripts/run_table.py --make-images; scripts/checks/outside-crate.sh'
check feature-none '' 'cargo test --locked --manifest-path examples/batch/Cargo.toml --target-dir target'
for feature in compose dns docker tls; do
    check "feature-$feature" '' "cargo check --locked -p mesita --no-default-features --features $feature"
done
check portable-targets micromamba 'scripts/check-portable.sh targets'
check portable-fallback lsof 'scripts/check-portable.sh fallback'
check semver cargo-semver-checks scripts/checks/check-semver.sh
check crates '' scripts/checks/check-crates.sh

# The tests, at greater length and in other settings.
e2e='MESITA_REQUIRE_ROOT=1 MESITA_REQUIRE_DOCKER=1 cargo test --locked --test e2e --'
check leaks '' 'MESITA_CLUSTERS=500 cargo test --locked --test leaks'
check kills 'root docker' "MESITA_KILLS=50 MESITA_CHAOS_KILLS=20 $e2e --nocapture kills::"
check mixed 'root docker' 'previous=$(scripts/test-tools/previous.sh); MESITA_PREVIOUS=$previous MESITA_REQUIRE_PREVIOUS=1 '"$e2e mixed::"
check engines 'root variable=MESITA_ENGINES' 'for engine in $MESITA_ENGINES; do DOCKER_HOST=$engine '"$e2e ownership:: addresses:: kept_containers:: compose_commands:: project_commands::; done"
check one-server-containerd 'root variable=MESITA_DOCKERD_PATH' 'PATH=$MESITA_DOCKERD_PATH:$PATH MESITA_CONTAINERD_STORE=1 '"$e2e one_server::"
check chaos 'root ip nft' scripts/checks/chaos.sh

# The program on one machine.
packaging='cargo python3 javac dpkg-deb rpmbuild readelf strip micromamba'
# Later checks use the packages of the first one.
# The folder gets its name only when it is complete.
make_packages="rm -rf $results/packages{,.new} && scripts/release.sh $results/packages.new && mv $results/packages{.new,}"
packages="[ -e $results/packages ] || { $make_packages; }"
check packages "$packaging" "$make_packages"
check oldest-glibc "$packaging root ip curl jq" "$packages; scripts/checks/oldest-glibc.sh $results/packages"
check spark 'mesita javac jq' scripts/labs/spark.sh
check explore 'mesita curl image=busybox' 'scripts/labs/explore.sh 1'
check link-faults 'mesita root nft image=busybox' 'PYTHONPATH=src/python python3 scripts/checks/compare_faults.py'
for mode in app compose; do
    check "database-$mode" 'mesita psql curl image=postgres:15' "scripts/labs/database.sh 50 $mode"
done
check two-writers 'mesita docker-compose image=postgres:15' scripts/labs/two_writers.py
check kubernetes 'mesita root ip openssl etcd kube-apiserver kube-controller-manager kubectl' \
    "rm -rf $results/odd; scripts/checks/odd_projects.py $results/odd; scripts/checks/check_kubernetes.py $results/odd/*"

# The program on hosts of its own.
hosts='mesita root ip dockerd curl jq'
shop="$hosts psql openssl image=postgres:15 image=python:3.11"
check recipes "$hosts image=postgres:15 image=mariadb:10.11 image=redis:7 image=sqlite:local" scripts/labs/recipes.sh
check production "$shop" scripts/labs/production.sh
check disaster-three-machines "$shop weed age zstd" scripts/disaster.sh
for variant in one-machine new-password bind-mount; do
    check "disaster-$variant" "$shop weed age zstd" "scripts/disaster.sh --$variant"
done
for variant in restic both-formats; do
    check "disaster-$variant" "$shop weed age zstd restic" "scripts/disaster.sh --$variant"
done
check returning-hosts "$hosts image=busybox" scripts/labs/returning-hosts.sh
check migration-kills "$shop" 'STAGES=kills scripts/labs/migration.sh'
check migration-loss "$shop weed" 'STAGES=loss scripts/labs/migration.sh'
check failover-faults "$hosts image=patroni:3" 'STAGES=faults scripts/labs/failover.sh'
check failover-operations "$hosts image=patroni:3" 'STAGES="image drains upgrade backup replace" scripts/labs/failover.sh'
check upgrade-one-node "$shop docker-registry image=busybox" 'NODES=1 scripts/labs/upgrade.sh'
for previous in "$(cut -c1-8 scripts/PREVIOUS)" cb493cc1 50f317f; do
    check "upgrade-$previous" "$shop docker-registry image=busybox" "scripts/labs/upgrade.sh $previous"
    check "upgrade-laptop-$previous" "$hosts image=busybox" "scripts/labs/upgrade-laptop.sh $previous"
done
# Each column of the table is a check, and a cell that could not run fails it. The columns of nodes also follow the tutorials for servers.
table="$hosts wget openssl pebble weed ssh sshd"
for image in busybox python:3.11 redis:7 postgres:15 patroni:3 mariadb:10.11 mongo:7 sqlite:local; do table+=" image=$image"; done
for store in classic containerd; do
    [ "$store" = classic ] || table+=' variable=MESITA_DOCKERD_PATH'
    for setting in test up dev one-node three-nodes; do
        check "table-$store-$setting" "$table" \
            "PYTHONPATH=target/pytest scripts/run_table.py --store $store --setting $setting --results $results/table.json"
    done
done
check server "$packaging root ip debootstrap qemu-system-x86_64 qemu-img ssh psql curl jq image=postgres:15 image=busybox" \
    "$packages; scripts/labs/server.sh $results/packages"
check arm64 "$packaging root ip dockerd debootstrap qemu-system-aarch64 qemu-aarch64-static qemu-img ssh curl jq" \
    "$packages; scripts/labs/arm64.sh $results/packages"

if [ -z "$MESITA_CASES" ]; then
    check cases variable=MESITA_CASES false
else
    for folder in "$MESITA_CASES"/*/; do
        name=$(basename "$folder")
        [ "$name" = lib ] || check "cases-$name" 'mesita root docker' \
            'PYTHONPATH=$PWD/src/python MESITA_UNIT=$PWD/scripts/mesita.service "$MESITA_CASES/run.sh" "$MESITA_CASES"/'"${name@Q}"
    done
fi

# The commit determines the seeds, so each commit gets fresh ones, and a failed batch fails again. A seed that fails belongs
# into testdata/sim/seeds.txt. Without a chosen bug, the build with planted bugs behaves as any other, so all runs share it.
for batch in $(seq "$SEED_BATCHES"); do
    first=$(((0x${commit:0:8} * SEED_BATCHES + batch) * SEEDS_PER_BATCH))
    # The seeds of seeds.txt simulate hours, so only the first batch repeats them.
    if [ "$batch" -eq 1 ]; then filter=; else filter='--skip what_failed_once'; fi
    check "seeds-$batch" '' "MESITA_PLANTED=1 MESITA_SEED=$first scripts/sim.sh $SEEDS_PER_BATCH 60 $filter"
done
check planted-bugs '' 'scripts/sim.sh planted'

run_checks "$@"
