#!/usr/bin/env bash
# Measures floating addresses beside keepalived. Needs root, and the packages keepalived, bird2, frr, nftables and curl.
# ONLY names groups of rows (power process links endpoints moves many silent keepalived bird frr saturated); see docs/reference/benchmarks.md.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/prerequisites.sh >&2
cargo build --locked --profile test --package guideway-node --package guideway-programs --bins >&2
read -ra groups <<<"${ONLY:-}"
exec "${CARGO_TARGET_DIR:-target}/debug/failover" "${groups[@]}"
