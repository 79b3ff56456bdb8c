#!/usr/bin/env bash
# Builds the binary of `make demo` and `make demo-lab`, in target/debug. The time of the first build matters most here.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/prerequisites.sh
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# Line tables, debug assertions and unwinding are a large part of the unoptimised code. A panic ends a node either way.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_PANIC=abort
# Without its largest tables and assembly files.
export AWS_LC_SYS_SMALL=1
exec scripts/ui.sh --beside cargo build --package guideway-node --bin guideway
