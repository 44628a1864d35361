# Checked with actionlint, but not yet run on GitHub.
name: Weekly
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The upgrade test creates network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test builds earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      - run: apt-get update && apt-get install -y iproute2 libfaketime
      - run: cargo xtask soak seeds bugs upgrade
  rotation:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # for .ci/languages
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - run: git config --global --add safe.directory '*'
      - run: rustup component add clippy
      - run: apt-get update && apt-get install -y libfaketime nginx haproxy prometheus
      - run: apt-get install -y mariadb-server openjdk-17-jre-headless
      - run: . .ci/tools && cargo xtask soak rotation
        shell: bash
        env:
          KAFKA3_JAVA: /usr/lib/jvm/java-17-openjdk-amd64/bin/java
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check advisories
