#!/usr/bin/env bash
# Checks formats, lints, types, generated files and the manual, and installs the linters. A failed check does not stop the others.
# shellcheck disable=SC2317,SC2329  # the checks are called by their names
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh
source scripts/go-flags.sh
source scripts/steps.sh

# With the tests' profile, clippy reuses the build scripts and procedural macros of their build.
lint_rust() {
  cargo fmt --all -- --check
  cargo clippy --profile test --workspace --all-targets --locked -- -D warnings
  # `--all-targets` leaves out those that have `test = false`.
  cargo clippy --profile test --workspace --test '*' --locked -- -D warnings
  cargo fmt --manifest-path bench/load/Cargo.toml -- --check
  cargo clippy --manifest-path bench/load/Cargo.toml --target-dir "$target/bench" --locked -- -D warnings
}

lint_scripts() {
  local actionlint
  scripts/lint.py
  actionlint=$(command -v actionlint || scripts/conda.sh actionlint actionlint=1.7.12)
  "$actionlint" .github/workflows/*.yml
}

lint_dashboard() {
  scripts/ui.sh --check
}

lint_generated() {
  scripts/generated.sh --check
  scripts/bpf.sh --check
}

lint_manual() {
  scripts/docs.py
}

scripts/apt.sh clang-19 llvm-19 python3 python3-venv shellcheck
build_tests --bin guideway --example schemas
run_steps lint rust scripts dashboard generated manual
