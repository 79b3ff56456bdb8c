#!/usr/bin/env bash
# The entry point of all benchmarks: installs and builds what one of them needs, and runs it. README.md has the methods.
# shellcheck disable=SC2031  # test-build.sh gives target the same value
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

# NAME|ARGUMENTS|DESCRIPTION. The function bench_NAME runs each, and a Python program explains its own options.
benchmarks='proxy|FIGURES [OPTION...]|speed, CPU and memory of the proxy beside HAProxy and nginx
ratios|[RESULTS]|compares the saved results of proxy with the best peer, the goals and another build
turns|FIGURE PEER... [OPTION...]|differences of a few percent between proxies or builds
tls_requests|PEER... [OPTION...]|requests on kept-alive TLS connections, and their latency while routes are added
health_cost|PEER... [OPTION...]|CPU for health checks of 6 000 endpoints
forwarding|[OPTION...]|CPU that kernel forwarding adds, beside HAProxy and nftables NAT
firewall|[OPTION...]|CPU that the first packet of a flow pays for passing the firewall in mode Auto
floods|[OPTION...]|SYN, ACK and UDP floods on a forwarded listener
source_ports|[OPTION...]|the rate of NAT connections at which a source address runs out of ports
packet_cost|[OTHER_BPF_OBJECT]|nanoseconds per packet in the BPF program
scale|[FLOWS...]|memory, sweep, join and upgrade with up to five million idle flows; needs 8 GiB
new_flows|[RATE...]|new NAT flows a second, and short connections at fixed rates
short_connections|[RATE...]|CPU that user space spends on a short forwarded connection, fed without packets
auto||applications and distant clients in each forwarding mode; ONLY=TEXT selects rows
failover|[GROUP...]|floating address failover beside keepalived; takes RUNS and MINUTES
upgrade||the pause of an in-place upgrade; needs a hard limit of 20 000 file descriptors
many_services|[OPTION...]|CPU and memory with 100 and 1 000 services, beside HAProxy
route_changes|[OPTION...]|loading up to 10 000 proxied routes, and changing one beside them
affinity_cost|[OPTION...]|Raft log and memory for 100 000 clients with affinity
kubernetes||the delay of an endpoint change from Kubernetes to all nodes; takes SERVICES and RUNS
micro|[FILTER]|microbenchmarks of the pure cores'

usage() {
  local name description
  printf '%s\n' "usage: bench/run.sh NAME [ARGUMENT...], or make bench ARGS='NAME [ARGUMENT...]'" ''
  while IFS='|' read -r name _ description; do
    printf '  %-18s %s\n' "$name" "$description"
  done <<<"$benchmarks"
  printf '%s\n' '' 'NAME --help shows its arguments. GUIDEWAY_BIN names the binary to measure, by default a new release build.'
}

fail() {
  echo "bench: $*" >&2
  exit 2
}

need_root() {
  [[ $EUID -eq 0 ]] || fail "$name creates network namespaces: run it as root"
}

# need PROGRAM PACKAGE: installs the Debian package, unless the program is on the PATH already.
need() {
  command -v "$1" >/dev/null || scripts/apt.sh "$2" >&2
}

# The Python harness reads GUIDEWAY_BIN, and the programs in chaos-tests read GUIDEWAY_BINARY.
prepare_guideway() {
  if [[ -z ${GUIDEWAY_BIN:-} ]]; then
    scripts/prerequisites.sh >&2
    cargo build --release --locked --package guideway-node
    GUIDEWAY_BIN=$target/release/guideway
  fi
  [[ -f $GUIDEWAY_BIN && -x $GUIDEWAY_BIN ]] || fail "GUIDEWAY_BIN: $GUIDEWAY_BIN is not an executable file"
  GUIDEWAY_BIN=$(realpath "$GUIDEWAY_BIN")
  export GUIDEWAY_BIN GUIDEWAY_BINARY=$GUIDEWAY_BIN
}

prepare_harness() {
  need_root
  prepare_guideway
  need ip iproute2
  need openssl openssl
  need haproxy haproxy
  cargo build --release --locked --manifest-path bench/load/Cargo.toml --target-dir "$target/bench"
}

# prepare_peers ARGUMENT...: builds sozu only if an argument names it, because that takes minutes.
prepare_peers() {
  prepare_harness
  [[ -e /usr/lib/nginx/modules/ngx_stream_module.so ]] || scripts/apt.sh nginx libnginx-mod-stream >&2
  if [[ $* == *sozu* && -z ${SOZU:-} && ! -x $target/bench/bin/sozu ]]; then
    need protoc protobuf-compiler
    cargo install sozu --version 2.3.3 --locked --root "$target/bench"
  fi
}

prepare_topology() {
  prepare_harness
  need nft nftables
  need ethtool ethtool
}

# run_program PROGRAM ARGUMENT...: one of chaos-tests/programs. The subshell keeps the tests' settings out of the release build.
run_program() {
  (source scripts/test-build.sh && build_tests --bins --example schemas) >&2
  prepare_guideway
  "$target/debug/$1" "${@:2}"
}

# run_example ARGUMENT...: the example of dataplane/forwarding with the benchmark's name, which measures the source tree.
run_example() {
  need_root
  cargo run --release --locked --package guideway-forwarding --example "$name" -- "$@"
}

bench_proxy() {
  prepare_peers "$@"
  bench/bench.py "$@"
}

bench_ratios() {
  local results=${1:-$target/bench/results.json}
  [[ -e $results ]] || fail "$results does not exist: run the benchmark proxy first"
  bench/ratios.py "$results" "${@:2}"
}

bench_turns() {
  prepare_peers "$@"
  bench/turns.py "$@"
}

bench_tls_requests() {
  prepare_peers "$@"
  bench/tls_requests.py "$@"
}

bench_health_cost() {
  prepare_peers "$@"
  bench/health_cost.py "$@"
}

bench_forwarding() {
  prepare_topology
  bench/forwarding.py "$@"
}

bench_firewall() {
  prepare_topology
  bench/firewall.py "$@"
}

bench_floods() {
  prepare_topology
  bench/floods.py "$@"
}

bench_source_ports() {
  prepare_topology
  bench/source_ports.py "$@"
}

bench_packet_cost() {
  run_example "$@"
}

bench_scale() {
  (($# > 0)) || set -- 100000 1000000 5000000
  run_example "$@"
}

bench_new_flows() {
  (($# > 0)) || set -- 30000 60000
  run_example "$@"
}

bench_short_connections() {
  (($# > 0)) || set -- 300000
  run_example "$@"
}

bench_auto() {
  need_root
  (source scripts/lab.sh && scripts/apt.sh "${lab_packages[@]}" dnsperf) >&2
  run_program transparency
}

bench_failover() {
  need_root
  scripts/apt.sh bird2 curl frr iproute2 keepalived nftables >&2
  run_program failover "$@"
}

bench_upgrade() {
  run_program upgrade-pause
}

bench_many_services() {
  prepare_topology
  bench/many_services.py "$@"
}

bench_route_changes() {
  prepare_guideway
  bench/route_changes.py "$@"
}

bench_affinity_cost() {
  prepare_guideway
  bench/affinity_cost.py "$@"
}

bench_kubernetes() {
  need_root
  prepare_guideway
  source scripts/lab.sh
  prepare_lab install_kubernetes
  "$target/debug/kubernetes-lag"
}

bench_micro() {
  cargo bench --locked --package guideway-bench -- --warm-up-time 0.3 --measurement-time 1 --sample-size 10 "$@"
}

name=${1:---help}
if [[ $name == --help || $name == -h ]]; then
  usage
  exit
fi
shift
is_known=false
while IFS='|' read -r listed arguments description; do
  if [[ $listed == "$name" ]]; then
    is_known=true
    break
  fi
done <<<"$benchmarks"
$is_known || fail "unknown benchmark '$name'; choose from: $(cut -d'|' -f1 <<<"$benchmarks" | paste -sd' ')"

# Help needs neither root nor a build.
if [[ " $* " == *' --help '* || " $* " == *' -h '* ]]; then
  program=bench/${name/#proxy/bench}.py
  [[ ! -e $program ]] || exec "$program" --help
  printf '%s\n' "usage: bench/run.sh $name${arguments:+ $arguments}" '' "$description"
  exit
fi
[[ -n $arguments || $# -eq 0 ]] || fail "$name takes no arguments, and got: $*"
[[ $arguments != [A-Z]* || $# -gt 0 ]] || fail "$name needs arguments: $arguments; see bench/run.sh $name --help"
"bench_$name" "$@"
