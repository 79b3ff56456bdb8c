#!/usr/bin/env bash
# Prints the directory of the Gateway API module that chaos-tests/conformance/go.mod pins, and downloads the module if necessary. Tests
# compare Guideway with its CRDs and examples. With a version such as v1.1.0, prints the directory of that one.
set -euo pipefail
cd "$(dirname "$0")/.."

go=${GO:-$(scripts/go.sh)}
module=sigs.k8s.io/gateway-api${1:+@$1}
export GOTOOLCHAIN=local GOFLAGS=-mod=readonly
# Outside a module, so that another version does not change go.sum.
if [[ $# -gt 0 ]]; then cd /; else cd chaos-tests/conformance; fi
"$go" mod download "$module" >&2
"$go" list -m -f '{{.Dir}}' "$module"
