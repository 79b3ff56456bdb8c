#!/usr/bin/env bash
# Compares mode Auto with the proxy and with NAT, for clients at a distance and for short sessions. Needs root; see docs/benchmarks.md.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/prerequisites.sh >&2
cargo build --locked --profile test --package guideway-node --package guideway-chaos-tests --bins >&2
exec "${CARGO_TARGET_DIR:-target}/debug/transparency"
