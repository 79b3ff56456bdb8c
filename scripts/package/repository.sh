#!/usr/bin/env bash
# repository.sh DIRECTORY PACKAGE: adds a Debian package to the apt repository in DIRECTORY, and signs that with the GnuPG key that
# PACKAGE_SIGNING_KEY names. Earlier versions stay, so that a node can go back to one.
set -euo pipefail
umask 022

fail() {
  echo "package: $*" >&2
  exit 1
}

[[ $# -eq 2 && -n ${PACKAGE_SIGNING_KEY:-} ]] || fail "usage: PACKAGE_SIGNING_KEY=KEY $0 DIRECTORY PACKAGE"
{ command -v apt-ftparchive && command -v gpg; } >/dev/null ||
  fail 'a repository needs: apt-get install -y --no-install-recommends apt-utils gnupg'
gpg --batch --list-secret-keys -- "$PACKAGE_SIGNING_KEY" >/dev/null 2>&1 ||
  fail "PACKAGE_SIGNING_KEY: GnuPG has no secret key '$PACKAGE_SIGNING_KEY'; see gpg --list-secret-keys"
published=$1/$(basename "$2")
[[ ! -e $published ]] || cmp --quiet "$2" "$published" ||
  fail "$published exists with other contents, and apt would not upgrade to this build; raise PACKAGE_REVISION"

# The index is signed aside, so that a failure leaves the repository as it was.
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
mkdir -p "$1" "$work/index" "$work/packages"
find "$(realpath "$1")" -maxdepth 1 -name '*.deb' -exec ln -s {} "$work/packages" \;
ln -sf "$(realpath "$2")" "$work/packages"
(cd "$work/packages" && apt-ftparchive packages .) >"$work/index/Packages"
apt-ftparchive -o APT::FTPArchive::Release::Origin=Guideway release "$work/index" >"$work/Release"
gpg --local-user "$PACKAGE_SIGNING_KEY" --digest-algo SHA512 --clearsign --output "$work/index/InRelease" "$work/Release"
gpg --armor --export -- "$PACKAGE_SIGNING_KEY" >"$work/index/guideway.asc"
cp --no-preserve=mode "$2" "$work"/index/* "$1"
echo "$1"
