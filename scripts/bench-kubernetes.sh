#!/usr/bin/env bash
# Times an endpoint change from a real Kubernetes control plane to all nodes, with a release build or GUIDEWAY_BINARY. Needs root.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lab.sh

prepare_lab install_kubernetes
if [[ -z ${GUIDEWAY_BINARY:-} ]]; then
  env --unset=AWS_LC_SYS_NO_JITTER_ENTROPY cargo build --release --locked --package guideway-node
  export GUIDEWAY_BINARY=$target/release/guideway
fi
exec "$target/debug/kubernetes-lag"
