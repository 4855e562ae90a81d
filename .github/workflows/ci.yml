# Runs what each change must pass.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    # The examples get images from the packages of Debian 12, and the tests need root.
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /var/lib/docker
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: scripts/packaging/prepare-runner.sh
      - run: .ci/run
