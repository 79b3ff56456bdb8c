#!/usr/bin/env bash
# Installs those of the named Debian packages that are missing, which needs root. Tests run their programs as their own processes, so
# a service that a package brings is neither started nor enabled.
set -euo pipefail

missing=()
for package in "$@"; do
  [[ $(dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
done
((${#missing[@]} > 0)) || exit 0
if [[ $EUID -ne 0 ]]; then
  echo "packages are missing; as root, run: apt-get update && apt-get install -y --no-install-recommends ${missing[*]}" >&2
  exit 1
fi

enabled_services() {
  find /etc/systemd/system/multi-user.target.wants -name '*.service' -printf '%f\n' 2>/dev/null | sort || true
}

# The packages' own scripts ask it whether their services may start; 101 says no.
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy ]]; then
  trap 'rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
fi
before=$(enabled_services) code=0
export DEBIAN_FRONTEND=noninteractive
apt-get -qq -o DPkg::Lock::Timeout=300 update
apt-get -qq -o DPkg::Lock::Timeout=300 install -y --no-install-recommends "${missing[@]}" >/dev/null || code=$?
# Otherwise the next boot would close or open ports of this machine.
comm -13 <(echo "$before") <(enabled_services) | xargs --no-run-if-empty systemctl --quiet disable || true
exit "$code"
