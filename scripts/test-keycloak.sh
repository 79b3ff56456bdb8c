#!/usr/bin/env bash
# Runs web-ui/e2e/keycloak.spec.ts against Keycloak from Maven Central. Needs Java 25, Maven, and the build of `make test`.
set -euo pipefail
cd "$(dirname "$0")/.."
version=26.7.3
tools=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tools")
export KEYCLOAK_HOME=$tools/keycloak-$version

if [[ ! -x $KEYCLOAK_HOME/bin/kc.sh ]]; then
  mkdir -p "$tools"
  (cd "$tools" && mvn --quiet dependency:copy "-Dartifact=org.keycloak:keycloak-quarkus-dist:$version:tar.gz" -DoutputDirectory=.)
  tar -C "$tools" -xf "$tools/keycloak-quarkus-dist-$version.tar.gz"
fi
scripts/ui.sh --e2e keycloak.spec.ts
