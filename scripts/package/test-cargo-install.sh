#!/usr/bin/env bash
# Installs this repository's HEAD with `cargo install --git`, outside the checkout, and checks that the binary serves the dashboard.
# Arguments go to cargo, such as --debug and --target-dir /absolute/path. Needs curl.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../..")
work=$(mktemp --directory)
node=
trap '[[ -z $node ]] || { kill "$node"; wait "$node"; } || true; rm -rf "$work"' EXIT
cd "$work"

cargo install --locked --git "file://$repository" --rev "$(git -C "$repository" rev-parse HEAD)" --root "$work" "$@" guideway-node

# A loopback address of its own, so that the default ports are free.
address=127.$((RANDOM % 200 + 20)).$((RANDOM % 250)).$((RANDOM % 250 + 1))
bin/guideway init --config guideway.toml --name installed --address "$address" --data-dir "$work/data"
printf '\n[metrics]\nlisten = "%s:7445"\n' "$address" >>guideway.toml
bin/guideway run --config guideway.toml &
node=$!

get() { curl --silent --show-error --fail --insecure --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused "https://$address:7443$1"; }
script=$(get /ui/ | grep --only-matching '/ui/assets/[^"]*\.js' | sed -n 1p) || {
  echo 'the installed binary serves no dashboard' >&2
  exit 1
}
get "$script" >/dev/null
echo "the installed binary serves the dashboard and $script"
