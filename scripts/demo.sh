#!/usr/bin/env bash
# Builds Guideway and starts a three-node cluster on 127.0.0.1 to 127.0.0.3 with demo endpoints, traffic and the dashboard.
# Ctrl-C ends it. Arguments go to `guideway demo`; with --no-endpoints there is no traffic either.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/demo-build.sh
traffic=(--traffic)
for argument in "$@"; do
  [[ $argument != --no-endpoints && $argument != --traffic ]] || traffic=()
done
exec "${CARGO_TARGET_DIR:-target}/debug/guideway" demo "${traffic[@]}" "$@"
