# Checked with actionlint, but not yet run on GitHub.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  verify:
    strategy:
      fail-fast: false
      matrix:
        part: [lint, readme, clients, crates]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run expects to be root on Debian. Some tests create namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests use earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2 # for .ci/languages
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
          cache-directories: |
            ~/.m2/repository
            ~/.npm
            ~/.cache/pip
            ~/go/pkg/mod
      - run: .ci/run ${{ matrix.part }}
