//! Socket groups: the `SO_REUSEPORT` sockets of one listener, one for each address on each of its workers.
//!
//! A group opens atomically and never changes: adding or closing one socket would rehash most flows to other sockets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use guideway_plan::Plan;
use guideway_plan::node::{BindAddress, BindFailure, Protocol, SocketKey};
use rustix::io::Errno;

use crate::config::{Config, sockets_per_port};
use crate::core::plan_change::is_ipv4_only;
use crate::io::sockets::tuning::Tuning;
use crate::io::sockets::{self, Listen};
use crate::io::udp_socket;
use crate::state::flows::ports::Ports;

#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) addresses: Vec<SocketAddr>,
    /// For each worker its sockets.
    pub(crate) sockets: Vec<Vec<OwnedFd>>,
}

/// Opens the group of `key`, whose clients inherit `tuning`. `held` are the addresses of the groups of its protocol
/// that this data plane has open, and `ports` those of its UDP flows.
pub(crate) fn open(
    (key, addresses): (SocketKey, &[IpAddr]),
    config: &Config,
    tuning: Tuning,
    held: &BTreeSet<SocketAddr>,
    ports: &Ports,
) -> Result<Opened, BindFailure> {
    let mut opened = Opened {
        addresses: Vec::new(),
        sockets: (0..config.threads.get()).map(|_| Vec::new()).collect(),
    };
    for &ip in addresses {
        let address = SocketAddr::new(ip, key.port);
        let listen = Listen {
            address,
            freebind: matches!(key.address, BindAddress::Exactly(_)),
            backlog: config.backlog,
        };
        let kind = match key.protocol {
            Protocol::Tcp => Kind::Stream { tuning },
            Protocol::Udp => Kind::Datagram {
                beside_flows: ports.is_leased(key.port),
            },
        };
        let workers = opened.sockets.iter_mut().enumerate();
        let members = workers.filter_map(|(worker, sockets)| has_member(key, worker, config).then_some(sockets));
        match open_address(kind, listen, held, members) {
            Ok(()) => opened.addresses.push(address),
            // A machine without IPv6 has no `[::]` to listen on.
            Err(Errno::AFNOSUPPORT) if ip.is_unspecified() && ip.is_ipv6() => {}
            Err(errno) => return Err(failure(address, errno, held.contains(&address))),
        }
    }
    Ok(opened)
}

/// Whether a worker has sockets in a group. The port selects the first, so that the listeners spread over all workers.
pub(super) fn has_member(key: SocketKey, worker: usize, config: &Config) -> bool {
    (usize::from(key.port) + worker) % config.threads < sockets_per_port(key.protocol, config.threads)
}

/// One more worker's sockets in an inherited TCP group. Where one cannot be opened, the group's other sockets serve.
pub(super) fn extend(key: SocketKey, addresses: &[SocketAddr], config: &Config, tuning: Tuning) -> Vec<OwnedFd> {
    let opened = addresses.iter().filter_map(|address| {
        let listen = Listen {
            address: *address,
            freebind: matches!(key.address, BindAddress::Exactly(_)),
            backlog: config.backlog,
        };
        sockets::listen(listen, tuning)
            .inspect_err(|errno| tracing::warn!(%address, %errno, "failed to open a listening socket for an added worker thread"))
            .ok()
    });
    opened.collect()
}

#[derive(Clone, Copy)]
enum Kind {
    Stream {
        /// Applied before `listen`.
        tuning: Tuning,
    },
    Datagram {
        /// This process's flows already use the port as a source port, and may keep it.
        beside_flows: bool,
    },
}

fn open_address<'a>(
    kind: Kind,
    listen: Listen,
    held: &BTreeSet<SocketAddr>,
    threads: impl Iterator<Item = &'a mut Vec<OwnedFd>>,
) -> Result<(), Errno> {
    if held.contains(&listen.address) {
        return Err(Errno::ADDRINUSE);
    }
    // Another process of the same user could share the port unnoticed, so probe without SO_REUSEPORT first. Skip the
    // probe if it would only collide with this process's own overlapping address.
    if !held.iter().any(|other| overlap(*other, listen.address)) {
        match kind {
            Kind::Stream { .. } => sockets::probe(listen)?,
            Kind::Datagram { beside_flows } => udp_socket::probe(listen, beside_flows)?,
        }
    }
    for sockets in threads {
        sockets.push(match kind {
            Kind::Stream { tuning } => sockets::listen(listen, tuning)?,
            Kind::Datagram { beside_flows } => udp_socket::listen(listen, beside_flows)?,
        });
    }
    Ok(())
}

pub(super) fn addresses(key: SocketKey, config: &Config, plan: Option<&Plan>) -> Vec<IpAddr> {
    let mut addresses = match key.address.resolve(config.data_address) {
        Some(address) => vec![address],
        None => sockets::WILDCARDS.to_vec(),
    };
    if plan.is_some_and(|plan| is_ipv4_only(plan, key)) {
        addresses.retain(|address| *address != Ipv6Addr::UNSPECIFIED);
    }
    addresses
}

/// Whether one of the two is the wildcard that covers the other.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port()
        && one.is_ipv4() == other.is_ipv4()
        && (one.ip().is_unspecified() || other.ip().is_unspecified())
}

fn failure(address: SocketAddr, errno: Errno, ours: bool) -> BindFailure {
    let meaning = std::io::Error::from(errno).to_string();
    let meaning = meaning.split(" (os error").next().unwrap_or_default().to_owned();
    let whose = if ours { ", by another listener of this node" } else { "" };
    BindFailure {
        address: address.to_string(),
        errno: errno.raw_os_error(),
        message: match name(errno) {
            Some(name) => format!("{name}: {meaning}{whose}"),
            None => meaning,
        },
    }
}

fn name(errno: Errno) -> Option<&'static str> {
    Some(match errno {
        Errno::ADDRINUSE => "EADDRINUSE",
        Errno::ADDRNOTAVAIL => "EADDRNOTAVAIL",
        Errno::ACCESS => "EACCES",
        Errno::PERM => "EPERM",
        Errno::MFILE => "EMFILE",
        Errno::NFILE => "ENFILE",
        Errno::NOMEM => "ENOMEM",
        Errno::NOBUFS => "ENOBUFS",
        Errno::AFNOSUPPORT => "EAFNOSUPPORT",
        Errno::INVAL => "EINVAL",
        _ => return None,
    })
}
