#!/usr/bin/env bash
# Lints the role, and runs it over SSH against four containers on a private network. Packages GUIDEWAY_BINARY (default: the debug
# build). ANSIBLE_VERSIONS has the releases of ansible-core to install from PyPI. Needs root, and what `make test-lab` installs.
set -Eeuo pipefail
cd "$(dirname "$0")/../../.."
export LC_ALL=C.UTF-8

if [[ ${1:-} != --inside ]]; then
  packages=(ansible-core ansible-lint apt-utils gnupg openssh-client)
  if ! dpkg --status "${packages[@]}" >/dev/null 2>&1; then
    apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}"
  fi
  (cd deploy/ansible && ansible-lint --offline --profile production)
  archive=$(scripts/package/debian-root.sh apt iproute2 openssh-server python3-apt xz-utils)
  for release in ${ANSIBLE_VERSIONS:-2.14 2.19}; do
    environment=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tools/ansible-$release")
    if [[ ! -x $environment/bin/ansible-playbook ]]; then
      /usr/bin/python3 -m venv "$environment"
      "$environment/bin/pip" install --quiet "ansible-core==$release.*"
    fi
    echo "ansible-core $release"
    PATH=$environment/bin:$PATH unshare --net "$0" --inside "$archive"
  done
  exit
fi

archive=$2
work=$(mktemp --directory)
# apt downloads as another user.
chmod 755 "$work"
children=()
source scripts/package/container.sh
export GNUPGHOME=$work/gnupg ANSIBLE_HOME=$work/ansible ANSIBLE_PIPELINING=true ANSIBLE_DISPLAY_SKIPPED_HOSTS=false
export ANSIBLE_SSH_ARGS="-F $work/ssh_config"

clean_up() {
  kill "${children[@]}" 2>/dev/null || true
  wait
  gpgconf --kill all
  rm -rf --one-file-system "$work"
  remove_cgroups
}
trap clean_up EXIT
trap 'echo "FAILED at line $LINENO: $BASH_COMMAND"; tail -n 40 "$work/play.log"' ERR

# eventually COMMAND...
eventually() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline))
    sleep 0.2
  done
}

# on NUMBER COMMAND
on() { ssh -n -F "$work/ssh_config" "192.0.2.$1" "$2"; }

# package REVISION
package() {
  GUIDEWAY_BINARY=${GUIDEWAY_BINARY:-${CARGO_TARGET_DIR:-target}/debug/guideway} PACKAGE_DIR=$work/packages PACKAGE_REVISION=$1 \
    PACKAGE_FORMATS=deb PACKAGE_GZIP_LEVEL=1 DEBEMAIL=test@example.com PACKAGE_SIGNING_KEY=test@example.com scripts/package.sh >/dev/null
  deb=$(echo "$work"/packages/guideway_*-"$1"_*.deb)
  version=$(dpkg-deb --field "$deb" Version)
}

start_network() {
  ip link set lo up
  ip link add switch up type bridge
  ip address add 192.0.2.254/24 dev switch
  ssh-keygen -q -t ed25519 -N '' -f "$work/id"
  printf '%s\n' 'User root' "IdentityFile $work/id" "UserKnownHostsFile $work/known_hosts" 'StrictHostKeyChecking accept-new' \
    'LogLevel error' 'ControlMaster auto' 'ControlPersist 30' "ControlPath $work/%h" >"$work/ssh_config"
  python3 -m http.server --bind 192.0.2.254 --directory "$work/packages/repository" 80 2>/dev/null >&2 &
  children+=($!)
  # shellcheck disable=SC2016  # Perl's variables
  perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(LocalAddr => "192.0.2.254:7007", Listen => 9) or die $!;
    while ($c = $s->accept) { if (fork) { close $c; next } print $c $_ while <$c>; exit }' &
  children+=($!)
}

# start_box NUMBER
start_box() {
  local root=$work/box-$1
  mkdir "$root"
  tar -C "$root" -xf "$archive"
  install -D -m 600 "$work/id.pub" "$root/root/.ssh/authorized_keys"
  # No route leads to Debian's mirrors.
  rm -f "$root"/etc/apt/sources.list "$root"/etc/apt/apt.conf.d/*mmdebstrap
  printf '[Match]\nName=host0\n[Network]\nAddress=192.0.2.%s/24\nGateway=192.0.2.254\n' "$1" >"$root/etc/systemd/network/10-host0.network"
  systemctl --quiet --root="$root" enable systemd-networkd
  become_container "$root" --network-bridge=switch >"$work/console-$1" 2>&1 &
  children+=($!)
  eventually on "$1" true
}

# inventory BOXES VARIABLES: the variables are the contents of a YAML flow mapping.
inventory() {
  local number hosts=''
  for number in $(seq "$1"); do hosts+="box-$number: {ansible_host: 192.0.2.$number}, "; done
  hosts=${hosts/192.0.2.4/192.0.2.4, guideway_witness: true}
  echo "guideway: {hosts: {$hosts}, vars: {ansible_become: false, guideway_manifests: [$work/route.yaml], $2}}" >"$work/inventory.yml"
}

play() { ansible-playbook --inventory "$work/inventory.yml" deploy/ansible/site.yml "$@" </dev/null >"$work/play.log" 2>&1; }
fails() { ! "$@"; }
logged() { grep --quiet "$@" "$work/play.log"; }
changed_nothing() { logged 'changed=0' && ! logged 'changed=[1-9]'; }
pids() { for number in 1 2 3; do echo "box-$number $(on "$number" 'systemctl show --value --property MainPID guideway')"; done; }
live_nodes() { on 1 'guideway status --output json' | grep --count '"live": true'; }

connections_echo() {
  local descriptor line
  for descriptor in "${connections[@]}"; do
    echo hello >&"$descriptor"
    read -r -t 30 line <&"$descriptor"
    [[ $line == hello ]]
  done
}

forms_a_cluster() {
  inventory 3 "guideway_package: $deb"
  play --check
  fails on 1 'test -e /etc/guideway'
  play -vvv
  [[ $(live_nodes) == 3 ]]
  fails logged gwj1_
  on 1 'test -s /var/log/guideway/audit.log && test ! -e /var/lib/guideway/audit.log'
  for number in 1 2 3; do
    exec {descriptor}<>"/dev/tcp/192.0.2.$number/7"
    connections+=("$descriptor")
  done
  connections_echo
  play
  changed_nothing
  echo 'ok: the role forms a cluster that serves, logs no token, and changes nothing in a second run'
}

upgrades_in_place() {
  local before
  before=$(pids)
  package 2
  source="guideway_repository: 'http://192.0.2.254', guideway_version: '$version', guideway_finalize: true, guideway_accept_changes: true"
  gpg --quiet --batch --passphrase '' --quick-generate-key other@example.com ed25519
  gpg --armor --export other@example.com >"$work/other.asc"
  inventory 3 "$source, guideway_repository_key: $work/other.asc"
  fails play
  logged NO_PUBKEY
  source+=", guideway_repository_key: $work/packages/repository/guideway.asc"
  inventory 3 "$source"
  play
  [[ $(on 3 'dpkg-query --show guideway') == *"$version" ]]
  fails grep --line-regexp --fixed-strings "$before" <<<"$(pids)"
  connections_echo
  echo 'ok: apt refuses another key, and an upgrade from the repository keeps the connections'
}

stops_at_the_first_failure() {
  local before
  before=$(pids)
  inventory 3 "$source, guideway_config: {log: {levle: debug}}"
  fails play
  logged levle
  # This one passes validation, but port 22 is in use.
  inventory 3 "$source, guideway_config: {metrics: {listen: '0.0.0.0:22'}}"
  fails play
  for number in 1 2 3; do fails on "$number" 'grep :22 /etc/guideway/guideway.toml'; done
  [[ $(pids) == "$before" ]]
  source+=', guideway_config: {data: {idle_timeout: 2h}, failover: {hooks: {provider: /bin/true, other: /bin/false}}}'
  inventory 3 "$source"
  play
  [[ $(pids) != "$before" ]]
  connections_echo
  echo 'ok: a bad configuration stops at the first node and is undone; a good one applies in place'
}

extends_the_cluster() {
  start_box 4
  inventory 4 "$source"
  play --limit box-4
  [[ $(live_nodes) == 4 ]]
  [[ $(on 1 'guideway status --output json' | grep --count '"witness": true') == 1 ]]
  play
  changed_nothing
  sed -i 's/port: 7007/port: 7008/' "$work/route.yaml"
  play --check
  logged 'changed=1'
  fails play
  logged 'no endpoint responds'
  [[ $(on 1 'guideway get backend echo -o yaml') == *7007* ]]
  echo 'ok: a witness joins with --limit, and a manifest that stops traffic is rolled back'
}

connections=()
touch "$work/play.log"
mkdir -m 700 "$GNUPGHOME"
gpg --quiet --batch --passphrase '' --quick-generate-key test@example.com ed25519
sed 's/127.0.0.1/192.0.2.254/' scripts/package/route.yaml >"$work/route.yaml"
package 1
start_network
for number in 1 2 3; do start_box "$number"; done
forms_a_cluster
upgrades_in_place
stops_at_the_first_failure
extends_the_cluster
echo passed
