#!/usr/bin/env bash
# Runs inside the Debian root that test.sh prepares, which has its own network namespace.
set -Eeuo pipefail
[[ -e /test/1.deb ]] || {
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

install_and_init() {
  dpkg --install /test/1.deb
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
  dpkg --purge guideway
  [[ ! -e /usr/bin/guideway && -e $config && -e /var/lib/guideway/admin.kubeconfig ]]
  echo 'ok: purging keeps the data'
}

in_chroot() {
  local file command unit=/lib/systemd/system/guideway.service
  install_and_init
  for file in man/man1/guideway{,-init,-sessions-list}.1.gz bash-completion/completions/guideway \
    zsh/vendor-completions/_guideway fish/vendor_completions.d/guideway.fish doc/guideway/operations.md; do
    ls "/usr/share/$file"
  done
  guideway check-config --config /usr/share/doc/guideway/examples/guideway.toml >/dev/null
  logrotate --debug /etc/logrotate.d/guideway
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

failed_upgrade() {
  local old
  old=$(property MainPID)
  cp "$config" /test/good.toml
  echo 'no_such_key = 1' >>"$config"
  if dpkg --install /test/2.deb >/test/dpkg.log 2>&1; then false; fi
  cat /test/dpkg.log
  [[ $(property MainPID) == "$old" ]]
  echoes
  echo 'ok: a bad configuration fails the upgrade and leaves the old process serving'
  cp /test/good.toml "$config"
  hands_over dpkg --configure guideway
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

under_systemd() {
  install_and_init
  [[ $(</proc/sys/net/ipv4/ip_local_port_range) == 10240*65535 ]]
  systemctl enable --now guideway
  guideway status
  echo 'ok: the API answers once the unit has started'
  route
  eventually 30 grep '"event":"close"' /var/log/guideway/access.log
  [[ $(journalctl --unit guideway) != *'"event":"close"'* ]]
  logrotate --force /etc/logrotate.d/guideway
  eventually 30 test -e /var/log/guideway/access.log
  [[ -s /var/log/guideway/access.log.1 ]]
  echo 'ok: the access log stays out of the journal, and rotates'
  exec 3<>/dev/tcp/127.0.0.1/7
  echoes
  hands_over systemctl reload guideway
  hands_over dpkg --install /test/2.deb
  failed_upgrade
  exec 3>&-
  audit_log
  backup_and_support_bundle
  watchdog
  purge
  [[ $(property ActiveState) == inactive ]]
}

if [[ $mode == systemd ]]; then under_systemd; else in_chroot; fi
echo passed
