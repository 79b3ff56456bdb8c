#!/usr/bin/env bash
# Runs the tests against a real Kubernetes control plane; with --bench, the benchmark. Needs root and what `make test` installs.
# kube-apiserver, kube-controller-manager and etcd come from conda-forge, unless KUBERNETES_BIN names a directory that has them.
# So do OpenTofu and its Kubernetes provider, unless OPENTOFU_DIR has bin/tofu and a provider mirror in plugins.
set -euo pipefail
cd "$(dirname "$0")/.."

version=1.34.3
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

if [[ $(id -u) -ne 0 ]]; then
  echo 'run this as root: each test has its own network namespace, because Kubernetes refuses loopback addresses for pods' >&2
  exit 1
fi

# install PREFIX PROGRAM PACKAGE...: installs the packages from conda-forge, unless PREFIX has the program.
install() {
  local prefix=$1 installer
  [[ -x $prefix/bin/$2 ]] && return
  if ! installer=$(command -v micromamba || command -v mamba || command -v conda); then
    echo "micromamba is needed to install ${*:3} from conda-forge. It is a single binary: follow \"Micromamba" >&2
    echo 'Installation" in the Mamba documentation and put it on PATH. mamba or conda work too. Or set KUBERNETES_BIN and' >&2
    echo 'OPENTOFU_DIR; see the head of this script.' >&2
    exit 1
  fi
  "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${@:3}"
}

if [[ -z ${KUBERNETES_BIN:-} ]]; then
  KUBERNETES_BIN=$target/tools/kubernetes-$version/bin
  install "${KUBERNETES_BIN%/bin}" kube-apiserver "kubernetes-server=$version" etcd
fi
if [[ -z ${OPENTOFU_DIR:-} ]]; then
  OPENTOFU_DIR=$target/tools/opentofu
  install "$OPENTOFU_DIR" tofu opentofu=1.11.5 terraform-provider-kubernetes=3.1.0
fi
KUBECTL=$(scripts/kubectl.sh)
GATEWAY_API_DIR=$(scripts/gateway-api.sh)
OLD_GATEWAY_API_DIRS=$(scripts/gateway-api.sh v1.1.0):$(scripts/gateway-api.sh v1.4.0)
export KUBERNETES_BIN OPENTOFU_DIR KUBECTL GATEWAY_API_DIR OLD_GATEWAY_API_DIRS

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
