#!/usr/bin/env bash
# Packs the crates that would be published, and type-checks each one from the archives alone, with its own features.
# `cargo package` would verify each one by a full build.
set -euo pipefail
cd "$(dirname "$0")/../.."
folder=$PWD/target/crates
# The compiled dependencies in `build` stay.
rm -rf "$folder/package" "$folder/unpacked"
cargo package --workspace --locked --no-verify --target-dir "$folder" --exclude=mesita-{sim,testing,test-attribute,features}

mkdir "$folder/unpacked"
cp Cargo.lock "$folder/unpacked"
cd "$folder/unpacked"
printf '[workspace]\nmembers = ["mesita*"]\nresolver = "3"\n\n[patch.crates-io]\n' >Cargo.toml
names=()
for archive in "$folder"/package/*.crate; do
    # With the fixed times of an archive, Cargo would take a changed file for the one that it has compiled.
    tar --extract --touch --file "$archive"
    directory=$(basename "$archive" .crate)
    names+=("${directory%-*}")
    echo "${directory%-*} = { path = \"$directory\" }" >>Cargo.toml
    for file in LICENSE NOTICE; do
        [ -s "$directory/$file" ] || { echo "$directory lacks $file: add a link to it in the crate's folder" >&2; exit 1; }
    done
done

failed=()
for name in "${names[@]}"; do
    printf '\n== %s (after %s s)\n' "$name" "$SECONDS"
    cargo check --package "$name" --target-dir "$folder/build" || failed+=("$name")
done
[ "${#failed[@]}" -eq 0 ] || { echo "these crates do not compile from their archives: ${failed[*]}" >&2; exit 1; }
printf '\nall %s crates passed\n' "${#names[@]}"
