# Checked with actionlint, but not yet run on GitHub.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: sudo apt-get update && sudo apt-get install -y buildah gcc-aarch64-linux-gnu qemu-user-static
      - run: rustup default 1.100 && rustup target add aarch64-unknown-linux-gnu
      - uses: mamba-org/setup-micromamba@v2 # for .ci/languages
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - run: . .ci/languages && cargo xtask release
        shell: bash
      - name: Draft the release, with the packages and the image archives
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag \
            --notes "CHANGELOG.md lists the changes." target/packages/*
      - name: Push the image to GitHub's container registry
        if: vars.IMAGE != ''
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE: ${{ vars.IMAGE }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "${IMAGE%%/*}" <<<"$GH_TOKEN"
          buildah manifest create baton
          for archive in target/packages/*-image-*.tar; do
            buildah manifest add baton "docker-archive:$archive"
          done
          buildah manifest push --all baton "docker://$IMAGE:${GITHUB_REF_NAME#v}"
