#!/usr/bin/env bash
# Cross-builds the packages for arm64, and runs a node from the Debian package under QEMU (docs/development/kernel-tests.md). Needs root and rustup.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lab.sh

prepare_lab install_qemu --test promises
scripts/apt.sh arch-test gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-system-arm qemu-user-static
rustup target add aarch64-unknown-linux-gnu
# mmdebstrap runs the guest's package scripts through binfmt_misc, which only a running systemd sets up by itself.
if ! arch-test arm64; then
  mountpoint --quiet /proc/sys/fs/binfmt_misc || mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
  /lib/systemd/systemd-binfmt /usr/lib/binfmt.d/qemu-aarch64.conf
fi
packages=$(env --unset=AWS_LC_SYS_NO_JITTER_ENTROPY PACKAGE_ARCH=arm64 DEBEMAIL=test@example.com scripts/package.sh)
ARM64_PACKAGE=$(grep '\.deb$' <<<"$packages")
export ARM64_PACKAGE
run_tests --profile part-arm64
