#!/usr/bin/env bash
# The quick check before a commit: the tests, lints and format of what differs from HEAD, or from BASE. `make test` and `make lint` check
# everything, including the crates that depend on these.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh
source scripts/go-flags.sh

changed=$(git diff --name-only "${BASE:-HEAD}" && git ls-files --others --exclude-standard)

# Prints the name of the workspace's crate that has a file, if one has.
crate_of() {
  local directory=$1
  while [[ $directory == */* ]]; do
    directory=${directory%/*}
    if [[ -f $directory/Cargo.toml ]]; then
      ! grep --quiet --fixed-strings "  \"$directory\"," Cargo.toml || sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$directory/Cargo.toml"
      return
    fi
  done
}

mapfile -t crates < <(while read -r file; do crate_of "$file"; done <<<"$changed" | sort --unique)
if ((${#crates[@]})); then
  [[ -d web-ui/dist ]] || { scripts/prerequisites.sh && scripts/ui.sh; }
  cargo test "${crates[@]/#/--package=}" --tests --locked --quiet
  cargo clippy --profile test "${crates[@]/#/--package=}" --all-targets --locked -- -D warnings
  cargo fmt "${crates[@]/#/--package=}" -- --check
fi
if grep --quiet '^web-ui/' <<<"$changed"; then
  scripts/ui.sh --unit
fi
if grep --quiet --extended-regexp '\.(py|sh|go|tsx?|m?js)$' <<<"$changed"; then
  scripts/lint.py
fi
echo "Checked the changes since ${BASE:-HEAD}${crates[*]:+, with the crates ${crates[*]}}."
