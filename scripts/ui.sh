#!/usr/bin/env bash
# Builds the dashboard into web-ui/dist, from where Cargo embeds it. Nothing is done if it is newer than its sources.
# With --beside COMMAND..., a first build runs at the same time as that cargo command.
# With --check it is checked too: types of the API, TypeScript, size of a first load.
# With --test the unit tests run, and with --unit TypeScript is checked first; with --install only the packages are installed.
# With --types the types of the API are written anew from target/debug/guideway.
# With --e2e, after --check and a build of the binary, a browser is driven against a demo; what follows goes to Playwright.
set -euo pipefail
cd "$(dirname "$0")/../web-ui"
mode=${1:-}
least=26

fail() {
  echo "web-ui: $*" >&2
  exit 1
}

need_node() {
  command -v node >/dev/null || fail "Node $least or newer is needed: https://nodejs.org"
  command -v npm >/dev/null || fail 'npm is needed: https://nodejs.org'
  local version
  version=$(node --version)
  version=${version#v}
  [[ ${version%%.*} -ge $least ]] || fail "Node $least or newer is needed, and this is $version: https://nodejs.org"
}

# node_modules as the lock file says; npm is asked only when that has changed.
install() {
  if [[ ! -e node_modules/.package-lock.json || package-lock.json -nt node_modules/.package-lock.json ]]; then
    npm ci --no-audit --no-fund --loglevel=error
    touch node_modules/.package-lock.json
  fi
}

is_fresh() {
  [[ -e dist/index.html ]] || return 1
  local newer
  newer=$(find src public scripts index.html vite.config.ts package.json package-lock.json -newer dist/index.html -print -quit)
  [[ -z $newer ]]
}

case $mode in
'')
  if is_fresh; then
    exit 0
  fi
  need_node
  install
  npm run --silent build
  ;;
--beside)
  if [[ -e dist/index.html ]]; then
    # Cargo decides at its start whether the files have changed.
    ../scripts/ui.sh >&2
    cd .. && exec "${@:2}"
  fi
  # The API's build script waits for this lock.
  exec 9<package.json
  flock 9
  touch dist
  ../scripts/ui.sh >&2 &
  exec 9<&-
  cd .. && "${@:2}"
  wait $!
  ;;
--check)
  need_node
  install
  npm run --silent types -- --check
  npm run --silent typecheck
  is_fresh || npm run --silent build
  npm run --silent size
  ;;
--install)
  need_node
  install
  ;;
--test)
  need_node
  install
  npm run --silent test
  ;;
--unit)
  need_node
  install
  npm run --silent typecheck
  npm run --silent test
  ;;
--types)
  need_node
  install
  npm run --silent types
  ;;
--e2e)
  need_node
  install
  chromium=$(command -v chromium || true)
  [[ -n $chromium ]] || fail 'Chromium is needed: apt-get install -y --no-install-recommends chromium'
  # The commands that pages show are run.
  kubectl=$(../scripts/kubectl.sh)
  PATH=$(dirname "$kubectl"):$PATH CHROMIUM=$chromium npm run --silent e2e -- "${@:2}"
  ;;
*)
  fail "$mode: must be --beside, --check, --install, --test, --unit, --types, --e2e, or nothing"
  ;;
esac
