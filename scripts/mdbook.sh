#!/usr/bin/env bash
# Prints the path of mdbook. Without one on PATH, installs it in target/tools: from conda-forge if possible, else from source.
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.5.2
prefix=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/mdbook-$version

command -v mdbook && exit
scripts/conda.sh mdbook "mdbook=$version" && exit
echo "compiling mdbook $version instead" >&2
cargo install mdbook --version "$version" --locked --no-default-features --features search --root "$prefix" >&2
echo "$prefix/bin/mdbook"
