# shellcheck shell=bash
# Builds the program of the packages, for a script that sources this file at the top of the repository.
# Needs Python. For a processor whose standard library the installed Rust lacks, micromamba gets another Rust.

ZIGBUILD_VERSION=0.24.1
ZIG_VERSION=0.17.1
# The oldest glibc that Rust's standard library supports. zig links against it, whatever this machine has.
GLIBC=2.17

target="$(cargo metadata --format-version 1 --no-deps --locked | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p')"

has_standard_library() { [ -d "$(rustc --print target-libdir --target "$1-unknown-linux-gnu")" ]; }

# install_python_tools FOLDER PROGRAM PACKAGE…: installs the packages, unless the folder has that program.
install_python_tools() {
    [ ! -x "$1/bin/$2" ] || return 0
    python3 -m venv "$1"
    "$1/bin/python3" -m pip install --quiet --disable-pip-version-check "${@:3}"
}

# compiled_program PROCESSOR: the file that `compile` writes.
compiled_program() { echo "$target/$1-unknown-linux-gnu/dist/mesita"; }

# compile PROCESSOR
compile() {
    local triple="$1-unknown-linux-gnu" path=$PATH
    local toolchain="$target/toolchains/$triple" zig="$target/release-tools/zigbuild-$ZIGBUILD_VERSION-zig-$ZIG_VERSION"
    install_python_tools "$zig" cargo-zigbuild "cargo-zigbuild==$ZIGBUILD_VERSION" "ziglang==$ZIG_VERSION"
    if ! has_standard_library "$1"; then
        # A standard library fits only the compiler of its own version.
        [ -x "$toolchain/bin/cargo" ] ||
            micromamba create --yes --quiet --prefix "$toolchain" --override-channels --channel conda-forge "rust-std-$triple>=1.89" rust
        path="$toolchain/bin:$path"
    fi
    # Without --package, Cargo unites the features of all default members.
    # Link-time optimisation is only for the program: in the profile, each benchmark would take minutes to link.
    PATH="$zig/bin:$path" RUSTFLAGS="${RUSTFLAGS:-} -C embed-bitcode=yes" \
        cargo-zigbuild rustc --profile dist --locked --package mesita --bin mesita --target "$triple.$GLIBC" -- -C lto=fat
}

# Sets MESITA_BIN to the program of the packages for this machine, unless it names another one.
choose_measured_program() {
    if [ -z "${MESITA_BIN:-}" ]; then
        compile "$(uname -m)"
        MESITA_BIN=$(compiled_program "$(uname -m)")
    fi
    MESITA_BIN=$(realpath -e "$MESITA_BIN")
    export MESITA_BIN
}
