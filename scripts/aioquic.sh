#!/usr/bin/env bash
# Prints the path of a Python that has aioquic, after installing it from PyPI into target/tools once. Tests call it in parallel.
set -euo pipefail
cd "$(dirname "$0")/.."

pinned=1.11.0
venv=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/aioquic-$pinned

mkdir -p "$(dirname "$venv")"
exec 9>"$venv.lock"
flock 9
if [[ ! -e $venv/installed ]]; then
  python3 -m venv --clear "$venv" >&2
  "$venv/bin/python" -m pip install --quiet "aioquic==$pinned" >&2
  touch "$venv/installed"
fi
echo "$venv/bin/python"
