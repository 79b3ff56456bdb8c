#!/usr/bin/env bash
# Runs what `make test` leaves out to save time: the Rust and browser tests in long-tests.txt, and rustdoc. Needs root.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/test.sh --prepare
KUBECTL=$(scripts/kubectl.sh)
GO=$(scripts/go.sh)
export KUBECTL GO
source scripts/go-flags.sh
scripts/run_tests.py --artifacts "${CARGO_TARGET_DIR:-target}/tests.json" --length long
scripts/ui.sh --e2e --grep "$(sed -n 's/^# Browser: //p' scripts/long-tests.txt)"
# Naming an example gives cargo doc the features of the development dependencies, so that it reuses what clippy has checked.
RUSTDOCFLAGS='-D warnings' cargo doc --profile test --workspace --no-deps --lib --bins --example schemas --locked
