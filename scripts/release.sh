#!/usr/bin/env bash
# Writes the program as one stripped file, in an archive, a Debian package, an RPM and a wheel: release.sh [FOLDER]
#
# FOLDER defaults to target/release-files. The packages also carry the manual, the examples, the licences of all linked code, and the
# JVM driver. Each file has its checksum beside it. Needs dpkg-deb, rpmbuild, binutils, Python and a JDK. For a processor whose
# standard library the installed Rust lacks, micromamba gets another Rust.
#
#   PROCESSORS   those to build for (default: x86_64 aarch64; with MESITA_BIN, only that of this machine)
#   MESITA_BIN   a program for this machine that was built from this tree, in place of a build
set -euo pipefail
built=${MESITA_BIN:+$(realpath -e "$MESITA_BIN")}
files=${1:+$(realpath -m "$1")}
cd "$(dirname "$0")/.."
umask 022
# shellcheck source=scripts/lib/program.sh
. scripts/lib/program.sh

CARGO_DEB_VERSION=3.8.0
MATURIN_VERSION=1.17.0
WHEEL_VERSION=0.45.1

fail() {
    echo "$*" >&2
    exit 1
}

version="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)"
python_tools="$target/release-tools/maturin-$MATURIN_VERSION-wheel-$WHEEL_VERSION"
own_processor=$(uname -m)
if [ -n "$built" ]; then : "${PROCESSORS:=$own_processor}"; else : "${PROCESSORS:=x86_64 aarch64}"; fi
files=${files:-$target/release-files}
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
generated="$work/generated"

# The compilers run for a long time, so look for all tools first.
check_requirements() {
    local tool processor
    for tool in dpkg-deb rpmbuild rpm readelf strip python3 javac; do
        command -v "$tool" >/dev/null || fail "$tool is missing; Debian has the tools in dpkg, rpm, binutils, python3-venv and default-jdk-headless"
    done
    for processor in $PROCESSORS; do
        [[ $processor =~ ^(x86_64|aarch64)$ ]] || fail "PROCESSORS has $processor, not x86_64 or aarch64"
        has_standard_library "$processor" || command -v micromamba >/dev/null ||
            fail "Rust lacks the standard library for $processor: run \`rustup target add $processor-unknown-linux-gnu\`, or install micromamba"
    done
    [[ " $PROCESSORS " = *" $own_processor "* ]] || fail "PROCESSORS needs $own_processor, whose program writes the manual pages"
}

install_missing_tools() {
    local cargo_deb="$target/release-tools/cargo-deb-$CARGO_DEB_VERSION"
    PATH="$PATH:$cargo_deb/bin"
    if ! command -v cargo-deb >/dev/null; then
        cargo install --debug --locked --root "$cargo_deb" "cargo-deb@$CARGO_DEB_VERSION"
    fi
    install_python_tools "$python_tools" maturin "maturin==$MATURIN_VERSION" "wheel==$WHEEL_VERSION"
}

# build_program PROCESSOR
build_program() {
    local copy="$work/$1/release/mesita"
    if [ -n "$built" ] && [ "$1" = "$own_processor" ]; then
        install -D -m 755 "$built" "$copy"
        if [[ "$(readelf --sections --wide "$copy")" = *' .symtab '* ]]; then strip "$copy"; fi
    else
        compile "$1"
        install -D -m 755 "$(compiled_program "$1")" "$copy"
        [ "$(needed_glibc "$copy")" = "$GLIBC" ] || fail "the program for $1 needs glibc $(needed_glibc "$copy"), not $GLIBC"
    fi
    check_libraries "$copy"
}

# The newest glibc whose symbols a program uses.
needed_glibc() {
    readelf --version-info "$1" | grep -oP 'GLIBC_\K2\.\d+' | sort -V | tail -n 1 || fail "$1 uses no glibc"
}

# A wheel may rely only on these libraries (PEP 599), and the other packages name no others.
check_libraries() {
    local library
    for library in $(readelf --dynamic "$1" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
        [[ $library =~ ^(lib(c|m|dl|rt|util|pthread|gcc_s)\.so|ld-linux) ]] || fail "a package cannot rely on $library"
    done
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
    local program="$work/$own_processor/release/mesita" said
    # The program must run without an environment.
    said="$(cd "$work" && env -i "$program" version | sed -n 1p)"
    [ "$said" = "mesita $version" ] || fail "the program says \"$said\", not \"mesita $version\""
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
    local content="$stage/archive/$name"
    mkdir -p "$content"
    cp -R "$program" "$generated"/{completions,man,mesita-driver.jar} "$generated"/doc/* scripts/mesita.service "$content"
    tar --sort=name --owner=0 --group=0 --numeric-owner -C "$stage/archive" -cf - "$name" | gzip -n >"$stage/$name.tar.gz"
}

# cargo-deb lays out the files and writes the maintainer scripts. It could name neither another processor nor an older glibc.
build_deb() {
    local architecture
    case $processor in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    esac
    # `stage` is its target directory. [package.metadata.deb] in Cargo.toml names the paths in it.
    cp -R "$generated" "$stage/release/packaging"
    CARGO_TARGET_DIR=$stage cargo-deb --package mesita --no-build --no-strip --locked --fast --compress-type gz --compress-system \
        --output "$stage/draft/" >/dev/null
    dpkg-deb --raw-extract "$stage"/draft/*.deb "$stage/deb"
    sed -i -e "s/^Architecture: .*/Architecture: $architecture/" -e "s/^Depends: .*/Depends: libc6 (>= $glibc)/" "$stage/deb/DEBIAN/control"
    # Debian 11 cannot unpack zstd, the default of Ubuntu.
    dpkg-deb --root-owner-group -Zxz -z3 --build "$stage/deb" "$stage" >/dev/null
    dpkg-deb --extract "$stage"/*.deb "$stage/from-deb"
    check_content "Debian package" "$stage"/from-deb/usr/{bin/mesita,share/doc/mesita,share/java}
}

# The RPM has the files of the Debian package.
build_rpm() {
    local log="$stage/rpmbuild.log"
    rpmbuild -bb --target "$processor-linux" --define "_topdir $stage/rpm" --define "_rpmdir $stage" --define "version $version" \
        --define "glibc $glibc" --define "content $stage/from-deb" scripts/packaging/mesita.spec >"$log" 2>&1 || fail "$(tail "$log")"
    mkdir "$stage/from-rpm"
    rpm2archive - <"$stage/mesita-$version-1.$processor.rpm" | tar -xz -C "$stage/from-rpm"
    check_content RPM "$stage"/from-rpm/usr/{bin/mesita,share/doc/mesita,share/java}
}

# `maturin build` cannot take a ready program, so maturin writes only the metadata.
build_wheel() {
    # The manylinux tag of PEP 600.
    local content="$stage/wheel" tag="manylinux_${glibc/./_}_$processor"
    local data="$content/mesita-$version.data" info="$content/mesita-$version.dist-info"
    "$python_tools/bin/maturin" pep517 write-dist-info --locked --metadata-directory "$content"
    sed -i "s/^Tag: .*/Tag: py3-none-$tag/" "$info/WHEEL"
    (cd src/python && git ls-files -z mesita | xargs -0 cp --parents --target-directory "$content")
    install -D "$program" "$data/scripts/mesita"
    mkdir -p "$data"/data/share/{doc,java}
    cp "$generated/mesita-driver.jar" "$data/data/share/java"
    cp -R "$generated/doc" "$data/data/share/doc/mesita"
    "$python_tools/bin/wheel" pack --dest-dir "$stage" "$content"

    "$python_tools/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore --no-index --platform "$tag" --only-binary :all: \
        --target "$stage/from-wheel" "$stage"/*.whl
    check_content wheel "$stage"/from-wheel/{bin/mesita,share/doc/mesita,share/java}
    [ -f "$stage/from-wheel/mesita/pytest_plugin.py" ] || fail "the wheel lacks the pytest plugin"
}

# build_packages PROCESSOR; the functions that it calls read its variables.
build_packages() {
    local processor=$1 stage="$work/$1" name="mesita-$version-$1-unknown-linux-gnu" glibc path file
    local program="$stage/release/mesita"
    glibc=$(needed_glibc "$program")
    cp "$program" "$stage/$name"
    build_archive
    build_deb
    build_rpm
    build_wheel
    mkdir -p "$files"
    for path in "$stage/$name" "$stage"/*.{tar.gz,deb,rpm,whl}; do
        file="$(basename "$path")"
        mv "$path" "$files/$file"
        (cd "$files" && sha256sum "$file" >"$file.sha256")
        echo "$files/$file: $(wc -c <"$files/$file") bytes"
    done
}

check_requirements
install_missing_tools
collect_documents
for processor in $PROCESSORS; do build_program "$processor"; done
generate_files
for processor in $PROCESSORS; do build_packages "$processor"; done
