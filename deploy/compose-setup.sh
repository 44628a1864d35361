#!/bin/sh
# Creates the files that compose.yaml needs, beside it: the cluster secret, an administrator's API
# token, and the principals. It keeps those that exist. The nodes run as user 7600, so it uses sudo.
set -eu
cd "$(dirname "$0")"
umask 077

random_hex() { head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n'; }
install_for_nodes() {
  if [ "$(id -u)" = 0 ]; then sudo=; else sudo=sudo; fi
  $sudo install -m 400 -o 7600 /dev/stdin "$1"
}

[ -f secret ] || random_hex | install_for_nodes secret
[ -f token ] || printf 'baton_%s' "$(random_hex)" > token
if [ ! -f principals ]; then
  hash=$(sha256sum < token | cut -d ' ' -f 1)
  # The second line admits the clients of kafka.yaml, whose broker has no authentication.
  printf 'admin admin * sha256:%s\n* admin * kafka\n' "$hash" | install_for_nodes principals
fi
echo "To use the cluster, run: export BATON_TOKEN_FILE=$PWD/token"
