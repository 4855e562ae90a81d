# Builds and checks the packages of a tag such as v0.4.0, and attaches them to its release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /var/lib/docker
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: scripts/packaging/prepare-runner.sh --release
      - name: The tag names the version in Cargo.toml
        run: grep -x "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: scripts/release.sh
      - run: scripts/checks/oldest-glibc.sh
      - run: scripts/labs/arm64.sh
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/release-files
          if-no-files-found: error

  # The release has no package for macOS, so it does not wait for this job.
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      # The scripts need a newer Bash than that of macOS.
      - run: brew install bash
      - run: cargo build --release --locked --package mesita --bin mesita
      - run: scripts/check-portable.sh fallback

  publish:
    needs: linux
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: sha256sum --check ./*.sha256
      - run: gh release create "$GITHUB_REF_NAME" ./* --verify-tag --notes "CHANGELOG.md says what you must know to upgrade."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
