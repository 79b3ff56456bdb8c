#!/usr/bin/env bash
# Builds a Debian package, a tarball, an RPM, an SBOM and an apt repository, and prints their paths. Needs dpkg and Python 3, for
# the RPM also rpm, and no root.
#   GUIDEWAY_BINARY        package this binary instead of building a release; it gets no SBOM, since its sources are unknown
#   PACKAGE_ARCH           amd64 or arm64; default: this machine's. deploy/README.md lists what a cross-build needs
#   PACKAGE_DIR            output directory; default: target/package
#   PACKAGE_FORMATS        default: "deb tarball rpm"; without rpmbuild "deb tarball"
#   PACKAGE_REVISION       Debian revision and RPM release; default: 1
#   PACKAGE_GZIP_LEVEL     default: 9
#   DEBFULLNAME, DEBEMAIL  the package's maintainer; default: git's user.name and user.email
#   PACKAGE_SIGNING_KEY    the GnuPG key that signs the repository; without it there is none
set -euo pipefail
umask 022

fail() {
  echo "package: $*" >&2
  exit 1
}

binary=${GUIDEWAY_BINARY:+$(realpath "$GUIDEWAY_BINARY")}
out=${PACKAGE_DIR:+$(realpath --canonicalize-missing "$PACKAGE_DIR")}
cd "$(dirname "$0")/.."
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
out=${out:-$target/package}
level=${PACKAGE_GZIP_LEVEL:-9}
email=${DEBEMAIL:-$(git config user.email || true)}
[[ $email == ?*@?* ]] || fail "the package needs its maintainer's address: set DEBEMAIL, or git's user.email"
maintainer="${DEBFULLNAME:-$(git config user.name || echo 'Guideway maintainers')} <$email>"

{ command -v dpkg-deb && command -v readelf && command -v python3; } >/dev/null ||
  fail 'dpkg, binutils and Python are needed: apt-get install -y --no-install-recommends dpkg binutils python3'
architecture=${PACKAGE_ARCH:-$(dpkg --print-architecture)}
case $architecture in
amd64) machine=x86_64 ;;
arm64) machine=aarch64 ;;
*) fail "PACKAGE_ARCH: '$architecture' must be amd64 or arm64" ;;
esac
# The binary writes its own man pages, so one for another architecture needs an emulator.
emulator=() tools='' cross=()
if [[ $machine != "$(uname -m)" ]]; then
  tools=$machine-linux-gnu-
  emulator=("qemu-$machine-static" -L "/usr/$machine-linux-gnu")
  cross=(--target "$machine-unknown-linux-gnu")
  { command -v "${tools}gcc" && command -v "${emulator[0]}"; } >/dev/null ||
    fail "a cross-build needs: apt-get install -y --no-install-recommends gcc-${machine//_/-}-linux-gnu libc6-dev-$architecture-cross qemu-user-static"
  export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=${tools}gcc"
fi
if [[ -z $binary ]]; then
  scripts/prerequisites.sh
  [[ -z $tools || -d $(rustc --print target-libdir "${cross[@]}") ]] || fail "a cross-build needs: rustup target add ${cross[1]}"
  scripts/ui.sh >&2
  cargo build --release --locked --package guideway-node --bin guideway "${cross[@]}"
  binary=$target/${tools:+${cross[1]}/}release/guideway
fi
guideway=("${emulator[@]}" "$binary")
version=$("${guideway[@]}" --version) || fail "$binary does not run as $architecture on this machine"
[[ $version == 'guideway '* ]] || fail "$binary is not Guideway: its --version is '$version'"
version=${version#guideway }
# Only the dashboard's index.html has this text.
grep --quiet --text --fixed-strings 'src="/ui/assets/' "$binary" || fail "$binary has no dashboard: run 'make ui' and build it again"
glibc=$(readelf --version-info "$binary" | grep --only-matching 'GLIBC_2\.[0-9]*' | sort --version-sort | tail -n 1)
# Debian sorts 1.0.0~rc1 before 1.0.0.
deb_version=${version//-/\~}-${PACKAGE_REVISION:-1}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# shared_files DIRECTORY: man pages, completions, the manual, the example configuration, the monitoring files and the SBOM.
shared_files() {
  local share=$1 doc=$1/doc/guideway
  mkdir -p "$share"/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d} "$doc/examples"
  "${guideway[@]}" man-pages "$share/man/man1"
  gzip -9n "$share"/man/man1/*
  "${guideway[@]}" completions bash >"$share/bash-completion/completions/guideway"
  "${guideway[@]}" completions zsh >"$share/zsh/site-functions/_guideway"
  "${guideway[@]}" completions fish >"$share/fish/vendor_completions.d/guideway.fish"
  "${guideway[@]}" check-config --explain | sed -e 's#^to = "stdout"$#to = "/var/log/guideway/access.log"#' \
    -e 's#^to = "data_dir"$#to = "/var/log/guideway/audit.log"#' >"$doc/examples/guideway.toml"
  python3 -B scripts/package_manual.py "$doc"
  install -D -m 644 -t "$share/guideway/prometheus" deploy/prometheus/{prometheus,guideway-rules}.yml
  install -D -m 644 -t "$share/guideway/grafana" deploy/grafana/guideway.json
  [[ -n ${GUIDEWAY_BINARY:-} ]] || scripts/sbom.py "${cross[@]}" >"$share/guideway/sbom.cdx.json"
  gzip -9n <CHANGELOG.md >"$doc/changelog.gz"
}

# Laid out like /usr/local.
tarball() {
  local name root
  name=guideway-$version-linux-$machine
  root=$work/$name
  install -D "$binary" "$root/bin/guideway"
  cp --recursive "$work/share" "$root"
  install -D -m 644 -t "$root/lib/systemd/system" deploy/systemd/guideway.service
  install -D -m 644 -t "$root/lib/sysctl.d" deploy/sysctl/00-guideway.conf
  cp --recursive --no-preserve=mode deploy/{fail2ban,needrestart} "$root/share/doc/guideway/examples"
  install -m 644 LICENSE "$root/share/doc/guideway"
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -cf - "$name" |
    gzip "-${level}n" >"$out/$name.tar.gz"
  echo "$out/$name.tar.gz"
}

# system_files ROOT UNIT_DIRECTORY: what the Debian package and the RPM have in common.
system_files() {
  local root=$1
  mkdir -p "$root"/{usr/bin,"$2"}
  "${tools}strip" --remove-section=.comment -o "$root/usr/bin/guideway" "$binary"
  chmod 755 "$root/usr/bin/guideway"
  cp --recursive "$work/share" "$root/usr"
  sed 's#/usr/local/bin/#/usr/bin/#g' deploy/systemd/guideway.service >"$root/$2/guideway.service"
  install -D -m 644 -t "$root/usr/lib/sysctl.d" deploy/sysctl/00-guideway.conf
  mkdir -p "$root/etc"
  cp --recursive --no-preserve=mode deploy/{fail2ban,needrestart} "$root/etc"
}

deb_files() {
  local root=$1 doc=$1/usr/share/doc/guideway
  system_files "$root" lib/systemd/system
  mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
  install -m 644 deploy/debian/copyright "$doc"
  printf 'guideway (%s) unstable; urgency=medium\n\n  * Guideway %s; see changelog.gz.\n\n -- %s  %s\n' \
    "$deb_version" "$version" "$maintainer" "$(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")" |
    gzip -9n >"$doc/changelog.Debian.gz"
}

deb() {
  local root=$work/deb control others
  others=$(readelf --dynamic "$binary" | grep NEEDED | grep -vE '\[(libc|libm|libgcc_s|ld-linux[-a-z0-9]*)\.so') &&
    fail "$binary needs a library that deploy/debian/control does not name: $others"
  deb_files "$root"
  control=$(<deploy/debian/control)
  control=${control/@SIZE@/"$(du --summarize --apparent-size --block-size=1K "$root" | cut -f1)"}
  install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}
  control=${control/@GLIBC@/"${glibc#GLIBC_}"}
  control=${control/@VERSION@/"$deb_version"}
  control=${control/@ARCHITECTURE@/"$architecture"}
  echo "${control/@MAINTAINER@/"$maintainer"}" >"$root/DEBIAN/control"
  printf '%s\n' /etc/fail2ban/{action,filter}.d/guideway.conf /etc/needrestart/conf.d/guideway.conf \
    'remove-on-upgrade /etc/logrotate.d/guideway' >"$root/DEBIAN/conffiles"
  (cd "$root" && find lib usr -type f -print0 | sort --zero-terminated | xargs --null md5sum >DEBIAN/md5sums)
  package=$out/guideway_${deb_version}_$architecture.deb
  dpkg-deb --root-owner-group -Zgzip "-z$level" --build "$root" "$package" >/dev/null
  echo "$package"
}

rpm() {
  local root=$work/rpm
  # RHEL 9 has 2.34.
  ((${glibc#GLIBC_2.} <= 34)) || fail "$binary needs $glibc, and an RPM may need 2.34 at most: build on Debian 12, or set PACKAGE_FORMATS='deb tarball'"
  system_files "$root" usr/lib/systemd/system
  install -D -m 644 -t "$root/usr/lib/firewalld/services" deploy/firewalld/guideway.xml
  install -m 644 LICENSE "$root/usr/share/doc/guideway"
  rpmbuild --quiet -bb --target "$machine" --dbpath "$work/rpmdb" --define "_topdir $work/rpmbuild" --define "_tmppath $work" --define "_binary_payload w$level.gzdio" \
    --define 'use_source_date_epoch_as_buildtime 1' --define 'clamp_mtime_to_source_date_epoch 1' --define '_buildhost localhost' \
    --define "guideway_root $root" --define "guideway_version ${version//-/\~}" --define "guideway_release ${PACKAGE_REVISION:-1}" \
    --define "guideway_maintainer ${maintainer//%/%%}" --define "guideway_license $(sed -n 's/^license = "\(.*\)"/\1/p' Cargo.toml)" \
    deploy/rpm/guideway.spec >&2
  local built=("$work"/rpmbuild/RPMS/*/*.rpm)
  mv "${built[0]}" "$out"
  echo "$out/${built[0]##*/}"
}

formats=${PACKAGE_FORMATS:-deb tarball rpm}
if [[ -z ${PACKAGE_FORMATS:-} ]] && ! command -v rpmbuild >/dev/null; then
  echo 'package: no RPM is built; it needs: apt-get install -y --no-install-recommends rpm' >&2
  formats='deb tarball'
fi
[[ -z ${PACKAGE_SIGNING_KEY:-} || $formats == *deb* ]] || fail 'PACKAGE_SIGNING_KEY signs the apt repository: add deb to PACKAGE_FORMATS'
shared_files "$work/share"
for format in $formats; do
  case $format in
  deb) deb ;;
  tarball) tarball ;;
  rpm) rpm ;;
  *) fail "PACKAGE_FORMATS: '$format' must be deb, tarball or rpm" ;;
  esac
done
if [[ -z ${GUIDEWAY_BINARY:-} ]]; then
  cp "$work/share/guideway/sbom.cdx.json" "$out/guideway-$version.cdx.json"
  echo "$out/guideway-$version.cdx.json"
fi
[[ -z ${PACKAGE_SIGNING_KEY:-} ]] || scripts/package/repository.sh "$out/repository" "$package"
