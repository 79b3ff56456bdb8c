# scripts/package.sh defines the macros whose names begin with "guideway_", and prepares the files.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

Name: guideway
Version: %{guideway_version}
Release: %{guideway_release}
Summary: Clustered layer-4 load balancer
License: %{guideway_license}
Packager: %{guideway_maintainer}
Recommends: iproute

%description
Guideway balances TCP, UDP and TLS traffic. Its nodes share one configuration
through Raft, select endpoints with identical Maglev tables, and fail over
virtual IP addresses by ARP, NDP or BGP. It is configured with the Kubernetes
Gateway API and needs no Kubernetes cluster.

%install
cp -a %{guideway_root}/. %{buildroot}

%files
/usr/bin/guideway
/usr/lib/systemd/system/guideway.service
/usr/lib/sysctl.d/00-guideway.conf
/usr/lib/firewalld/services/guideway.xml
%config(noreplace) /etc/fail2ban/*/guideway.conf
%config(noreplace) /etc/needrestart/conf.d/guideway.conf
/usr/share/doc/guideway
/usr/share/guideway
/usr/share/man/man1/*
/usr/share/bash-completion/completions/guideway
/usr/share/fish/vendor_completions.d/guideway.fish
/usr/share/zsh/site-functions/_guideway

# The first installation starts nothing, because a node needs `guideway init` or `guideway join` first.
%post
[ -d /run/systemd/system ] || exit 0
systemctl --system daemon-reload >/dev/null || true
# Applies a setting only while it has the kernel's default, so that none is lowered. A container may refuse them.
# An upgrade may bring new ones, and its new process should start with them.
for default in 'net/ipv4/ip_local_port_range:32768.60999' 'net/core/rmem_max:212992' \
  'net/ipv4/neigh/default/gc_thresh3:1024' 'net/ipv6/neigh/default/gc_thresh3:1024'; do
  if grep -qsx "${default#*:}" "/proc/sys/${default%%:*}"; then /lib/systemd/systemd-sysctl --prefix="${default%%:*}" || true; fi
done
if [ -e /etc/systemd/system/guideway.service ] && [ ! -L /etc/systemd/system/guideway.service ]; then
  echo 'guideway: /etc/systemd/system/guideway.service overrides the unit of this package, so the service was left alone.' >&2
elif [ "$1" != 1 ] && systemctl --system --quiet is-active guideway.service && ! systemctl --system reload guideway.service; then
  journalctl --unit guideway.service --lines 10 --no-pager --output cat >&2 || true
  echo 'guideway: the in-place upgrade failed; the log above says why. Correct that and run "systemctl reload guideway".' >&2
  exit 1
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl --system disable --now guideway.service || true
  guideway restore-host || true
fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl --system daemon-reload >/dev/null || true
fi
