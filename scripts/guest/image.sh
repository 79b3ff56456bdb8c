#!/usr/bin/env bash
# Prints the path of a directory with a bootable Debian system for QEMU: vmlinuz, initrd and root.ext4. The first call for a kernel
# builds it from this machine's apt sources. Needs root.
#   image.sh 6.1|6.12
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin

version=${1:?usage: $0 KERNEL_VERSION}
cache=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tmp")
image=$cache/guest-$version-$(cat scripts/guest/* | cksum | cut -d' ' -f1)
mkdir -p "$cache"
exec 9>"$image.lock"
flock 9

# The newest signed kernel of a series.
kernel_package() {
  apt-cache pkgnames "linux-image-$version." | grep -E '[0-9]-amd64$' | sort --version-sort | tail -n 1 || {
    echo "image: this machine's apt sources have no Linux $version for amd64; run apt-get update, or add Debian 12's sources" >&2
    return 1
  }
}

# Only the modules for networking, virtio and ext4: the others are nine tenths of the package.
unpack_kernel() {
  local package
  package=$(kernel_package)
  (cd "$work" && apt-get -qq -o APT::Sandbox::User=root download "$package" >&2)
  dpkg-deb --fsys-tarfile "$work"/*.deb | tar -C "$root" --keep-directory-symlink --wildcards -x './boot/vmlinuz-*' '*/modules.*' \
    '*/kernel/'{net,lib,crypto,fs/{ext4,jbd2},drivers/{virtio,net/{bonding,vmxnet3,ethernet/intel/e1000e}}}'/*' \
    '*/'{mbcache,virtio_blk,virtio_net,net_failover,veth,vrf}'.ko*'
  mv "$root"/boot/vmlinuz-* "$work/image/vmlinuz"
  release=$(ls "$root/lib/modules")
  depmod --basedir "$root" "$release"
}

# Debian's kernels have the disk driver and ext4 as modules.
make_initrd() {
  local tree=$work/initrd module
  install -D /bin/busybox "$tree/busybox"
  mkdir "$tree"/{dev,root}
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
  chmod +x "$tree/init"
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
  archive=$(scripts/package/debian-root.sh ethtool iproute2 kmod udev)
  tar -C "$root" -xf "$archive"
  unpack_kernel
  make_initrd
  configure_root
  mke2fs -q -t ext4 -d "$root" "$work/image/root.ext4" 3G >&2
  mv "$work/image" "$image"
fi
echo "$image"
