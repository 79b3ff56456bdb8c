#!/usr/bin/env bash
# The quick check before a commit: format, lints and unit tests. `make test` adds everything that needs a real cluster.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
scripts/prerequisites.sh
scripts/ui.sh
cargo fmt --all -- --check
cargo fmt --manifest-path bench/load/Cargo.toml -- --check
cargo clippy --workspace --all-targets --locked -- -D warnings
scripts/lint.py
scripts/ui.sh --unit
cargo test --workspace --lib --bins --locked --no-run --message-format=json-render-diagnostics >"$target/unit-tests.json"
scripts/run_tests.py --artifacts "$target/unit-tests.json"
