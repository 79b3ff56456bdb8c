//! Checks the kernel's limits and features.

use guideway_dataplane::host;
use rustix::process::{Resource, getrlimit};

use super::item::{Item, Subject, Verdict, verdict};

const DESCRIPTORS_WANTED: u64 = 1 << 20;
const PORTS_WANTED: u64 = 50_000;
/// The data plane's own backlog; the kernel cuts it to `somaxconn`.
const BACKLOG_WANTED: u64 = 4096;
/// The receive buffer size that a UDP listener requests.
const RECEIVE_WANTED: u64 = 4 << 20;
const TCP_WANTED: u64 = 4 << 20;

const MAX_NEIGHBOURS_WANTED: u64 = 16_384;

static DESCRIPTORS: Subject = Subject {
    name: "descriptors of a process (RLIMIT_NOFILE, hard)",
    title: "file descriptor limit (RLIMIT_NOFILE, hard)",
    wanted: "1048576 or more",
    why: "a TCP session uses two file descriptors and a UDP flow one; at the limit new sessions are rejected",
    set: "LimitNOFILE=1048576 in the systemd unit; ulimit -Hn 1048576 in a shell",
};
static ALL_DESCRIPTORS: Subject = Subject {
    name: "descriptors a process may ask for (fs.nr_open)",
    title: "maximum file descriptor limit (fs.nr_open)",
    wanted: "1048576 or more",
    why: "it is the upper bound for RLIMIT_NOFILE",
    set: "sysctl -w fs.nr_open=1048576",
};
static PORTS: Subject = Subject {
    name: "local ports (net.ipv4.ip_local_port_range)",
    title: "ephemeral ports (net.ipv4.ip_local_port_range)",
    wanted: "50000 or more",
    why: "each session uses one port per endpoint and source address; when the ports are exhausted new sessions are \
        closed",
    set: "sysctl -w net.ipv4.ip_local_port_range=\"10240 65535\"; keep listener ports outside the range, or add \
        them to net.ipv4.ip_local_reserved_ports",
};
static BACKLOG: Subject = Subject {
    name: "waiting connections (net.core.somaxconn)",
    title: "listen backlog (net.core.somaxconn)",
    wanted: "4096 or more",
    why: "when the accept queue overflows in a burst, SYNs are dropped and clients retransmit after a second",
    set: "sysctl -w net.core.somaxconn=4096",
};
static NEIGHBOURS: Subject = Subject {
    name: "neighbour tables (net.ipv4.neigh.default.gc_thresh3, and ipv6)",
    title: "neighbour tables (net.ipv4.neigh.default.gc_thresh3, net.ipv6.neigh.default.gc_thresh3)",
    wanted: "room for every address of the host's IPv4 subnets, up to 16384",
    why: "each client or endpoint on the node's own segments takes an entry, and packets to further ones are dropped",
    set: "sysctl -w net.ipv4.neigh.default.gc_thresh3=16384 net.ipv6.neigh.default.gc_thresh3=16384",
};
static SYN_COOKIES: Subject = Subject {
    name: "SYN cookies (net.ipv4.tcp_syncookies)",
    title: "SYN cookies (net.ipv4.tcp_syncookies)",
    wanted: "1",
    why: "without them a SYN flood fills a listener's SYN queue and legitimate connections are dropped",
    set: "sysctl -w net.ipv4.tcp_syncookies=1",
};
static RECEIVE: Subject = Subject {
    name: "receive buffer of a socket (net.core.rmem_max)",
    title: "maximum socket receive buffer (net.core.rmem_max)",
    wanted: "4194304 or more",
    why: "datagrams are dropped when a burst overflows the buffer",
    set: "sysctl -w net.core.rmem_max=4194304",
};
static TCP_RECEIVE: Subject = Subject {
    name: "receive buffer of a TCP connection (net.ipv4.tcp_rmem, third number)",
    title: "maximum TCP receive buffer (net.ipv4.tcp_rmem)",
    wanted: "4194304 or more",
    why: "it limits a connection's throughput to one buffer per round trip: 1 Gbit/s at an RTT of 32 ms",
    set: "sysctl -w net.ipv4.tcp_rmem=\"4096 131072 6291456\"",
};
static TCP_SEND: Subject = Subject {
    name: "send buffer of a TCP connection (net.ipv4.tcp_wmem, third number)",
    title: "maximum TCP send buffer (net.ipv4.tcp_wmem)",
    wanted: "4194304 or more",
    why: "it limits throughput in the sending direction in the same way",
    set: "sysctl -w net.ipv4.tcp_wmem=\"4096 16384 4194304\"",
};
static IO_URING: Subject = Subject {
    name: "io_uring",
    title: "io_uring",
    wanted: "available (Linux 6.1 or newer)",
    why: "it lowers the CPU cost per datagram; without it the node falls back to epoll",
    set: "sysctl -w kernel.io_uring_disabled=0 and allow io_uring in the seccomp filter, or set data.driver = \
        \"epoll\"",
};

/// The descriptions of these checks.
pub(super) fn subjects() -> impl Iterator<Item = &'static Subject> {
    [
        &DESCRIPTORS,
        &ALL_DESCRIPTORS,
        &PORTS,
        &BACKLOG,
        &NEIGHBOURS,
        &SYN_COOKIES,
        &RECEIVE,
        &TCP_RECEIVE,
        &TCP_SEND,
        &IO_URING,
    ]
    .into_iter()
}

/// Runs the checks.
pub(super) fn items() -> Vec<Item> {
    let descriptors = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    vec![
        DESCRIPTORS.at_least(Some(descriptors), DESCRIPTORS_WANTED),
        ALL_DESCRIPTORS.at_least(last_of("fs/nr_open"), DESCRIPTORS_WANTED),
        ports(read("net/ipv4/ip_local_port_range")),
        BACKLOG.at_least(last_of("net/core/somaxconn"), BACKLOG_WANTED),
        neighbours(),
        SYN_COOKIES.at_least(last_of("net/ipv4/tcp_syncookies"), 1),
        RECEIVE.at_least(last_of("net/core/rmem_max"), RECEIVE_WANTED),
        TCP_RECEIVE.at_least(last_of("net/ipv4/tcp_rmem"), TCP_WANTED),
        TCP_SEND.at_least(last_of("net/ipv4/tcp_wmem"), TCP_WANTED),
        match host::io_uring() {
            Ok(()) => IO_URING.found(Verdict::Ok, "available"),
            Err(error) => IO_URING.found(Verdict::Change, error.to_string()),
        },
    ]
}

/// The limit exists only in the host's own network namespace, whose table the containers share.
fn neighbours() -> Item {
    let limits = ["ipv4", "ipv6"].map(|family| last_of(&format!("net/{family}/neigh/default/gc_thresh3")));
    let addresses = guideway_netlink::Netlink::open()
        .and_then(|netlink| netlink.addresses())
        .unwrap_or_default();
    let subnets = addresses
        .iter()
        .filter(|own| own.address.is_ipv4() && !own.address.is_loopback());
    NEIGHBOURS.at_least(
        limits.into_iter().flatten().min(),
        neighbours_wanted(subnets.map(|own| own.prefix)),
    )
}

fn neighbours_wanted(prefixes: impl Iterator<Item = u8>) -> u64 {
    prefixes
        .map(|prefix| 1 << (32 - prefix.min(32)))
        .sum::<u64>()
        .min(MAX_NEIGHBOURS_WANTED)
}

fn ports(range: Option<String>) -> Item {
    let bounds = range.as_deref().and_then(|text| {
        let (first, last) = text.trim().split_once(char::is_whitespace)?;
        Some((first.parse::<u64>().ok()?, last.trim().parse::<u64>().ok()?))
    });
    let Some((first, last)) = bounds else {
        return PORTS.found(Verdict::Unknown, "cannot be determined");
    };
    let count = (last + 1).saturating_sub(first);
    PORTS.found(
        verdict(count >= PORTS_WANTED),
        format!("{count}, from {first} to {last}"),
    )
}

fn read(name: &str) -> Option<String> {
    std::fs::read_to_string(format!("/proc/sys/{name}")).ok()
}

/// The last number of a setting.
fn last_of(name: &str) -> Option<u64> {
    read(name)?.split_whitespace().last()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbour_tables_must_hold_the_subnets() {
        assert_eq!(neighbours_wanted([24, 24, 32].into_iter()), 513);
        assert_eq!(neighbours_wanted([22, 24].into_iter()), 1280);
        assert_eq!(neighbours_wanted([8].into_iter()), MAX_NEIGHBOURS_WANTED);
    }

    #[test]
    fn ports_are_counted_with_both_ends() {
        for (range, expected) in [
            ("32768\t60999\n", (Verdict::Change, "28232, from 32768 to 60999")),
            ("10240\t65535\n", (Verdict::Ok, "55296, from 10240 to 65535")),
        ] {
            let item = ports(Some(range.to_owned()));
            assert_eq!(item, PORTS.found(expected.0, expected.1));
        }
        assert_eq!(ports(None).verdict, Verdict::Unknown);
        assert_eq!(ports(Some("nothing".to_owned())).verdict, Verdict::Unknown);
    }
}
