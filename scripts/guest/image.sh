#!/usr/bin/env bash
# Prints the path of a directory with a bootable Debian system for QEMU: vmlinuz, initrd and root.ext4. The first call for a kernel
# builds it from this machine's apt sources. Needs root.
#   image.sh 6.1|6.12 [amd64|arm64]
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin

version=${1:?usage: $0 KERNEL_VERSION}
architecture=${2:-amd64}
cache=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tmp")
image=$cache/guest-$version-$architecture-$(cat scripts/guest/* | cksum | cut -d' ' -f1)
mkdir -p "$cache"
exec 9>"$image.lock"
flock 9

# Gives apt the package lists of the guest's architecture, without changing the machine's own.
configure_apt() {
  apt=(-o APT::Sandbox::User=root)
  [[ $architecture != "$(dpkg --print-architecture)" ]] || return 0
  mkdir -p "$work/lists/partial"
  apt+=(-o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture" -o "Dir::State::Lists=$work/lists")
  apt+=(-o Dir::State::Status=/dev/null -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=)
  apt-get -qq "${apt[@]}" update >&2
}

# Prints a package's files as a tar archive.
package_files() {
  (cd "$work" && apt-get -qq "${apt[@]}" download "$1" >&2)
  dpkg-deb --fsys-tarfile "$work/$1"_*.deb
}

# The newest signed kernel of a series.
kernel_package() {
  apt-cache "${apt[@]}" pkgnames "linux-image-$version." | grep -E "[0-9]-$architecture\$" | sort --version-sort | tail -n 1 || {
    echo "image: this machine's apt sources have no Linux $version for $architecture; run apt-get update, or add Debian 12's sources" >&2
    return 1
  }
}

# Only the modules for networking, virtio and ext4: the others are nine tenths of the package.
unpack_kernel() {
  local package
  package=$(kernel_package)
  package_files "$package" | tar -C "$root" --keep-directory-symlink --wildcards -x './boot/vmlinuz-*' '*/modules.*' \
    '*/kernel/'{net,lib,crypto,fs/{ext4,jbd2},drivers/{virtio,net/{bonding,vmxnet3,ethernet/intel/e1000e}}}'/*' \
    '*/'{mbcache,virtio_blk,virtio_net,net_failover,veth,vrf}'.ko*'
  mv "$root"/boot/vmlinuz-* "$work/image/vmlinuz"
  release=$(ls "$root/lib/modules")
  depmod --basedir "$root" "$release"
}

# Debian's kernels have the disk driver and ext4 as modules.
make_initrd() {
  local tree=$work/initrd module
  mkdir -p "$tree"/{dev,root}
  package_files busybox-static | tar -x --to-stdout --wildcards '*bin/busybox' >"$tree/busybox"
  {
    echo '#!/busybox sh'
    modprobe --dirname "$root" --set-version "$release" --all --show-depends virtio_pci virtio_blk crc32c_generic ext4 |
      awk '$1 == "insmod" && !listed[$2]++ { print $2 }' | while read -r module; do
      xzcat --force "$module" >"$tree/$(basename "$module" .xz)"
      echo "/busybox insmod /$(basename "$module" .xz)"
    done
    echo '/busybox mount -t devtmpfs dev /dev && /busybox mount -t ext4 /dev/vda /root'
    echo 'exec /busybox switch_root /root /lib/systemd/systemd'
  } >"$tree/init"
  chmod +x "$tree"/{busybox,init}
  (cd "$tree" && find . | cpio --quiet --create --format=newc) >"$work/image/initrd"
}

configure_root() {
  install scripts/guest/agent.sh "$root/usr/local/bin/guest-agent"
  install -m 644 scripts/guest/agent.service "$root/etc/systemd/system"
  systemd-machine-id-setup --root="$root" 2>/dev/null
  : >"$root/etc/resolv.conf"
  # Each costs seconds under emulation.
  systemctl --quiet --root="$root" mask systemd-udev-trigger.service ldconfig.service systemd-journal-catalog-update.service \
    systemd-sysusers.service timers.target modprobe@.service
}

if [[ ! -d $image ]]; then
  work=$(mktemp --directory --tmpdir="$cache")
  trap 'rm -rf --one-file-system "$work"' EXIT
  root=$work/root
  mkdir "$root" "$work/image"
  configure_apt
  archive=$(ARCH=$architecture scripts/package/debian-root.sh ethtool iproute2 kmod nftables udev)
  tar -C "$root" -xf "$archive"
  unpack_kernel
  make_initrd
  configure_root
  mke2fs -q -t ext4 -d "$root" "$work/image/root.ext4" 3G >&2
  mv "$work/image" "$image"
fi
echo "$image"
