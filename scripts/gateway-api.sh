#!/usr/bin/env bash
# Prints the directory of the Gateway API module that conformance/go.mod pins, and downloads the module if necessary. Tests
# compare Guideway with its CRDs and examples.
set -euo pipefail
cd "$(dirname "$0")/.."

go=${GO:-$(scripts/go.sh)}
module=sigs.k8s.io/gateway-api
export GOTOOLCHAIN=local GOFLAGS=-mod=readonly
cd conformance
"$go" mod download "$module" >&2
"$go" list -m -f '{{.Dir}}' "$module"
