#!/usr/bin/env bash
# Runs a seeded schedule of changes and faults against real nodes: SEED (a new one each time unless it is given), MINUTES (5),
# CONTROL (none, or the name of something that is to be wrong), NODES (3, or 5), FAULTS (all, or plain: those of processes and of the
# network) and LOAD (little; or sessions, flows: as much as a node has to carry; or three numbers; of a release build). The last line
# is one JSON object; see docs/correctness.md. Needs root.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/prerequisites.sh >&2
build=(--package guideway-node --package guideway-chaos-tests --package guideway-mutant --bins --locked)
folder=debug
if [[ -n ${LOAD:-} ]]; then
  build+=(--release)
  folder=release
else
  build+=(--profile test)
fi
cargo build "${build[@]}" >&2
seed=${SEED:-$((RANDOM * 32768 + RANDOM))}
exec "${CARGO_TARGET_DIR:-target}/$folder/chaos" "$seed" "${MINUTES:-5}" "${CONTROL:-}" "${NODES:-}" "${FAULTS:-}" "${LOAD:-}"
