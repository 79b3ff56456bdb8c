#!/usr/bin/env bash
# Measures the traffic pause of `guideway upgrade` with a release build. Needs a hard limit of 20 000 file descriptors.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
cargo build --locked --release --package guideway-node >&2
cargo build --locked --profile test --package guideway-programs --bin upgrade-pause >&2
GUIDEWAY_BINARY=$target/release/guideway exec "$target/debug/upgrade-pause"
