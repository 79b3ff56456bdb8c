#!/usr/bin/env bash
# Runs a seeded schedule of changes and faults against real nodes: SEED (a new one each time unless it is given), MINUTES (5),
# CONTROL (none, or the name of something that is to be wrong), NODES (3, or 5), FAULTS (all, or plain: those of processes and of the
# network) and LOAD (little; or sessions, flows: as much as a node has to carry; or three numbers; of a release build). The last line
# is one JSON object; see docs/correctness.md. With RECORD the run is kept for docs/chaos-runs.md. Needs root.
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
run=("${CARGO_TARGET_DIR:-target}/$folder/chaos" "$seed" "${MINUTES:-5}" "${CONTROL:-}" "${NODES:-}" "${FAULTS:-}" "${LOAD:-}")
[[ -n ${RECORD:-} ]] || exec "${run[@]}"

name="SEED=$seed MINUTES=${MINUTES:-5}"
for variable in CONTROL NODES FAULTS LOAD; do
  [[ -z ${!variable:-} ]] || name+=" $variable=${!variable}"
done
kept=$(mktemp -d)
trap 'rm -rf "$kept"' EXIT
code=0
"${run[@]}" 2>&1 >"$kept/report" | tee "$kept/journal" >&2 || code=$?
[[ ! -s $kept/report ]] || chaos-tests/results/runs.py record "$name" "$(cat "$kept/report")" <"$kept/journal"
cat "$kept/report"
exit "$code"
