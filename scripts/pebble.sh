#!/usr/bin/env bash
# Prints the path of Pebble, Let's Encrypt's ACME test server, after building it into target/tools once. Tests call it in parallel.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/go-flags.sh

pinned=2.10.3
directory=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/pebble-$pinned

mkdir -p "$directory"
exec 9>"$directory.lock"
flock 9
if [[ ! -x $directory/pebble ]]; then
  go=${GO:-$(scripts/go.sh)}
  GOBIN=$directory "$go" install "github.com/letsencrypt/pebble/v2/cmd/pebble@v$pinned" >&2
fi
echo "$directory/pebble"
