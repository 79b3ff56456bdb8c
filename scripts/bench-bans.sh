#!/usr/bin/env bash
# Measures what 100 000 ban entries cost per connection, and how soon a Ban is in force. Needs root.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --locked --profile test --package guideway-node --package guideway-programs --bins >&2
exec "${CARGO_TARGET_DIR:-target}/debug/ban-cost"
