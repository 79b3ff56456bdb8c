#!/usr/bin/env bash
# Runs SEEDS seeds (2000) of a simulation from FIRST (a new one each time unless it is given) on; see docs/development/correctness.md.
#
# SIMULATION=flows, the default, is the simulated cluster, with CONTROL in place of a part: none, or one of the mutants in
# chaos-tests/simulation/src/mutants.rs. It says how many seeds it has run a minute; the last line is one JSON object.
#
# SIMULATION=operators is the model of the control plane. With MINUTES it runs for that long, in place of the default number of seeds.
set -euo pipefail
cd "$(dirname "$0")/.."

first=${FIRST:-$((RANDOM * 32768 + RANDOM))}

simulate_flows() {
  cargo build --release --package guideway-simulation --bins --locked >&2
  echo "from seed $first on" >&2
  exec "${CARGO_TARGET_DIR:-target}/release/simulate" "$first" "${SEEDS:-2000}" "${CONTROL:-}"
}

simulate_operators() {
  source scripts/test-build.sh
  export GUIDEWAY_MODEL_SEED=$first
  if [[ -n ${MINUTES:-} ]]; then
    export GUIDEWAY_MODEL_SECONDS=$((MINUTES * 60)) GUIDEWAY_MODEL_SEEDS=${SEEDS:-}
  else
    export GUIDEWAY_MODEL_SEEDS=${SEEDS:-2000}
  fi
  echo "from seed $first on" >&2
  # The whole workspace has the features of `make test`, and so shares its build.
  exec cargo test --workspace --test api --locked -- --exact --nocapture rest::operators::clients_reach_what_the_operators_asked_for
}

case ${SIMULATION:-flows} in
  flows) simulate_flows ;;
  operators) simulate_operators ;;
  *)
    echo "SIMULATION must be flows or operators" >&2
    exit 2
    ;;
esac
