#!/usr/bin/env bash
# Prints the path of mdbook. Without one on PATH, installs it in target/tools: from conda-forge if possible, else from source.
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.5.2
prefix=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/mdbook-$version

install_prebuilt() {
  local installer
  installer=$(command -v micromamba || command -v mamba || command -v conda) &&
    "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "mdbook=$version"
}

command -v mdbook && exit
if [[ ! -x $prefix/bin/mdbook ]] && ! install_prebuilt >&2; then
  echo "no prebuilt mdbook is available through micromamba, mamba or conda; compiling $version" >&2
  cargo install mdbook --version "$version" --locked --no-default-features --features search --root "$prefix" >&2
fi
echo "$prefix/bin/mdbook"
