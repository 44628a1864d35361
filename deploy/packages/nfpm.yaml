# The Debian and Fedora packages, built by `cargo xtask release` from the files in STAGE.
name: baton
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: net
priority: optional
maintainer: The Baton maintainers
description: |
  Group coordinator that runs as a replicated cluster
  Baton divides partitions among the workers of a group.
license: Apache-2.0
# For useradd.
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [shadow-utils]}
contents:
  - {src: "${STAGE}/baton", dst: /usr/bin/baton, expand: true, file_info: {mode: 0755}}
  - {src: "${STAGE}/baton.service", dst: /usr/lib/systemd/system/baton.service, expand: true}
  - {dst: /etc/baton, type: dir, file_info: {mode: 0750}}
  - {src: "${STAGE}/baton.env", dst: /etc/baton/baton.env, expand: true, type: config|noreplace, file_info: {mode: 0640}}
  - {src: "${STAGE}/completion/baton.bash", dst: /usr/share/bash-completion/completions/baton, expand: true}
  - {src: "${STAGE}/completion/_baton", dst: /usr/share/zsh/site-functions/_baton, expand: true, packager: rpm}
  - {src: "${STAGE}/completion/_baton", dst: /usr/share/zsh/vendor-completions/_baton, expand: true, packager: deb}
  - {src: "${STAGE}/completion/baton.fish", dst: /usr/share/fish/vendor_completions.d/baton.fish, expand: true}
  - {src: "${STAGE}/man/*.1", dst: /usr/share/man/man1/, expand: true}
  - {src: "${STAGE}/LICENSE", dst: /usr/share/doc/baton/copyright, expand: true}
  - {src: "${STAGE}/NOTICE", dst: /usr/share/doc/baton/NOTICE, expand: true}
  - {src: "${STAGE}/THIRD-PARTY-LICENSES.txt", dst: /usr/share/doc/baton/THIRD-PARTY-LICENSES.txt, expand: true}
  - {src: "${STAGE}/components.cdx.json", dst: /usr/share/doc/baton/components.cdx.json, expand: true}
scripts:
  postinstall: deploy/packages/postinstall.sh
  preremove: deploy/packages/preremove.sh
