# shellcheck shell=bash
# The set-up of the tests that run as root: servers, clients, the build and cargo-nextest.

source scripts/test-build.sh
source scripts/go-flags.sh

lab_packages=(
  # Hosts and networks.
  bird2 ca-certificates curl dbus-daemon ethtool firewalld frr iproute2 libnss3-tools netcat-openbsd nftables openssl systemd tcpdump
  iptables ufw
  # Servers and their clients.
  bind9 bind9-dnsutils certbot chromium chrony etcd-server fail2ban freeradius freeradius-utils galera-4 mariadb-server mosquitto mosquitto-clients
  ngtcp2-client ngtcp2-server patroni postfix postgresql prometheus python3 python3-etcd python3-grpcio python3-venv redis-server rsync
  libnfs-utils nfs-ganesha nfs-ganesha-mem pgbouncer rsyslog rsyslog-gnutls sip-tester strongswan-charon strongswan-swanctl
  # The load balancers that imports are compared with.
  haproxy keepalived libnginx-mod-stream nginx
  # Packages and containers.
  dpkg-dev lintian mmdebstrap podman rpm runc systemd-container
)

# Installs the programs that every lab may call, and exports their paths.
install_tools() {
  scripts/apt.sh "${lab_packages[@]}"
  NEXTEST_BINARY=${NEXTEST_BINARY:-$(scripts/conda.sh cargo-nextest cargo-nextest=0.9.132)}
  KUBECTL=$(scripts/kubectl.sh)
  GO=$(scripts/go.sh)
  export KUBECTL GO
}

# Tests in a network namespace cannot download these.
install_clients() {
  local client
  # Debian 12 has an OpenSSH without PerSourcePenalties.
  OPENSSH_BIN=$(dirname "$(scripts/conda.sh sshd openssh=9.9p1)")
  VALKEY_SERVER=$(scripts/conda.sh valkey-server valkey-server=9.1.0)
  export OPENSSH_BIN VALKEY_SERVER
  for client in aioquic pebble gateway-api; do
    "scripts/$client.sh" >/dev/null
  done
}

# KUBERNETES_BIN may name a directory with kube-apiserver, kube-controller-manager, kube-proxy and etcd.
install_kubernetes() {
  local server
  scripts/apt.sh iptables
  if [[ -z ${KUBERNETES_BIN:-} ]]; then
    server=$(scripts/conda.sh kube-proxy kubernetes-server=1.34.3 kubernetes-node=1.34.3 etcd)
    KUBERNETES_BIN=${server%/*}
  fi
  GATEWAY_API_DIR=$(scripts/gateway-api.sh)
  export KUBERNETES_BIN GATEWAY_API_DIR
}

install_qemu() {
  scripts/apt.sh cpio e2fsprogs kmod qemu-system-x86 xz-utils
}

# prepare_lab INSTALL TEST_TARGET_OPTION...: builds the programs and these test targets, which `run_tests` then selects from. The
# function INSTALL runs beside the build, so that nothing is compiled or installed beside a lab.
prepare_lab() {
  if [[ $EUID -ne 0 ]]; then
    echo 'These tests install servers and create network namespaces: run them as root. "make test" needs neither.' >&2
    exit 1
  fi
  test_targets=("${@:2}")
  build_tests --bins --example schemas "${test_targets[@]}" &
  local build=$!
  install_tools
  "$1"
  wait "$build"
}

# run_tests NEXTEST_OPTION...: most tests wait for a cluster. With more than two for each core, idle nodes take most of the CPU time.
run_tests() {
  NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))} \
    "$NEXTEST_BINARY" nextest run --workspace --locked --cargo-quiet "${test_targets[@]}" "$@"
}
