#!/usr/bin/env bash
# conda.sh PROGRAM PACKAGE=VERSION...: prints the path of a program from conda-forge, after installing the packages in target/tools once.
set -euo pipefail
cd "$(dirname "$0")/.."

prefix=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/${2/=/-}
if [[ ! -x $prefix/bin/$1 ]]; then
  if ! installer=$(command -v micromamba || command -v mamba || command -v conda); then
    echo "micromamba is needed to install ${*:2} from conda-forge. It is a single binary: follow \"Micromamba Installation\"" >&2
    echo 'in the Mamba documentation and put it on PATH. mamba or conda work too.' >&2
    exit 1
  fi
  "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${@:2}" >&2
fi
echo "$prefix/bin/$1"
