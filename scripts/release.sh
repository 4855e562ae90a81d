#!/usr/bin/env bash
# Compiles the program once, and writes it to target/release-files: as one stripped file, in an archive, in a Debian
# package and in a wheel. The packages also carry the JVM driver, which needs a JDK to build. Each file has its checksum
# beside it.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

CARGO_DEB_VERSION=3.8.0
MATURIN_VERSION=1.17.0
WHEEL_VERSION=0.45.1

fail() {
    echo "$*" >&2
    exit 1
}

target="$(cargo metadata --format-version 1 --no-deps --locked | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p')"
version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)"
name="mesita-$version-$(rustc -vV | sed -n 's/^host: //p')"
program="$target/release/mesita"
# [package.metadata.deb] in Cargo.toml takes files from this directory.
generated="$target/release/packaging"
wheel_tool="$target/release-tools/wheel-$WHEEL_VERSION"
files="$target/release-files"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT

install_missing_tools() {
    local cargo_deb="$target/release-tools/cargo-deb-$CARGO_DEB_VERSION"
    local maturin="$target/release-tools/maturin-$MATURIN_VERSION"
    PATH="$PATH:$cargo_deb/bin:$maturin/bin"
    if ! command -v cargo-deb >/dev/null; then
        cargo install --debug --locked --root "$cargo_deb" "cargo-deb@$CARGO_DEB_VERSION"
    fi
    if ! command -v maturin >/dev/null; then
        python3 -m venv "$maturin"
        "$maturin/bin/python3" -m pip install --quiet --disable-pip-version-check "maturin==$MATURIN_VERSION"
    fi
    if [ ! -x "$wheel_tool/bin/wheel" ]; then
        python3 -m venv "$wheel_tool"
        "$wheel_tool/bin/python3" -m pip install --quiet --disable-pip-version-check "wheel==$WHEEL_VERSION"
    fi
}

build_program() {
    # Without --package, Cargo unites the features of all default members, and maturin would compile again.
    cargo build --release --locked --package mesita --bin mesita
    install -m 755 "$program" "$work/$name"

    # The program must run alone in a directory and without an environment.
    local said
    said="$(cd "$work" && env -i "./$name" version | sed -n 1p)"
    [ "$said" = "mesita $version" ] || fail "the program says \"$said\", not \"mesita $version\""
    local sections
    sections="$(readelf --sections --wide "$program")"
    [[ "$sections" != *' .symtab '* ]] || fail "$program is not stripped"
}

generate_files() {
    rm -rf "$generated"
    mkdir -p "$generated/completions" "$generated/man"
    "$program" completion bash >"$generated/completions/mesita.bash"
    "$program" completion fish >"$generated/completions/mesita.fish"
    "$program" completion zsh >"$generated/completions/_mesita"
    "$program" man "$generated/man"
    gzip -9n "$generated"/man/*.1
    scripts/build-jar.sh
    cp target/java/mesita-driver.jar "$generated"
}

build_archive() {
    local content="$work/archive/$name"
    mkdir -p "$content"
    cp -R "$program" "$generated/completions" "$generated/man" "$generated/mesita-driver.jar" scripts/mesita.service \
        docs README.md CHANGELOG.md LICENSE NOTICE "$content"
    tar --sort=name --owner=0 --group=0 --numeric-owner -C "$work/archive" -cf - "$name" | gzip -9n >"$work/$name.tar.gz"
}

build_deb() {
    cargo-deb --package mesita --no-build --no-strip --locked --output "$work/"
    [[ "$(dpkg-deb --contents "$work"/*.deb)" = *mesita-driver.jar* ]] || fail "the Debian package lacks the JVM driver"
}

# pyproject.toml does not name the jar, so that `pip install .` needs no JDK.
add_jar_to_wheel() {
    "$wheel_tool/bin/wheel" unpack --dest "$work/unpacked" "$work"/*.whl
    local data=("$work"/unpacked/*/*.data)
    install -D -m 644 "$generated/mesita-driver.jar" "${data[0]}/data/share/java/mesita-driver.jar"
    rm "$work"/*.whl
    "$wheel_tool/bin/wheel" pack --dest-dir "$work" "$work"/unpacked/*
}

# maturin always calls Cargo, which finds the program up to date as long as pyproject.toml adds no flags or features.
build_wheel() {
    maturin build --release --locked --out "$work"
    add_jar_to_wheel
    python3 -m zipfile --extract "$work"/*.whl "$work/wheel"
    cmp "$work/$name" "$work"/wheel/*.data/scripts/mesita || fail "the wheel holds another build of the program"
    [ -f "$work/wheel/mesita/pytest_plugin.py" ] || fail "the wheel lacks the pytest plugin"
}

install_missing_tools
build_program
generate_files
build_archive
build_deb
build_wheel

mkdir -p "$files"
for path in "$work/$name" "$work"/*.{tar.gz,deb,whl}; do
    file="$(basename "$path")"
    mv "$path" "$files/$file"
    (cd "$files" && sha256sum "$file" >"$file.sha256")
    echo "$files/$file: $(wc -c <"$files/$file") bytes"
done
