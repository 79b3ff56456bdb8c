//! The host's network state, as the node's own process sees it.

use std::fs::File;
use std::io::{self, Read};
use std::process::Stdio;

use guideway_netlink::Netlink;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use super::truncated;

/// Longer output, such as a full BGP table, is truncated.
const MAX_OUTPUT_BYTES: usize = 256 << 10;

/// File names, and the read-only commands that fill them.
pub(super) const COMMANDS: [(&str, &[&str]); 9] = [
    ("network/addresses.txt", &["ip", "-details", "-statistics", "address"]),
    (
        "network/routes-ipv4.txt",
        &["ip", "-4", "route", "show", "table", "all"],
    ),
    (
        "network/routes-ipv6.txt",
        &["ip", "-6", "route", "show", "table", "all"],
    ),
    ("network/rules-ipv4.txt", &["ip", "-4", "rule"]),
    ("network/rules-ipv6.txt", &["ip", "-6", "rule"]),
    ("network/neighbours.txt", &["ip", "neighbour"]),
    ("network/qdiscs.txt", &["tc", "-s", "qdisc"]),
    (
        "network/listeners.txt",
        &["ss", "--listening", "--numeric", "--tcp", "--udp"],
    ),
    ("network/nftables.txt", &["nft", "--terse", "list", "ruleset"]),
];

/// Counters and settings. Named one by one, because `/proc/sys/net` also has keys.
const KERNEL_FILES: [&str; 16] = [
    "sys/kernel/osrelease",
    "sys/net/ipv4/ip_forward",
    "sys/net/ipv4/ip_local_port_range",
    "sys/net/ipv4/ip_local_reserved_ports",
    "sys/net/ipv4/ip_nonlocal_bind",
    "sys/net/ipv4/conf/all/rp_filter",
    "sys/net/ipv6/conf/all/forwarding",
    "sys/net/netfilter/nf_conntrack_count",
    "sys/net/netfilter/nf_conntrack_max",
    "net/dev",
    "net/netstat",
    "net/snmp",
    "net/snmp6",
    "net/sockstat",
    "net/sockstat6",
    "net/softnet_stat",
];

/// Every interface with its addresses and tc filters. Needs no program.
pub(super) fn interfaces() -> io::Result<String> {
    let netlink = Netlink::open()?;
    let (addresses, mut text) = (netlink.addresses()?, String::new());
    for link in netlink.links()? {
        let carrier = if link.has_carrier { "up" } else { "down" };
        let kind = link.kind.map(|kind| format!(" type {kind}")).unwrap_or_default();
        text += &format!("{}: {} {carrier} mtu {}{kind}\n", link.index, link.name, link.mtu);
        for found in addresses.iter().filter(|found| found.interface == link.index) {
            let note = if found.is_lease { " floating" } else { "" };
            text += &format!("    address {}/{}{note}\n", found.address, found.prefix);
        }
        for (direction, is_egress) in [("ingress", false), ("egress", true)] {
            // The interface may be gone by now.
            for filter in netlink.filters(link.index, is_egress).unwrap_or_default() {
                let program = filter.program.map(|id| format!(" bpf id {id}")).unwrap_or_default();
                let (priority, handle) = (filter.priority, filter.handle);
                text += &format!("    filter {direction} pref {priority} handle {handle:#x}{program}\n");
            }
        }
    }
    Ok(truncated(text, MAX_OUTPUT_BYTES))
}

/// The [`KERNEL_FILES`], each under its path.
pub(super) fn kernel_files() -> String {
    let section = |name: &str| {
        let (path, mut text) = (format!("/proc/{name}"), String::new());
        let read = File::open(&path).and_then(|file| file.take(MAX_OUTPUT_BYTES as u64).read_to_string(&mut text));
        match read {
            Ok(_) => format!("# {path}\n{text}\n"),
            Err(error) => format!("# {path}: {error}\n\n"),
        }
    };
    KERNEL_FILES.map(section).concat()
}

/// The standard output of a command. Dropping the future kills the process.
pub(super) async fn run(words: &'static [&'static str]) -> io::Result<String> {
    let failed = |problem: &dyn std::fmt::Display| io::Error::other(format!("`{}`: {problem}", words.join(" ")));
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env_clear().kill_on_drop(true);
    command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(&error))?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout
            .take(MAX_OUTPUT_BYTES as u64 + 1)
            .read_to_end(&mut output)
            .await?;
    }
    if output.len() <= MAX_OUTPUT_BYTES {
        let ended = child.wait_with_output().await?;
        if !ended.status.success() {
            let stderr = String::from_utf8_lossy(&ended.stderr);
            let cause = stderr
                .lines()
                .next()
                .map_or_else(|| ended.status.to_string(), str::to_owned);
            return Err(failed(&cause));
        }
    }
    Ok(truncated(
        String::from_utf8_lossy(&output).into_owned(),
        MAX_OUTPUT_BYTES,
    ))
}
