#!/usr/bin/env bash
# The long forms of the tests, with all debug assertions. Needs root. STEPS selects some steps by name; a failed one does not stop the others.
# shellcheck disable=SC2317  # the steps are called by their names
set -euo pipefail
cd "$(dirname "$0")/.."

all_steps=(long store readers simulation turmoil clusters scenarios hosts packages ansible pins load dashboard install rounds)

# Among them are openraft's invariants, and the standard library's checks of unsafe code. With false, the build of `make test` is used.
export CARGO_PROFILE_TEST_DEBUG_ASSERTIONS=${CARGO_PROFILE_TEST_DEBUG_ASSERTIONS:-true}
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

# long_form REGEX [ARGUMENTS...]: all steps share the build of the whole workspace, since a part of it would get other features.
long_form() {
  GUIDEWAY_SOAK=1 scripts/run_tests.py --artifacts "$target/tests.json" --timeout 7200 --filter "$@"
}

soak_long() {
  scripts/test-long.sh
}

# A million entries through the store, a hundred thousand changes through client-go's informers, and a flood of addresses.
soak_store() {
  GUIDEWAY_SOAK_ENTRIES=1000000 long_form '^consensus/.* store::bounded::|^api/api client_go::|^dataplane/.* guard::flood::'
}

# Ten minutes of mutations for each reader of bytes from outside, all at once.
soak_readers() {
  long_form '^fuzz/replay '
}

# Clusters of the pure cores.
soak_simulation() {
  long_form '^simulation/'
}

# The consensus on a simulated network.
soak_turmoil() {
  for seed in {1..20}; do
    cargo run --manifest-path consensus/turmoil/Cargo.toml -- "$seed" 30
  done
}

# Seventeen thousand sessions through changes and losses, ten renewals of certificates, a thousand endpoints that restart, ten in-place
# upgrades, and the negative controls against real clusters.
soak_clusters() {
  long_form '/promises .*(bad_input::|flood::|sessions_stay::|node_loss::|renewals::|drains_and_health|in_place_upgrade::ten_upgrades|chaos::)' --jobs 1
}

# Twenty power cuts, the whole matrix of mode Auto against the proxy, Patroni through thirty random faults, and every wrong edit.
soak_scenarios() {
  export GUIDEWAY_SEED=$RANDOM
  echo "GUIDEWAY_SEED=$GUIDEWAY_SEED"
  long_form '/promises scenarios::(power_cuts::|forwarding::transparency|writers::ecmp|forwarding::edits)' --jobs 2
}

# Every mode on shared hosts.
soak_hosts() {
  SEED=1 MINUTES=30 NETWORK=layer2 scripts/chaos.sh
  SEED=2 MINUTES=30 NETWORK=bgp scripts/chaos.sh
}

# The packages under a real systemd.
soak_packages() {
  scripts/package/test.sh systemd
  scripts/package/test.sh rpm
}

soak_ansible() {
  deploy/ansible/tests/run.sh
}

# 50 000 new affinity entries a second for a minute; the time each waits for its pin is printed.
soak_pins() {
  GUIDEWAY_SOAK=1 cargo test --release --package guideway-node --lib --locked pins::flood -- --nocapture
}

# As many sessions, and then as many flows, as nodes have to carry while others are lost.
soak_load() {
  SEED=1 MINUTES=10 LOAD=sessions scripts/chaos.sh
  SEED=1 MINUTES=10 LOAD=flows scripts/chaos.sh
}

# The dashboard of a release build with many sessions, and many dashboards.
soak_dashboard() {
  cargo build --release --package guideway-node --package guideway-chaos-tests --package guideway-mutant --bins --locked
  GUIDEWAY=$target/release/guideway GUIDEWAY_SOAK=1 scripts/ui.sh --e2e many-sessions huge-table ten-dashboards
}

soak_install() {
  scripts/package/test-cargo-install.sh
}

# The tests of real clusters, again and again.
soak_rounds() {
  for ((round = 1; round <= ${GUIDEWAY_SOAK_ROUNDS:-20}; round++)); do
    echo "==> round $round"
    scripts/run_tests.py --artifacts "$target/tests.json" --filter '^chaos-tests/' --without Kubernetes test-kernels test-arm64
  done
}

read -ra steps <<<"${STEPS:-${all_steps[*]}}"
for step in "${steps[@]}"; do
  if ! declare -F "soak_$step" >/dev/null; then
    echo "STEPS has the unknown step $step; choose from: ${all_steps[*]}" >&2
    exit 2
  fi
done

scripts/test.sh --prepare
KUBECTL=$(scripts/kubectl.sh)
GO=$(scripts/go.sh)
export KUBECTL GO
source scripts/go-flags.sh

results=() code=0
for step in "${steps[@]}"; do
  printf '\n==> %s\n' "$step"
  began=$SECONDS
  # As part of a condition, a step would ignore its failures.
  set +e
  (
    set -e
    "soak_$step"
  )
  # shellcheck disable=SC2181  # see above
  if [[ $? -eq 0 ]]; then result=passed; else result=FAILED code=1; fi
  set -e
  results+=("$(printf '%-12s %s %6d s' "$step" "$result" $((SECONDS - began)))")
done
printf '%s\n' '' "${results[@]}"
exit "$code"
