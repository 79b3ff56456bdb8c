#!/usr/bin/env bash
# Runs the gate, which is the profile `gate` in .config/nextest.toml. With FILTER, runs the tests of any tier whose names match that
# regular expression instead. Needs root.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lab.sh

install_for_gate() {
  install_kubernetes
  scripts/conformance.sh --prepare
  scripts/package/debian-root.sh >/dev/null
}

install_for_any_test() {
  install_for_gate
  install_clients
}

# The object is loaded under QEMU only if it differs from the one that was loaded last.
verify_bpf_object() {
  local object=dataplane/forwarding/bpf/forward.o record=dataplane/forwarding/bpf/verified.sha256
  ! sha256sum --check --status "$record" || return 0
  install_qemu
  run_tests --filterset 'test(=kernels::program_loads_on_linux_6_1)'
  cat "$target/debug/verifier-6.1.txt"
  sha256sum "$object" >"$record"
  echo "$object loads on Linux 6.1; commit $record"
}

if [[ -n ${FILTER:-} ]]; then
  prepare_lab install_for_any_test --lib --test '*'
  run_tests --filterset "test(/$FILTER/)"
else
  prepare_lab install_for_gate --test promises --test forwarding
  verify_bpf_object
  # Fewer at a time than elsewhere: these labs keep a core busy, and their clients have timeouts.
  run_tests --profile gate --test-threads "${NEXTEST_TEST_THREADS:-$(($(nproc) + 1))}"
fi
