# shellcheck shell=bash
# Boots Debian roots with systemd-nspawn, on a machine that may have no systemd itself.

# Prints the parent of this script's containers in each hierarchy that systemd uses to track processes.
parent_cgroups() {
  local hierarchy controller
  for hierarchy in /sys/fs/cgroup{,/unified,/systemd}; do
    [[ -e $hierarchy/cgroup.procs ]] || continue
    [[ $hierarchy == */systemd ]] && controller=name=systemd || controller=
    echo "$hierarchy$(sed -n "s/^[0-9]*:$controller://p" /proc/$$/cgroup)/guideway-package-$$"
  done
}

# become_container ROOT ARGUMENTS...: replaces the calling subshell with systemd-nspawn, in a cgroup of its own.
become_container() {
  local cgroup
  for cgroup in $(parent_cgroups); do
    mkdir -p "$cgroup/${1##*/}"
    echo "$BASHPID" >"$cgroup/${1##*/}/cgroup.procs"
  done
  # The mount namespace keeps nspawn's files out of this machine's /run.
  exec unshare --mount sh -ec 'mount -t tmpfs tmpfs /run; exec "$@"' - \
    systemd-nspawn --quiet --directory="$1" --register=no --keep-unit --link-journal=no --console=passive \
    --capability=CAP_BPF --system-call-filter=bpf --boot "${@:2}"
}

remove_cgroups() {
  local cgroup
  for cgroup in $(parent_cgroups); do
    [[ ! -d $cgroup ]] || find "$cgroup" -depth -type d -delete
  done
}
