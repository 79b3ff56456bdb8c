#!/usr/bin/env bash
# Installs the peers, builds Guideway and the load generator, runs them side by side, and writes target/bench/results.md. Needs root.
# With --prepare it only installs and builds. bench/README.md explains the variables: FIGURES, PEERS, RUNS, SECS, GUIDEWAY_BIN,
# BASELINE, BASELINE_OBJECT and OUT.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
peers=${PEERS:-direct,haproxy,haproxy-splice,nginx,guideway,guideway-epoll}${BASELINE:+,guideway=$BASELINE}
out=${OUT:-$target/bench}

# The figures of bench.py, and those that have programs of their own.
loopback='' forwarding='' floods='' packet_cost='' scale='' new_flows=''
IFS=, read -ra figures <<<"${FIGURES:-all}"
for figure in "${figures[@]}"; do
  case $figure in
    forwarding) forwarding=yes ;;
    floods) floods=yes ;;
    packet_cost) packet_cost=yes ;;
    scale) scale=yes ;;
    new_flows) new_flows=yes ;;
    all)
      loopback=all forwarding=yes floods=yes
      # It measures the source tree, which a given binary may not match.
      [[ -n ${GUIDEWAY_BIN:-} ]] || packet_cost=yes
      ;;
    *) loopback+=${loopback:+,}$figure ;;
  esac
done
[[ -n $loopback ]] || peers=

have() { command -v "$1" >/dev/null; }
# Whether a peer's name starts with $1.
wanted() { [[ ,$peers == *,"$1"* ]]; }
needs_sozu() { wanted sozu && [[ -z ${SOZU:-} && ! -x $target/bench/bin/sozu ]]; }

install_packages() {
  local packages=()
  have python3 || packages+=(python3)
  have ip || packages+=(iproute2)
  have openssl || packages+=(openssl)
  if { wanted haproxy || [[ -n $forwarding ]]; } && ! have haproxy; then packages+=(haproxy); fi
  if [[ -n $forwarding$floods ]] && ! have nft; then packages+=(nftables); fi
  if [[ -n $forwarding ]] && ! have ethtool; then packages+=(ethtool); fi
  if wanted nginx && [[ ! -e /usr/lib/nginx/modules/ngx_stream_module.so ]]; then packages+=(nginx libnginx-mod-stream); fi
  if needs_sozu && ! have protoc; then packages+=(protobuf-compiler); fi
  [[ ${#packages[@]} -gt 0 ]] || return 0
  if [[ $EUID -ne 0 ]] || ! have apt-get; then
    echo "missing packages; as root on Debian: apt-get install -y --no-install-recommends ${packages[*]}"
    exit 1
  fi
  apt-get update
  DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}"
}

build() {
  cargo build --release --locked --manifest-path bench/load/Cargo.toml --target-dir "$target/bench"
  if needs_sozu; then
    cargo install sozu --version 2.3.3 --locked --root "$target/bench"
  fi
  if { wanted guideway || [[ -n $forwarding$floods ]]; } && [[ -z ${GUIDEWAY_BIN:-} ]]; then
    cargo build --release --locked --package guideway-node
  fi
  if [[ -n $packet_cost$scale$new_flows ]]; then
    cargo build --release --locked --package guideway-forwarding --examples
  fi
}

if [[ ${1:-} != --prepare && $EUID -ne 0 ]]; then
  echo "the benchmark needs root, for its network namespace" >&2
  exit 1
fi
scripts/prerequisites.sh >&2
install_packages >&2
build >&2
[[ ${1:-} != --prepare ]] || exit 0

GUIDEWAY_BIN=$(realpath --canonicalize-missing "${GUIDEWAY_BIN:-$target/release/guideway}")
export GUIDEWAY_BIN
mkdir -p "$out"
rm -f "$out/results.json" "$out/forwarding.json"
: >"$out/results.md"
code=0
if [[ -n $loopback ]]; then
  bench/bench.py "$loopback" --peers "$peers" --runs "${RUNS:-3}" --secs "${SECS:-0}" --out "$out/results.json" \
    >>"$out/results.md" || code=$?
fi
if [[ -e $out/results.json ]]; then
  { printf '\n## Ratios\n\n' && bench/ratios.py "$out/results.json" && echo; } >>"$out/results.md"
fi
if [[ -n $forwarding ]]; then
  bench/forwarding.py --runs "${RUNS:-5}" --secs "${SECS:-1}" --out "$out/forwarding.json" >>"$out/results.md" || code=$?
fi
if [[ -n $floods ]]; then
  { echo && bench/floods.py; } >>"$out/results.md" || code=$?
fi
if [[ -n $packet_cost ]]; then
  printf '\n## Cost per packet\n\n' >>"$out/results.md"
  "$target/release/examples/packet_cost" ${BASELINE_OBJECT:+"$BASELINE_OBJECT"} >>"$out/results.md" || code=$?
fi
if [[ -n $scale ]]; then
  printf '\n## Cost of many flows\n\n' >>"$out/results.md"
  "$target/release/examples/scale" 100000 1000000 5000000 >>"$out/results.md" || code=$?
fi
if [[ -n $new_flows ]]; then
  printf '\n## Rate of new flows\n\n' >>"$out/results.md"
  "$target/release/examples/new_flows" 30000 60000 >>"$out/results.md" || code=$?
fi
cat "$out/results.md"
[[ ! -s $out/results.md ]] || echo "wrote $out/results.md" >&2
exit "$code"
