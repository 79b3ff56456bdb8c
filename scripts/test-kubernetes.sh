#!/usr/bin/env bash
# Runs the tests against a real Kubernetes control plane; with --bench, the benchmark. Needs root and what `make test` installs.
# kube-apiserver, kube-controller-manager and etcd come from conda-forge, unless KUBERNETES_BIN names a directory that has them.
set -euo pipefail
cd "$(dirname "$0")/.."

version=1.34.3
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

if [[ $(id -u) -ne 0 ]]; then
  echo 'run this as root: each test has its own network namespace, because Kubernetes refuses loopback addresses for pods' >&2
  exit 1
fi

if [[ -z ${KUBERNETES_BIN:-} ]]; then
  prefix=$target/tools/kubernetes-$version
  KUBERNETES_BIN=$prefix/bin
  if [[ ! -x $KUBERNETES_BIN/kube-apiserver || ! -x $KUBERNETES_BIN/etcd ]]; then
    if ! installer=$(command -v micromamba || command -v mamba || command -v conda); then
      echo 'micromamba is needed to install kubernetes-server and etcd from conda-forge. It is a single binary: follow "Micromamba' >&2
      echo 'Installation" in the Mamba documentation and put it on PATH. mamba or conda work too. Or set KUBERNETES_BIN to a' >&2
      echo 'directory with kube-apiserver, kube-controller-manager and etcd.' >&2
      exit 1
    fi
    "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "kubernetes-server=$version" etcd
  fi
fi
KUBECTL=$(scripts/kubectl.sh)
GATEWAY_API_DIR=$(scripts/gateway-api.sh)
OLD_GATEWAY_API_DIRS=$(scripts/gateway-api.sh v1.1.0):$(scripts/gateway-api.sh v1.4.0)
export KUBERNETES_BIN KUBECTL GATEWAY_API_DIR OLD_GATEWAY_API_DIRS

# The same selection as `make test`, so that the two share one build.
mkdir -p "$target"
scripts/ui.sh
cargo build --profile test --workspace --bins --tests --example schemas --locked \
  --message-format=json-render-diagnostics >"$target/tests.json"

if [[ ${1:-} == --bench ]]; then
  if [[ -z ${GUIDEWAY_BINARY:-} ]]; then
    cargo build --release --locked --package guideway-node
    export GUIDEWAY_BINARY=$target/release/guideway
  fi
  exec "$target/debug/kubernetes-lag"
fi
exec scripts/run_tests.py --artifacts "$target/tests.json" --filter '^chaos-tests/promises kubernetes::' --jobs "$(nproc)"
