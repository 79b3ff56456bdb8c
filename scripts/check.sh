#!/usr/bin/env bash
# The quick check before a commit: format, lints and unit tests. `make test` and `make lint` have the rest.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh
source scripts/go-flags.sh

build_tests --lib --example schemas
cargo fmt --all -- --check
cargo clippy --profile test --workspace --all-targets --locked -- -D warnings
scripts/lint.py
scripts/ui.sh --unit
cargo test --workspace --lib --locked --quiet
