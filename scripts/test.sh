#!/usr/bin/env bash
# Runs the tests that need neither root nor a system package: those of `cargo test`, and the dashboard's unit tests. FILTER selects
# Rust tests by name.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/test-build.sh

build_tests --tests
built=$SECONDS log=$target/test.log code=0
{ [[ -n ${FILTER:-} ]] || NO_COLOR=1 scripts/ui.sh --test; } >"$log.ui" 2>&1 &
dashboard=$!
cargo test --workspace --tests --locked --no-fail-fast -- --format terse ${FILTER:+"$FILTER"} 2>&1 | tee "$log" || code=$?
wait "$dashboard" || code=$?
tee --append "$log" <"$log.ui"

printf '\nThe build took %d s, and the tests %d s.\n' "$built" $((SECONDS - built))
awk -v code="$code" '
  /^test result: |^ +Tests / { for (i = 2; i <= NF; i++) if ($i ~ /^(passed|failed);?$/) count[substr($i, 1, 6)] += $(i - 1) }
  # A test binary that crashes prints no result.
  END { printf "%d passed, %d failed\n", count["passed"], count["failed"] ? count["failed"] : code != 0 }' "$log"
echo 'As root, "make test-lab" runs the tests with real servers, network namespaces and the BPF program.'
exit "$code"
