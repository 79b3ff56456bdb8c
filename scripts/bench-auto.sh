#!/usr/bin/env bash
# Compares mode Auto with the proxy, with NAT and with a peer, for clients at a distance and for short sessions. Needs root; see docs/reference/benchmarks.md.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/prerequisites.sh >&2
command -v dnsperf >/dev/null || {
  echo 'besides the servers that make test-lab installs, this needs: apt-get install -y --no-install-recommends dnsperf' >&2
  exit 1
}
cargo build --locked --profile test --package guideway-node --package guideway-programs --bins >&2
exec "${CARGO_TARGET_DIR:-target}/debug/transparency"
