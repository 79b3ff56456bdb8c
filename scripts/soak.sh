#!/usr/bin/env bash
# The long forms of the tests, with all debug assertions. Needs root. STEPS selects some steps by name; a failed one does not stop the others.
# shellcheck disable=SC2317  # the steps are called by their names
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lab.sh
source scripts/steps.sh

all_steps=(long store readers simulation turmoil clusters year scenarios power-cuts writers hosts hosts-bgp seeds packages night ansible arm64 pins load dashboard install)

# Among them are openraft's invariants, and the standard library's checks of unsafe code. With false, the build of `make test` is used.
export CARGO_PROFILE_TEST_DEBUG_ASSERTIONS=${CARGO_PROFILE_TEST_DEBUG_ASSERTIONS:-true}

# long_form FILTERSET [NEXTEST_OPTION...]
long_form() {
  GUIDEWAY_SOAK=1 run_tests --profile soak --filterset "$@"
}

# The usual forms of many tests of real clusters, for the debug assertions.
soak_long() {
  PART=rest scripts/test-all.sh
}

# A million entries through the store, a hundred thousand changes through client-go's informers, and a flood of addresses.
soak_store() {
  GUIDEWAY_SOAK_ENTRIES=1000000 long_form 'test(/^(store::bounded|client_go|guard::flood)::/)'
}

# Ten minutes of mutations for each reader of bytes from outside, all at once.
soak_readers() {
  long_form 'binary(=replay)'
}

# Clusters of the pure cores.
soak_simulation() {
  long_form 'package(=guideway-simulation)'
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
  long_form 'binary(=promises) & test(/bad_input::|flood::|sessions_stay::|node_loss::|renewals::|drains_and_health|in_place::ten_upgrades|chaos::nodes::/)' \
    --test-threads 1
}

# A year of changes, after which a node is as small as a new one, and large requests beside Raft. The figures are printed.
soak_year() {
  long_form 'binary(=promises) & test(/^cluster::year::/)' --no-capture
}

# long_scenarios REGEX
long_scenarios() {
  export GUIDEWAY_SEED=$RANDOM
  echo "GUIDEWAY_SEED=$GUIDEWAY_SEED"
  long_form "test(/^scenarios::$1/)" --test-threads 2
}

# The whole matrix of mode Auto against the proxy, and every wrong edit.
soak_scenarios() {
  long_scenarios 'forwarding::(transparency|edits)'
}

# Twenty power cuts in each topology.
soak_power_cuts() {
  long_scenarios power_cuts::
}

# Patroni through thirty random faults.
soak_writers() {
  long_scenarios writers::ecmp
}

# Every mode on shared hosts. Each run draws a seed, and prints it.
soak_hosts() {
  MINUTES=30 NETWORK=layer2 scripts/chaos.sh
}

soak_hosts_bgp() {
  MINUTES=30 NETWORK=bgp scripts/chaos.sh
}

# Twenty short runs, for the host profiles that the long ones have not drawn.
soak_seeds() {
  for _ in {1..20}; do
    SCENARIO=hosts MINUTES=1 scripts/chaos.sh
  done
}

# The packages under a real systemd.
soak_packages() {
  scripts/package/test.sh systemd
  scripts/package/test.sh rpm
}

# Package upgrades, needrestart and a rolling restart under systemd, with 180 000 connections.
soak_night() {
  scripts/package/night.sh
}

soak_ansible() {
  deploy/ansible/tests/run.sh
}

soak_arm64() {
  scripts/test-arm64.sh
}

# 50 000 new affinity entries a second for a minute; the time each waits for its pin is printed.
soak_pins() {
  GUIDEWAY_SOAK=1 cargo test --release --package guideway-node --lib --locked pins::flood -- --nocapture
}

# As many sessions, and then as many flows, as nodes have to carry while others are lost.
soak_load() {
  MINUTES=10 LOAD=sessions scripts/chaos.sh
  MINUTES=10 LOAD=flows scripts/chaos.sh
}

# The dashboard of a release build with many sessions, and many dashboards.
soak_dashboard() {
  cargo build --release --package guideway-node --package guideway-programs --package guideway-mutant --bins --locked
  GUIDEWAY=$target/release/guideway GUIDEWAY_SOAK=1 scripts/ui.sh --e2e many-sessions huge-table ten-dashboards
}

soak_install() {
  scripts/package/test-cargo-install.sh
}

read -ra steps <<<"${STEPS:-${all_steps[*]}}"
check_steps STEPS soak "${all_steps[*]}" "${steps[@]}"
prepare_lab install_clients --lib --test '*'
run_steps soak "${steps[@]}"
