#!/usr/bin/env bash
# Prints the path of a tar archive of a minimal Debian system with systemd. The first call builds it with mmdebstrap, from this
# machine's release and apt sources. Arguments are further packages, and ARCH is another architecture than the machine's. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."

suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
cache=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tmp")
packages=$(IFS=, && echo "systemd${1:+,$*}")
archive=$cache/debian-$suite-${ARCH:+$ARCH-}${packages//,/-}.tar
mkdir -p "$cache"
exec 9>"$archive.lock"
flock 9

sources() {
  # shellcheck disable=SC2016  # apt expands these
  apt-get indextargets --no-release-info --format 'deb $(REPO_URI) $(RELEASE) main' 'Identifier: Packages' 'Component: main' |
    grep -E " $suite(-updates|-security)? main$" | sort --unique
}

if [[ ! -e $archive ]]; then
  list=$(sources) || {
    echo "debian-root: this machine's apt sources have no main component of $suite" >&2
    exit 1
  }
  # The machine's proxy and other download settings apply too.
  settings=$(apt-config dump --no-empty Acquire | grep -E '^Acquire::(https?::|Check-|Retries)' || true)
  mmdebstrap --quiet --variant=essential --include="$packages" --format=tar ${ARCH:+"--architectures=$ARCH"} ${settings:+"--aptopt=$settings"} \
    "$suite" "$archive.partial" - <<<"$list" >&2
  mv "$archive.partial" "$archive"
fi
echo "$archive"
