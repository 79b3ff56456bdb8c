#!/usr/bin/env bash
# Runs inside the Debian root that test.sh prepares, which has its own network namespace.
set -Eeuo pipefail
[[ -e /test/1.deb || -e /test/1.rpm ]] || {
  echo 'run scripts/package/test.sh instead' >&2
  exit 2
}
mode=$1
config=/etc/guideway/guideway.toml

report() {
  echo "FAILED at line $1: $2"
  if [[ $mode == systemd ]]; then journalctl --unit guideway --no-pager --lines 60; else cat /test/node.log; fi
}
trap 'report "$LINENO" "$BASH_COMMAND"' ERR

# eventually SECONDS COMMAND...
eventually() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" >/test/last 2>&1; do
    ((SECONDS < deadline)) || {
      echo "timed out: ${*:2}: $(</test/last)"
      return 1
    }
    sleep 0.1
  done
}

# Whether the connection on descriptor 3 echoes a line.
echoes() {
  local line
  echo hello >&3 && read -r -t 20 line <&3 && [[ $line == hello ]]
}

new_connection_echoes() (
  exec 3<>/dev/tcp/127.0.0.1/7 && echoes
)

property() { systemctl show --value --property "$1" guideway; }
differs() { [[ $(property "$1") != "$2" ]]; }

# install_package REVISION. The RPM database does not know Debian's libraries.
install_package() {
  if [[ -e /test/1.rpm ]]; then rpm --upgrade --nodeps --replacepkgs "/test/$1.rpm"; else dpkg --install "/test/$1.deb"; fi
}

install_and_init() {
  install_package 1
  guideway init --name box-1 --address 127.0.0.1
  # shellcheck disable=SC2016  # Perl's variables
  perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(LocalAddr => "127.0.0.1:7007", Listen => 9) or die $!;
    while ($c = $s->accept) { if (fork) { close $c; next } print $c $_ while <$c>; exit }' &
}

route() {
  eventually 30 guideway apply -f /test/route.yaml
  eventually 30 new_connection_echoes
  echo 'ok: a route carries traffic'
}

audit_log() {
  eventually 30 grep '"event":"write"' /var/log/guideway/audit.log
  [[ ! -e /var/lib/guideway/audit.log ]]
  echo 'ok: the audit log is apart from the keys'
}

purge() {
  if [[ -e /test/1.rpm ]]; then rpm --erase guideway; else dpkg --purge guideway; fi
  [[ ! -e /usr/bin/guideway && -e $config && -e /var/lib/guideway/admin.kubeconfig ]]
  echo 'ok: purging keeps the data'
}

in_chroot() {
  local file command unit=/lib/systemd/system/guideway.service
  install_and_init
  for file in man/man1/guideway{,-init,-sessions-list}.1.gz bash-completion/completions/guideway \
    zsh/vendor-completions/_guideway fish/vendor_completions.d/guideway.fish doc/guideway/operations/cluster.md; do
    ls "/usr/share/$file"
  done
  guideway check-config --config /usr/share/doc/guideway/examples/guideway.toml >/dev/null
  ls /etc/fail2ban/{action,filter}.d/guideway.conf
  systemd-analyze verify guideway.service
  # The unit's own command line and environment.
  read -r -a command < <(sed -n 's/^Environment=//p' "$unit" | tr '\n' ' ' && sed -n 's/^ExecStart=//p' "$unit")
  mkdir /var/log/guideway
  env "${command[@]}" >/test/node.log 2>&1 &
  route
  eventually 30 grep '"event":"close"' /var/log/guideway/access.log
  [[ $(</test/node.log) != *'"event":"close"'* ]]
  echo 'ok: the access log goes to its file'
  audit_log
  purge
}

# hands_over COMMAND...: the command replaces the main process, and the open connection survives.
hands_over() {
  local old
  old=$(property MainPID)
  "$@"
  differs MainPID "$old"
  eventually 30 test ! -e "/proc/$old"
  [[ $(readlink "/proc/$(property MainPID)/exe") == /usr/bin/guideway ]]
  echoes
  [[ $(property ActiveState) == active && $(property NRestarts) == 0 ]]
  echo "ok: $* keeps a connection"
}

# The host is as an earlier version without these settings has left it.
upgrade_applies_kernel_settings() {
  local table tables=(/proc/sys/net/ipv{4,6}/neigh) range=/proc/sys/net/ipv4/ip_local_port_range
  sed -i /ip_local_port_range/d /etc/sysctl.d/10-tuning.conf
  echo '32768 60999' >"$range"
  # Only the host's network namespace has the limits of the neighbour tables, so plain files take their place.
  for table in "${tables[@]}"; do
    mount -t tmpfs tmpfs "$table"
    mkdir "$table/default"
    echo 1024 >"$table/default/gc_thresh3"
  done
  hands_over install_package 2
  [[ $(<"$range") == 10240$'\t'65535 ]]
  for table in "${tables[@]}"; do
    [[ $(<"$table/default/gc_thresh3") == 16384 ]]
    umount "$table"
  done
  echo 'ok: an upgrade applies the kernel settings'
  echo '2048 65535' >"$range"
  hands_over install_package 2
  [[ $(<"$range") == 2048$'\t'65535 && $(</proc/sys/net/core/somaxconn) == 65535 ]]
  echo 'ok: an upgrade keeps a kernel setting that was changed by hand'
}

failed_upgrade() {
  local old
  old=$(property MainPID)
  cp "$config" /test/good.toml
  echo 'no_such_key = 1' >>"$config"
  # rpm reports a failed scriptlet as a warning.
  if install_package 2 >/test/install.log 2>&1; then [[ -e /test/1.rpm ]]; fi
  grep 'the in-place upgrade failed' /test/install.log
  [[ $(property MainPID) == "$old" ]]
  echoes
  echo 'ok: a bad configuration fails the upgrade and leaves the old process serving'
  cp /test/good.toml "$config"
  if [[ -e /test/1.rpm ]]; then hands_over systemctl reload guideway; else hands_over dpkg --configure guideway; fi
}

# The node waits for the open connection, so systemd must wait for the node.
stop_after_a_reload() {
  systemctl stop guideway 3>&- &
  eventually 30 sh -c 'journalctl --unit guideway | grep "shutting down"'
  echoes
  exec 3>&-
  wait $!
  [[ $(property Result) == success && $(journalctl --unit guideway) == *' stopped '*sessions_ended=1* ]]
  systemctl start guideway
  echo 'ok: a stop after a reload is graceful'
}

watchdog() {
  eventually 40 differs WatchdogTimestampMonotonic "$(property WatchdogTimestampMonotonic)"
  echo 'ok: the new process feeds the watchdog'
  kill -STOP "$(property MainPID)"
  eventually 60 differs NRestarts 0
  eventually 30 new_connection_echoes
  [[ $(journalctl --unit guideway) == *'Watchdog timeout'* ]]
  echo 'ok: the watchdog restarts a frozen node'
}

backup_and_support_bundle() {
  printf '\n[backup]\ninterval = "1h"\n' >>"$config"
  systemctl reload guideway
  eventually 30 guideway backup verify /var/lib/guideway-backups --identity /var/lib/guideway/identity
  guideway support-bundle --to /test/bundle.tar.gz
  tar -xzOf /test/bundle.tar.gz guideway-support/nodes/box-1/{check-host.txt,network/interfaces.txt} >/dev/null
  echo 'ok: scheduled backups and support bundles work in the sandbox'
}

network() {
  tc qdisc show && ip -brief address && ip rule && ip route show table all && ip neighbour show proxy && tc filter show dev data ingress &&
    tc filter show dev data egress && tc filter show dev lo ingress && tc filter show dev lo egress
}

has_network() { diff <(echo "$1") <(network); }
has_program() { [[ $(network) == *bpf* || $(ls -l "/proc/$(property MainPID)/fd") == *bpf_link* ]]; }

purge_while_forwarding() {
  local before
  echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
  ip link add data type veth peer name switch
  ip address add 192.0.2.1/24 dev data
  ip link set data up
  ip link set switch up
  ip address add 192.0.2.4/24 dev switch
  before=$(network)
  guideway pool create public 192.0.2.100
  guideway expose forwarded --port 7 --to 192.0.2.5:7007 --check none --forwarding NAT || true
  eventually 30 has_program
  eventually 30 sh -c 'ip address | grep 192.0.2.100/'
  # A node that was killed cannot clean up by itself.
  systemctl kill --signal=KILL guideway
  systemctl stop guideway
  systemctl reset-failed
  purge
  eventually 5 has_network "$before"
  [[ ! -L /etc/systemd/system/multi-user.target.wants/guideway.service ]]
  echo 'ok: no address, rule, route, qdisc or filter is left'
}

under_systemd() {
  echo 'net.core.somaxconn = 65535' >/etc/sysctl.d/10-tuning.conf
  /lib/systemd/systemd-sysctl --prefix=net.core.somaxconn
  install_and_init
  [[ $(</proc/sys/net/ipv4/ip_local_port_range) == 10240*65535 ]]
  echo 'net.ipv4.ip_local_port_range = 1024 65535' >>/etc/sysctl.d/10-tuning.conf
  /lib/systemd/systemd-sysctl --prefix=net.core.somaxconn --prefix=net.ipv4.ip_local_port_range
  [[ $(</proc/sys/net/core/somaxconn) == 65535 && $(</proc/sys/net/ipv4/ip_local_port_range) == 1024$'\t'65535 ]]
  echo "ok: an administrator's kernel settings stay"
  systemctl enable --now guideway
  guideway status
  echo 'ok: the API answers once the unit has started'
  route
  eventually 30 grep '"event":"close"' /var/log/guideway/access.log
  [[ $(journalctl --unit guideway) != *'"event":"close"'* ]]
  echo 'ok: the access log stays out of the journal'
  eventually 30 compgen -G '/var/lib/guideway-backups/*.backup'
  echo 'ok: the node backs up by itself'
  exec 3<>/dev/tcp/127.0.0.1/7
  echoes
  hands_over systemctl reload guideway
  upgrade_applies_kernel_settings
  failed_upgrade
  stop_after_a_reload
  audit_log
  backup_and_support_bundle
  watchdog
  purge_while_forwarding
  [[ $(property ActiveState) == inactive ]]
}

if [[ $mode == systemd ]]; then under_systemd; else in_chroot; fi
echo passed
