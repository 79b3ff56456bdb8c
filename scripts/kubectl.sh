#!/usr/bin/env bash
# Prints the path of a kubectl of the minor version in scripts/kubectl/go.mod, which the API reports: the one on PATH,
# else one built from Kubernetes' own Go module into target/tools. Fails with the reason and with what to install.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/go-flags.sh

version=$(sed -n 's|^\tk8s.io/kubectl v0\.\(.*\)$|v1.\1|p' scripts/kubectl/go.mod)
wanted_minor=$(cut -d. -f2 <<<"$version")
built="$PWD/${CARGO_TARGET_DIR:-target}/tools/kubectl"
[[ ${CARGO_TARGET_DIR:-} == /* ]] && built="$CARGO_TARGET_DIR/tools/kubectl"

has_wanted_minor() {
  local minor
  minor=$("$1" version --client --output=json 2>/dev/null | sed -n 's/.*"minor": *"\([0-9]*\).*/\1/p' | head -n 1)
  [[ -n $minor && $minor -eq $wanted_minor ]]
}

if found=$(command -v kubectl) && has_wanted_minor "$found"; then
  echo "$found"
  exit
fi
if [[ -x $built ]] && has_wanted_minor "$built"; then
  echo "$built"
  exit
fi

if ! go=$(scripts/go.sh); then
  cat >&2 <<EOF
kubectl 1.$wanted_minor is needed by the tests; it is not on PATH, and there is no Go to build it with. Install it:
  https://kubernetes.io/docs/tasks/tools/install-kubectl-linux/
EOF
  exit 1
fi

echo "building kubectl $version with $go" >&2
mkdir -p "$(dirname "$built")"
(cd scripts/kubectl && CGO_ENABLED=0 "$go" build -trimpath -o "$built" -ldflags "-s -w \
  -X k8s.io/component-base/version.gitVersion=$version \
  -X k8s.io/component-base/version.gitMajor=1 \
  -X k8s.io/component-base/version.gitMinor=$wanted_minor" .) >&2
has_wanted_minor "$built" || { echo "the kubectl built at $built does not run" >&2; exit 1; }
echo "$built"
