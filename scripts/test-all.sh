#!/usr/bin/env bash
# Runs every test, in parts of at most 20 minutes. PART selects some by name, and --list prints the names. Needs root.
# shellcheck disable=SC2317,SC2329  # the parts are called by their names
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lab.sh
source scripts/steps.sh

all_parts=(
  crates forwarding failover kubernetes dashboard roles upgrade
  kernel-bonds kernel-links kernel-packets kernel-6.1 kernel-6.12 ansible-2.14 ansible-2.19 keycloak rest
)

# A failure does not hide the results of the later commands.
part_crates() {
  local code=0
  run_tests --profile part-crates || code=1
  scripts/ui.sh --test || code=1
  cargo test --workspace --doc --locked --quiet || code=1
  # Naming an example gives cargo doc the features of the development dependencies, so that it reuses what clippy has checked.
  RUSTDOCFLAGS='-D warnings' cargo doc --profile test --workspace --no-deps --lib --bins --example schemas --locked || code=1
  return "$code"
}

part_forwarding() {
  run_tests --profile part-forwarding
}

part_failover() {
  run_tests --profile part-failover
}

# OPENTOFU_DIR may name a directory with bin/tofu, and a mirror of the Kubernetes provider in plugins.
part_kubernetes() {
  local tofu
  install_kubernetes
  if [[ -z ${OPENTOFU_DIR:-} ]]; then
    tofu=$(scripts/conda.sh tofu opentofu=1.11.5 terraform-provider-kubernetes=3.1.0)
    OPENTOFU_DIR=${tofu%/bin/tofu}
  fi
  OLD_GATEWAY_API_DIRS=$(scripts/gateway-api.sh v1.1.0):$(scripts/gateway-api.sh v1.4.0)
  export OPENTOFU_DIR OLD_GATEWAY_API_DIRS
  scripts/conformance.sh --prepare
  run_tests --profile part-kubernetes --test-threads "$(nproc)"
}

part_dashboard() {
  run_tests --profile part-dashboard
}

part_roles() {
  run_tests --profile part-roles
}

part_upgrade() {
  scripts/test-upgrade.sh
}

# kernel_tests PROFILE: FILTER selects some by name.
kernel_tests() {
  install_qemu
  FORWARDING_TESTS=$(cargo build --profile test --workspace --locked --test forwarding --message-format=json |
    sed -n 's|.*"executable":"\([^"]*/forwarding-[^"/]*\)".*|\1|p')
  export FORWARDING_TESTS
  run_tests --profile "$1" ${FILTER:+--no-tests=warn --filterset "test(/$FILTER/)"}
}

part_kernel_bonds() { kernel_tests part-kernel-bonds; }
part_kernel_links() { kernel_tests part-kernel-links; }
part_kernel_packets() { kernel_tests part-kernel-packets; }
part_kernel_6.1() { kernel_tests part-kernel-6-1; }
part_kernel_6.12() { kernel_tests part-kernel-6-12; }

part_ansible_2.14() { ANSIBLE_VERSIONS=2.14 deploy/ansible/tests/run.sh; }
part_ansible_2.19() { ANSIBLE_VERSIONS=2.19 deploy/ansible/tests/run.sh; }

# For `make test-ansible`: both, or those of ANSIBLE_VERSIONS.
part_ansible() { deploy/ansible/tests/run.sh; }

part_keycloak() {
  command -v mvn >/dev/null || scripts/apt.sh maven
  scripts/test-keycloak.sh
}

part_rest() {
  local named
  named=$(python3 -c '
import sys, tomllib
profiles = tomllib.load(sys.stdin.buffer)["profile"]
print(" + ".join("(" + profile["default-filter"] + ")" for name, profile in profiles.items() if name.startswith("part-")))
' <.config/nextest.toml)
  scripts/package/debian-root.sh >/dev/null
  run_tests --filterset "not ($named)"
}

if [[ ${1:-} == --list ]]; then
  printf '%s\n' "${all_parts[@]}"
  exit
fi
read -ra parts <<<"${PART:-${all_parts[*]}}"
check_steps PART part "${all_parts[*]}" "${parts[@]}"
prepare_lab install_clients --lib --test '*'
run_steps part "${parts[@]}"
