#!/usr/bin/env bash
# A maintenance night: three nodes under systemd carry CONNECTIONS forwarded connections (default: 180 000). Each node in turn gets a new
# package, needrestart runs, and the node is restarted; the next follows as soon as systemd reports it ready. No connection may be lost.
# Packages GUIDEWAY_BINARY (default: the debug build). Needs root.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."

if [[ ${1:-} != --inside ]]; then
  exec unshare --net "$0" --inside "$(scripts/package/debian-root.sh iproute2 needrestart)"
fi

archive=$2
work=$(mktemp --directory)
children=()
declare -A init
source scripts/package/container.sh

clean_up() {
  kill "${children[@]}" 2>/dev/null || true
  wait
  rm -rf --one-file-system "$work"
  remove_cgroups
}

report() {
  echo "FAILED at line $1: $2"
  for number in "${!init[@]}"; do on "$number" journalctl --unit guideway --no-pager --lines 15; done
}
trap clean_up EXIT
trap 'report "$LINENO" "$BASH_COMMAND"' ERR

# eventually COMMAND...
eventually() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || return 1
    sleep 0.2
  done
}

# on NUMBER COMMAND...
on() { nsenter --all --target "${init[$1]}" env -i PATH=/usr/sbin:/usr/bin "${@:2}"; }

main_pid() { on "$1" systemctl show --value --property MainPID guideway; }

# start_box NUMBER
start_box() {
  local root=$work/box-$1
  mkdir "$root"
  tar -C "$root" -xf "$archive"
  cp "$work"/{1,2}.deb "$root/root"
  printf '[Match]\nName=host0\n[Network]\nAddress=192.0.2.%s/24\nGateway=192.0.2.254\n' "$1" >"$root/etc/systemd/network/10-host0.network"
  systemctl --quiet --root="$root" enable systemd-networkd
  become_container "$root" --network-bridge=switch >"$work/console-$1" 2>&1 &
  children+=($!)
  eventually pgrep --parent $! --exact systemd
  init[$1]=$(pgrep --parent $! --exact systemd)
  eventually on "$1" sh -c 'ip address | grep 192.0.2. && systemctl is-active multi-user.target'
  on "$1" dpkg --install /root/1.deb >/dev/null
}

start_cluster() {
  local token number
  on 1 guideway init --name box-1 --address 192.0.2.1 >/dev/null
  on 1 systemctl start guideway
  token=$(on 1 guideway invite --nodes 2 | tail -n 1)
  for number in 2 3; do
    on "$number" guideway join --name "box-$number" --address "192.0.2.$number" --token "$token" >/dev/null
    on "$number" systemctl start guideway
  done
  on 1 guideway pool create public 192.0.2.100 >/dev/null
  on 1 guideway expose echo --port 7 --to=192.0.2.254:{7000..7011} >/dev/null 2>&1
  eventually on 1 guideway status --check
}

for revision in 1 2; do
  GUIDEWAY_BINARY=${GUIDEWAY_BINARY:-${CARGO_TARGET_DIR:-target}/debug/guideway} PACKAGE_DIR=$work/packages PACKAGE_REVISION=$revision \
    PACKAGE_FORMATS=deb PACKAGE_GZIP_LEVEL=1 DEBEMAIL=test@example.com scripts/package.sh >/dev/null
  mv "$work"/packages/*.deb "$work/$revision.deb"
done
ip link set lo up
ip link add switch address 02:00:00:00:00:fe up type bridge
for last in 254 {201..212}; do ip address add "192.0.2.$last/24" dev switch; done
coproc load { exec python3 -B scripts/package/night_load.py "${CONNECTIONS:-180000}"; }
children+=("$!")

# ask_load STEP: the load runs the step, and answers with one line.
ask_load() {
  local line
  echo "$1" >&"${load[1]}"
  read -r line <&"${load[0]}"
  echo "$line"
  [[ $line == ok:* ]]
}

for number in 1 2 3; do start_box "$number"; done
start_cluster
ask_load open
for number in 1 2 3; do
  began=$SECONDS
  pid=$(main_pid "$number")
  on "$number" dpkg --install /root/2.deb >/dev/null
  eventually on "$number" test ! -e "/proc/$pid"
  # As after an update of a library.
  on "$number" sh -ec 'cd /lib/*-linux-gnu; cp libgcc_s.so.1 new; mv new libgcc_s.so.1'
  pid=$(main_pid "$number")
  on "$number" needrestart -v -l -r a >"$work/needrestart" 2>&1
  grep --quiet guideway.service "$work/needrestart" || { cat "$work/needrestart" && false; }
  [[ $(main_pid "$number") == "$pid" ]]
  on "$number" systemctl restart guideway
  [[ $(on "$number" journalctl --unit guideway) == *' stopped '* ]]
  echo "ok: box-$number was upgraded and restarted in $((SECONDS - began)) s"
done
ask_load check
# Without the upgrades between them, the restarts follow each other at once.
for number in 1 2 3; do on "$number" systemctl restart guideway; done
ask_load check
echo passed
