//! Sets up the software of a [`Profile`](super::profile::Profile) on a node's host.

use std::path::PathBuf;

use super::profile::Feature;
use super::{Lab, OUTSIDE};
use crate::process::Process;
use crate::{program, wait};

const DOCKER: &str = "ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0
cd /proc/sys/net; echo 1 >ipv4/ip_forward
for file in bridge/bridge-nf-call-ip*tables; do [ ! -e $file ] || echo 1 >$file; done
nft -f - <<'END'
table ip docker {
  chain published {
    iifname docker0 return
  }
  chain prerouting {
    type nat hook prerouting priority dstnat
    fib daddr type local jump published
  }
  chain postrouting {
    type nat hook postrouting priority srcnat
    ip saddr 172.17.0.0/16 oifname != docker0 masquerade
  }
  chain forward {
    type filter hook forward priority filter; policy drop
    oifname docker0 ct state related,established accept
    iifname docker0 accept
  }
}
END";

/// A guest with one CPU refuses the mask.
const RPS: &str = "\
for file in /sys/class/net/eth*/queues/rx-*/rps_cpus; do echo 3 >$file || [ $(nproc) = 1 ]; done";

const VPN: &str = "ip tuntap add wg0 mode tun; ip link set wg0 up; ip route add 100.64.0.0/10 dev wg0 table 51820
cd /proc/sys/net/ipv4/conf/all; echo 1 >src_valid_mark; echo 1 >rp_filter
nft -f - <<'END'
table inet vpn {
  chain premangle {
    type filter hook prerouting priority mangle
    meta l4proto udp meta mark set ct mark
  }
}
END";

/// The rules have no priority, as with wg-quick, so the kernel puts them ahead of all but the local table's.
const VPN_RULES: &str = "for family in -4 -6; do
  for rule in 'not fwmark 51820 table 51820' 'table main suppress_prefixlength 0'; do
    ip $family rule del $rule 2>/dev/null || true
  done
  ip $family rule add not fwmark 51820 table 51820; ip $family rule add table main suppress_prefixlength 0
done";

/// The node's own ports, BGP and BFD, and the ports of the tests' listeners.
const OPEN_PORTS: [(&str, &str); 6] = [
    ("tcp", "7443-7444"),
    ("udp", "7446"),
    ("tcp", "179"),
    ("udp", "3784"),
    ("tcp", "5000-6999"),
    ("udp", "5000-6999"),
];

impl Lab {
    /// Whether the lab's profile has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.layout.profile.has(feature)
    }

    pub(super) fn set_up_host(&mut self, node: u8) {
        if self.has(Feature::Networkd) {
            // systemd-networkd 252 fails on an address that it has not added itself.
            self.must(
                node,
                "ip addr flush dev eth0 scope global; ip addr flush dev eth1 scope global",
            );
            self.restart_networkd(node);
        }
        self.add_default_route(node);
        if self.has(Feature::Docker) {
            self.must(node, DOCKER);
            self.boxes.add_container(node);
        }
        if self.has(Feature::Rps) {
            self.must(node, RPS);
        }
        if self.has(Feature::Vpn) {
            self.must(node, &format!("{VPN}\n{VPN_RULES}"));
        }
        if self.has(Feature::Firewalld) {
            self.start_firewalld(node);
        }
        self.attach_foreign_tcx(node);
    }

    /// Waits as `network-online.target` does: systemd-networkd adds a link's addresses only once it has a carrier.
    pub(super) fn wait_for_network(&self, node: u8) {
        if self.has(Feature::Networkd) {
            let command = format!(
                "ip addr show eth0 | grep ' {}/' && ip addr show eth1 | grep ' {}/'",
                self.v4(node),
                self.boxes.second_host(node)
            );
            wait::until("both NICs have their addresses", || self.try_run(node, &command));
        }
    }

    /// Removes the tc filters and TCX programs, which outlive a process but not a power cut.
    pub(super) fn clear_tc(&self, node: u8) {
        let nics = self.nics();
        self.must(
            node,
            &format!("for device in lo {nics}; do tc qdisc del dev $device clsact 2>/dev/null || true; done"),
        );
        self.tcx(node, &format!("clear {nics}"));
        self.attach_foreign_tcx(node);
    }

    /// Attaches the profile's TCX program, if it has one, after all others.
    pub fn attach_foreign_tcx(&self, node: u8) {
        if self.has(Feature::Tcx) {
            self.tcx(node, "last eth0 eth1");
        }
    }

    /// Runs `tcx.c` with these arguments. Returns false if the kernel has no TCX.
    pub fn tcx(&self, node: u8, arguments: &str) -> bool {
        let command = format!(
            "{} {arguments} || {{ [ $? = 3 ] && echo no; }}",
            self.tcx_tool().display()
        );
        self.must(node, &command).is_empty()
    }

    fn tcx_tool(&self) -> PathBuf {
        let tool = self.boxes.folder(OUTSIDE).join("tcx");
        if !tool.exists() {
            let mut compiler = program::command("cc");
            let built = program::run_with(
                compiler.args(["-std=gnu23", "-xc", "-", "-o"]).arg(&tool),
                include_str!("tcx.c"),
            );
            built.unwrap_or_else(|failure| panic!("{failure}"));
        }
        tool
    }

    /// Adds the VPN client's rules again, as a reconnect does.
    pub fn restart_vpn(&self, node: u8) {
        self.must(node, VPN_RULES);
    }

    /// Starts or restarts systemd-networkd, and waits until it has configured both NICs.
    pub fn restart_networkd(&mut self, node: u8) {
        self.daemons.remove(&(node, Feature::Networkd));
        let directory = self.boxes.folder(node).join("network");
        std::fs::create_dir_all(&directory).expect("the directory is writable");
        let files = [
            ("eth0", self.v4(node), self.v6(node.into())),
            ("eth1", self.boxes.second_host(node).into(), self.second_v6(node)),
        ];
        for (name, ipv4, ipv6) in files {
            let mut text = format!(
                "[Match]\nName={name}\n[Network]\nIPv6AcceptRA=no\nAddress={ipv4}/24\n\
                 [Address]\nAddress={ipv6}/64\nDuplicateAddressDetection=none\n"
            );
            if name == "eth0" {
                text += &format!("[Route]\nGateway={}\n", self.v4(OUTSIDE));
            }
            std::fs::write(directory.join(format!("10-{name}.network")), text).expect("the directory is writable");
        }
        // With a read-only /sys it does not wait for udev.
        let daemon = self.start_daemon(
            node,
            &format!(
                "mount -o remount,bind,ro /sys; mkdir /run/systemd; cp -r {} /run/systemd/network
                 [ ! -d /etc/systemd/network ] || mount -t tmpfs tmpfs /etc/systemd/network
                 SYSTEMD_LOG_TARGET=console exec /lib/systemd/systemd-networkd",
                directory.display()
            ),
        );
        let states = format!("cat /proc/{}/root/run/systemd/netif/links/*", daemon.pid());
        wait::until("systemd-networkd has configured both NICs", || {
            let states = self.try_run(node, &states).map_err(|_| daemon.tail())?;
            let configured = states.matches("ADMIN_STATE=configured\n").count();
            (configured == 2).then_some(()).ok_or_else(|| daemon.tail())
        });
        self.daemons.insert((node, Feature::Networkd), daemon);
    }

    fn start_firewalld(&mut self, node: u8) {
        let directory = self.boxes.folder(node).join("firewalld");
        std::fs::create_dir_all(directory.join("zones")).expect("the directory is writable");
        let ports = OPEN_PORTS.map(|(protocol, port)| format!("<port protocol=\"{protocol}\" port=\"{port}\"/>"));
        let zone = format!("<zone>{}<forward/></zone>\n", ports.concat());
        std::fs::write(directory.join("zones/public.xml"), zone).expect("the directory is writable");
        std::fs::write(directory.join("firewalld.conf"), "DefaultZone=public\n").expect("the directory is writable");
        let daemon = self.start_daemon(
            node,
            &format!(
                "mkdir /run/dbus; dbus-daemon --system --fork --nopidfile
                 exec /usr/sbin/firewalld --nofork --nopid --log-target console --system-config {}",
                directory.display()
            ),
        );
        wait::until("firewalld has installed its rules", || {
            let rules = self.try_run(node, "nft list table inet firewalld");
            let is_ready = rules.is_ok_and(|rules| rules.contains("udp dport 7446") && rules.contains("fib saddr"));
            is_ready.then_some(()).ok_or_else(|| daemon.tail())
        });
        self.daemons.insert((node, Feature::Firewalld), daemon);
    }

    /// Runs `firewall-cmd` against a node's firewalld.
    pub fn firewall_cmd(&self, node: u8, arguments: &str) {
        let pid = self.daemons[&(node, Feature::Firewalld)].pid();
        self.must(
            node,
            &format!("nsenter --mount --target {pid} firewall-cmd {arguments}"),
        );
    }

    /// Starts a script with a `/run` of its own, which also hides the machine's D-Bus.
    fn start_daemon(&self, node: u8, script: &str) -> Process {
        let line = format!("unshare --mount sh -ec 'mount -t tmpfs tmpfs /run; {script}'");
        self.boxes.start(node, &line)
    }
}
