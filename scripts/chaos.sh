#!/usr/bin/env bash
# Runs seeded schedules of changes and faults against real nodes; docs/development/correctness.md describes the variables. Needs root.
# Each scenario prints one JSON object, and the first that does not end as "ok" ends the script.
set -euo pipefail
cd "$(dirname "$0")/.."

for_cluster=${CONTROL:-}${NODES:-}${FAULTS:-}${LOAD:-} for_hosts=${NETWORK:-}${PROFILE:-}${HOST_FAULTS:-}
case ${SCENARIO:-}:${for_cluster:+cluster}:${for_hosts:+hosts} in
  :: | all::) scenario=all ;;
  :cluster: | cluster:*:) scenario=cluster ;;
  ::hosts | hosts::*) scenario=hosts ;;
  *)
    echo "SCENARIO is all, cluster or hosts. CONTROL, NODES, FAULTS and LOAD need cluster; NETWORK, PROFILE and HOST_FAULTS need hosts." >&2
    exit 2
    ;;
esac

scripts/prerequisites.sh >&2
if [[ -n ${LOAD:-} ]]; then
  folder=release build=(--release --package guideway-node --package guideway-programs --package guideway-mutant --bins --locked)
else
  # With an example, the features are those of `make test`, so that the two share one build.
  source scripts/test-build.sh
  folder=debug build=(--profile test --workspace --bins --example schemas --locked)
fi
cargo build "${build[@]}" >&2
seed=${SEED:-$((RANDOM * 32768 + RANDOM))} binaries=${CARGO_TARGET_DIR:-target}/$folder
echo "SEED=$seed" >&2
[[ $scenario == cluster ]] || "$binaries/chaos-hosts" "$seed" "${MINUTES:-5}" "${NETWORK:-}" "${PROFILE:-}" "${HOST_FAULTS:-}"
[[ $scenario == hosts ]] || exec "$binaries/chaos" "$seed" "${MINUTES:-5}" "${CONTROL:-}" "${NODES:-}" "${FAULTS:-}" "${LOAD:-}"
