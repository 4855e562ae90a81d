#!/usr/bin/env bash
# Writes the program as one stripped file, in an archive, in a Debian package and in a wheel: release.sh [FOLDER]
#
# FOLDER defaults to target/release-files. MESITA_BIN names a program that was built from this tree; without it, the script
# builds the release. The packages also carry the manual, the examples, the licences of all linked code, and the JVM driver,
# which needs a JDK to build. Each file has its checksum beside it.
set -euo pipefail
built=${MESITA_BIN:+$(realpath -e "$MESITA_BIN")}
files=${1:+$(realpath -m "$1")}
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
name="mesita-$version-$(rustc --print host-tuple)"
python_tools="$target/release-tools/maturin-$MATURIN_VERSION-wheel-$WHEEL_VERSION"
files=${files:-$target/release-files}
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
# cargo-deb gets `work` as its target directory. [package.metadata.deb] in Cargo.toml names these two paths.
program="$work/release/mesita"
generated="$work/release/packaging"

install_missing_tools() {
    local cargo_deb="$target/release-tools/cargo-deb-$CARGO_DEB_VERSION"
    PATH="$PATH:$cargo_deb/bin"
    if ! command -v cargo-deb >/dev/null; then
        cargo install --debug --locked --root "$cargo_deb" "cargo-deb@$CARGO_DEB_VERSION"
    fi
    if [ ! -x "$python_tools/bin/maturin" ]; then
        python3 -m venv "$python_tools"
        "$python_tools/bin/python3" -m pip install --quiet --disable-pip-version-check \
            "maturin==$MATURIN_VERSION" "wheel==$WHEEL_VERSION"
    fi
}

build_program() {
    if [ -z "$built" ]; then
        # Without --package, Cargo unites the features of all default members.
        cargo build --release --locked --package mesita --bin mesita
        built="$target/release/mesita"
    fi
    install -D -m 755 "$built" "$program"
    if [[ "$(readelf --sections --wide "$program")" = *' .symtab '* ]]; then strip "$program"; fi
    cp "$program" "$work/$name"

    # The program must run without an environment.
    local said
    said="$(cd "$work" && env -i "./$name" version | sed -n 1p)"
    [ "$said" = "mesita $version" ] || fail "the program says \"$said\", not \"mesita $version\""
}

collect_documents() {
    mkdir -p "$generated/doc"
    # Only files that Git knows, because running an example leaves others. The manual shows the pictures.
    git ls-files -z docs examples ':(glob)testdata/*.png' README.md CHANGELOG.md LICENSE NOTICE |
        xargs -0 cp --parents --target-directory "$generated/doc"
    scripts/packaging/licenses.py mesita >"$generated/doc/LICENSES-crates.txt"
    cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$generated/doc/LICENSES-rust.html"
    chmod -R u=rwX,go=rX "$generated/doc"
}

generate_files() {
    mkdir -p "$generated/completions" "$generated/man"
    "$program" completion bash >"$generated/completions/mesita.bash"
    "$program" completion fish >"$generated/completions/mesita.fish"
    "$program" completion zsh >"$generated/completions/_mesita"
    "$program" man "$generated/man"
    gzip -9n "$generated"/man/*.1
    scripts/build-jar.sh
    cp target/java/mesita-driver.jar "$generated"
}

# check_content PACKAGE PROGRAM DOCUMENTS JAR_FOLDER: compares the unpacked files of a package with the originals.
check_content() {
    local path
    cmp "$program" "$2" || fail "the $1 lacks the program"
    [ -x "$2" ] || fail "the program is not executable in the $1"
    cmp "$generated/mesita-driver.jar" "$4/mesita-driver.jar" || fail "the $1 lacks the JVM driver"
    while IFS= read -r -d '' path; do
        cmp "$generated/doc/$path" "$3/$path" || fail "the $1 lacks $path"
        [ ! -x "$generated/doc/$path" ] || [ -x "$3/$path" ] || fail "$path is not executable in the $1"
    done < <(find "$generated/doc" -type f -printf '%P\0')
}

build_archive() {
    local content="$work/archive/$name"
    mkdir -p "$content"
    cp -R "$program" "$generated"/{completions,man,mesita-driver.jar} "$generated"/doc/* scripts/mesita.service "$content"
    tar --sort=name --owner=0 --group=0 --numeric-owner -C "$work/archive" -cf - "$name" | gzip -n >"$work/$name.tar.gz"
}

build_deb() {
    # The system's xz is several times faster than the one in a debug build of cargo-deb. cargo-deb warns that it finds no
    # libraries for the scripts of the examples, which is harmless.
    CARGO_TARGET_DIR=$work cargo-deb --package mesita --no-build --no-strip --locked --compress-system --output "$work/"
    dpkg-deb --extract "$work"/*.deb "$work/deb"
    check_content "Debian package" "$work"/deb/usr/{bin/mesita,share/doc/mesita,share/java}
}

# Prints the manylinux tag (PEP 600) of the newest glibc whose symbols the program uses.
platform_tag() {
    local library glibc
    for library in $(readelf --dynamic "$program" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
        [[ $library =~ ^(lib(c|m|dl|rt|pthread|gcc_s)\.so|ld-linux) ]] || fail "a wheel cannot rely on $library"
    done
    glibc=$(readelf --version-info "$program" | grep -oP 'GLIBC_2\.\K\d+' | sort -n | tail -n 1) || fail "the program uses no glibc"
    echo "manylinux_2_${glibc}_$(uname -m)"
}

# `maturin build` cannot take a ready program, so maturin writes only the metadata.
build_wheel() {
    local content="$work/wheel" tag
    local data="$content/mesita-$version.data" info="$content/mesita-$version.dist-info"
    tag=$(platform_tag)
    "$python_tools/bin/maturin" pep517 write-dist-info --locked --metadata-directory "$content"
    sed -i "s/^Tag: .*/Tag: py3-none-$tag/" "$info/WHEEL"
    (cd src/python && git ls-files -z mesita | xargs -0 cp --parents --target-directory "$content")
    install -D "$program" "$data/scripts/mesita"
    mkdir -p "$data"/data/share/{doc,java}
    cp "$generated/mesita-driver.jar" "$data/data/share/java"
    cp -R "$generated/doc" "$data/data/share/doc/mesita"
    "$python_tools/bin/wheel" pack --dest-dir "$work" "$content"

    python3 -m venv --without-pip "$work/venv"
    "$python_tools/bin/pip" --python "$work/venv" install --quiet --disable-pip-version-check --no-index "$work"/*.whl
    check_content wheel "$work"/venv/{bin/mesita,share/doc/mesita,share/java}
    "$work/venv/bin/python3" -I -c 'from importlib.util import find_spec; assert find_spec("mesita.pytest_plugin")'
}

install_missing_tools
collect_documents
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
