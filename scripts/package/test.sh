#!/usr/bin/env bash
# Packages GUIDEWAY_BINARY (default: the debug build) and tests the package in a fresh Debian root with a private network. Needs root.
#   test.sh chroot   install, run a route, purge
#   test.sh systemd  boot the root with systemd-nspawn: readiness, access log, reload, package upgrade, watchdog, removal
#   test.sh rpm      the same with the RPM, which Debian's rpm installs
set -euo pipefail
cd "$(dirname "$0")/../.."
mode=${1:-}
case $mode in
chroot) format=deb extra=() ;;
systemd) format=deb extra=(iproute2) ;;
rpm) format=rpm extra=(iproute2 rpm) ;;
*)
  echo "usage: $0 chroot|systemd|rpm" >&2
  exit 2
  ;;
esac

work=$(mktemp --directory)
root=$work/root
source scripts/package/container.sh
trap 'rm -rf --one-file-system "$work"; remove_cgroups' EXIT
mkdir "$root"
archive=$(scripts/package/debian-root.sh "${extra[@]}")
tar -C "$root" -xf "$archive"
install -D -m 644 -t "$root/test" scripts/package/{checks.sh,route.yaml}

# package REVISION
package() {
  GUIDEWAY_BINARY=${GUIDEWAY_BINARY:-${CARGO_TARGET_DIR:-target}/debug/guideway} PACKAGE_DIR=$work PACKAGE_REVISION=$1 \
    PACKAGE_FORMATS=$format DEBEMAIL=test@example.com PACKAGE_GZIP_LEVEL=1 scripts/package.sh >/dev/null
  mv "$work"/*."$format" "$root/test/$1.$format"
}

package 1
if [[ $mode == chroot ]]; then
  # Every process ends with the PID namespace.
  # shellcheck disable=SC2016  # the inner shell expands it
  unshare --net --pid --fork --kill-child --mount-proc="$root/proc" sh -ec \
    'ip link set lo up; exec env -i PATH=/usr/sbin:/usr/bin chroot "$1" bash /test/checks.sh chroot' - "$root"
  exit
fi

package 2
cat >"$root/etc/systemd/system/checks.service" <<'END'
[Unit]
SuccessAction=exit
FailureAction=exit

[Service]
Type=oneshot
ExecStart=bash /test/checks.sh systemd
TimeoutStartSec=5min
StandardOutput=file:/test/output
END
(become_container "$root" --private-network -- --unit=checks.service) >"$work/console" 2>&1 || tail -n 20 "$work/console"
cat "$root/test/output"
[[ $(tail -n 1 "$root/test/output") == passed ]]
