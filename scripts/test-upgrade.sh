#!/usr/bin/env bash
# Upgrades a real three-node cluster from the previous release to this checkout under traffic, takes one node back, and
# finalizes. The previous release is built from git once, below the target directory; PREVIOUS names a binary to use instead.
set -euo pipefail
cd "$(dirname "$0")/.."

# Guideway 0.1.0.
release=745c933
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

build_release() {
  local source=$target/previous/$release
  PREVIOUS=$source/guideway
  [[ ! -x $PREVIOUS ]] || return 0
  if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
    echo "commit $release is not in this clone: run git fetch --unshallow, or set PREVIOUS to a binary of that release" >&2
    exit 1
  fi
  mkdir -p "$source"
  git archive "$release" | tar --extract --directory "$source"
  # Unoptimised, which takes a third of the time and changes no format.
  (cd "$source" && CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --package guideway-node --bin guideway --locked)
  mv "$source/target/debug/guideway" "$PREVIOUS"
  rm -rf "$source/target"
}

scripts/prerequisites.sh
[[ -n ${PREVIOUS:-} ]] || build_release
if [[ ! -x $PREVIOUS ]]; then
  echo "PREVIOUS=$PREVIOUS is not an executable file: name the guideway binary of the previous release" >&2
  exit 1
fi
# The same selection as `make test`, so that the two share one build.
cargo build --profile test --workspace --bins --tests --example schemas --locked
exec "$target/debug/upgrade" "$(realpath "$PREVIOUS")"
