#!/usr/bin/env bash
# Upgrades real three-node clusters from the last release to this checkout under traffic: by restarts, and in place. The release is
# built from git once, below the target directory, unless PREVIOUS names its binary.
# The in-place upgrade needs root; without root it is skipped, and the script exits with 3.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh

release=8699196e
source=$target/previous/$release

build_release() {
  [[ ! -x $source/guideway ]] || return 0
  if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
    echo "commit $release is not in this clone: run git fetch --unshallow, or set PREVIOUS to a binary of that release" >&2
    exit 1
  fi
  mkdir -p "$source"
  git archive "$release" | tar --extract --touch --directory "$source"
  # Unoptimised, which takes a third of the time and changes no format.
  (cd "$source" && CARGO_TARGET_DIR=$source/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --package guideway-node --bin guideway --locked)
  cp "$source/target/debug/guideway" "$source/guideway"
}

if [[ -n ${PREVIOUS:-} && ! -x $PREVIOUS ]]; then
  echo "PREVIOUS=$PREVIOUS is not an executable file: name the guideway binary of the previous release" >&2
  exit 1
fi
build_tests --bins --example schemas
[[ -n ${PREVIOUS:-} ]] || build_release
previous=$(realpath "${PREVIOUS:-$source/guideway}")

"$target/debug/upgrade" "$previous"

if [[ $EUID -ne 0 ]]; then
  echo "skipped the in-place upgrade: it makes network namespaces, so run it as root" >&2
  exit 3
fi
# The lab finds the binary on PATH, so it must be named guideway.
mkdir -p "$target/previous/bin"
ln --symbolic --force "$previous" "$target/previous/bin/guideway"
new=${GUIDEWAY_BINARY:-$target/debug/guideway}
GUIDEWAY_BINARY=$target/previous/bin/guideway "$target/debug/upgrade-in-place" "$new"
