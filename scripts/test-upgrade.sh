#!/usr/bin/env bash
# Upgrades real three-node clusters to this checkout under traffic: from 0.1.0 by restarts, and from each later release in place.
# Each release is built from git once, below the target directory. Arguments select releases by version. With PREVIOUS, only the
# upgrade from that binary runs.
# The in-place upgrade needs root; without root it is skipped, and the script exits with 3.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh

declare -A commits=([0.1.0]=745c933 [0.2.0]=f9c4fd3 [0.3.0]=b7adb87 [0.4.0]=02c1380)
mapfile -t versions < <(printf '%s\n' "${!commits[@]}" | sort --version-sort)
releases=()
for version in "${@:-${versions[@]}}"; do
  if [[ -z ${commits[$version]:-} ]]; then
    echo "$version is not a release; choose from: ${versions[*]}" >&2
    exit 2
  fi
  releases+=("${commits[$version]}")
done

build_release() {
  local release=$1
  local source=$target/previous/$release
  [[ ! -x $source/guideway ]] || return 0
  if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
    echo "commit $release is not in this clone: run git fetch --unshallow, or set PREVIOUS to a binary of that release" >&2
    exit 1
  fi
  mkdir -p "$source"
  # The releases share their dependencies' build. Without new times, cargo would take another release's crates for these.
  git archive "$release" | tar --extract --touch --directory "$source"
  # Unoptimised, which takes a third of the time and changes no format.
  (cd "$source" && CARGO_TARGET_DIR=$target/previous/build CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --package guideway-node --bin guideway --locked)
  cp "$target/previous/build/debug/guideway" "$source/guideway"
}

upgrade_from() {
  local previous=$1
  if ! "$previous" upgrade --help >/dev/null 2>&1; then
    "$target/debug/upgrade" "$previous"
  elif [[ $(id -u) -eq 0 ]]; then
    # The lab finds the binary on PATH, so it must be named guideway.
    mkdir -p "$target/previous/bin"
    ln --symbolic --force "$previous" "$target/previous/bin/guideway"
    local new=${GUIDEWAY_BINARY:-$target/debug/guideway}
    GUIDEWAY_BINARY=$target/previous/bin/guideway "$target/debug/upgrade-in-place" "$new"
  else
    echo "skipped the in-place upgrade: it makes network namespaces, so run it as root" >&2
    exit 3
  fi
}

if [[ -n ${PREVIOUS:-} && ! -x $PREVIOUS ]]; then
  echo "PREVIOUS=$PREVIOUS is not an executable file: name the guideway binary of the previous release" >&2
  exit 1
fi
build_tests --bins --example schemas
if [[ -n ${PREVIOUS:-} ]]; then
  upgrade_from "$(realpath "$PREVIOUS")"
else
  for release in "${releases[@]}"; do
    build_release "$release"
    upgrade_from "$target/previous/$release/guideway"
  done
fi
