# Checked with actionlint, but not yet run on GitHub.
name: Nightly
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  short-soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # Some checks create namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test builds the last release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # for .ci/languages
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - run: git config --global --add safe.directory '*'
      - run: rustup component add clippy
      - run: apt-get update && apt-get install -y buildah mmdebstrap rpm systemd-container
      - run: . .ci/tools && cargo xtask soak --short
        shell: bash
