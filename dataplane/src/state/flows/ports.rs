//! The local ports of UDP flows: unique for each source address, endpoint and port, over all workers.
//!
//! The kernel would reserve a port for all destinations, so ports are allocated here and reused across endpoints.
//! Sharing needs `SO_REUSEADDR` on both sockets, and the kernel does not check that their peers differ. So the first
//! flow binds a port exclusively, which fails if another process has it, and enables sharing afterwards for this
//! process's flows.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use guideway_plan::plan::BackendSettings;
use rustix::io::Errno;

use crate::core::port_set::PortSet;
use crate::io::{transparent, udp_socket};

/// The sysctls for the ephemeral port range and the reserved ports.
const RANGE: &str = "/proc/sys/net/ipv4/ip_local_port_range";
const RESERVED: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";
/// The kernel's own default.
const DEFAULT_RANGE: RangeInclusive<u16> = 32_768..=60_999;
/// The number of independently locked shards.
const SHARDS: usize = 16;
/// Maximum ports tried per flow when other processes hold them.
const TRIES: usize = 64;
const PORTS: usize = 1 << 16;

type Route = (IpAddr, SocketAddr);

/// The source port allocator.
#[derive(Debug)]
pub(crate) struct Ports {
    range: RangeInclusive<u16>,
    reserved: BTreeSet<u16>,
    /// Ports of our own listeners, one bit each.
    barred: Box<[AtomicU64]>,
    /// Leases of each port, whatever the endpoint.
    leases: Box<[AtomicU32]>,
    shards: [Mutex<BTreeMap<Route, PortSet>>; SHARDS],
    /// The leases of ports that kernel forwarding has allocated, which need not be in the range.
    nat: Mutex<BTreeMap<u16, BTreeSet<Route>>>,
}

/// A leased port; given back with [`Ports::release`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    /// Unspecified if the kernel chooses the address.
    pub(crate) source: IpAddr,
    pub(crate) port: u16,
    /// Whether it is from [`Ports::connect_nat`].
    pub(crate) is_nat: bool,
}

impl Lease {
    fn new(source: IpAddr, port: u16) -> Lease {
        let is_nat = false;
        Lease { source, port, is_nat }
    }
}

fn unspecified(endpoint: SocketAddr) -> IpAddr {
    match endpoint {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

impl Ports {
    /// Uses the host's ephemeral port range.
    pub(crate) fn of_this_machine() -> Ports {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        Ports::new(parse_range(&read(RANGE)), parse_reserved(&read(RESERVED)))
    }

    fn new(range: RangeInclusive<u16>, reserved: BTreeSet<u16>) -> Ports {
        Ports {
            leases: range.clone().map(|_| AtomicU32::new(0)).collect(),
            range,
            reserved,
            barred: (0..PORTS / 64).map(|_| AtomicU64::new(0)).collect(),
            shards: Default::default(),
            nat: Mutex::default(),
        }
    }

    /// Connects a socket to `endpoint` from a free port of `source`. The search starts from the secret `hash`, so ports
    /// are unpredictable (RFC 6056). Fails with `EADDRINUSE` if none is free.
    pub(crate) fn connect(
        &self,
        endpoint: SocketAddr,
        source: Option<IpAddr>,
        hash: u64,
    ) -> Result<(OwnedFd, Lease), Errno> {
        let source = source.unwrap_or(unspecified(endpoint));
        let mut foreign = Vec::new();
        let mut outcome = Err(Errno::ADDRINUSE);
        while foreign.len() < TRIES {
            let Some(port) = self.lease(source, endpoint, hash) else {
                break;
            };
            let lease = Lease::new(source, port);
            match self.open(endpoint, lease) {
                Ok(socket) => {
                    outcome = Ok((socket, lease));
                    break;
                }
                Err(errno) => {
                    // Held until the search is over, so that the next lease is another port.
                    foreign.push(lease);
                    outcome = Err(errno);
                    if errno != Errno::ADDRINUSE {
                        break;
                    }
                }
            }
        }
        for lease in foreign {
            self.release(endpoint, lease);
        }
        outcome
    }

    /// Whether few ports toward an endpoint are left, with `flows` flows in all. A flow must give way before the last one is taken, because
    /// io_uring closes its socket later.
    pub(crate) fn are_scarce(&self, endpoint: SocketAddr, source: Option<IpAddr>, flows: u64) -> bool {
        let usable = (self.range.len() - self.range.len() / 64).saturating_sub(self.reserved.len());
        let route = (source.unwrap_or(unspecified(endpoint)), endpoint);
        flows >= usable as u64 && self.shard(route).get(&route).is_some_and(|set| set.leased() >= usable)
    }

    /// [`Ports::connect`] from a client's address. Each client has its own ports, so the kernel's refusal finds those in use.
    pub(crate) fn connect_transparent(
        &self,
        endpoint: SocketAddr,
        client: SocketAddr,
        hash: u64,
    ) -> Result<(OwnedFd, Lease), Errno> {
        let Some(source) = transparent::source(client, endpoint)? else {
            return self.connect(endpoint, None, hash);
        };
        let ports = BackendSettings::TRANSPARENT_UDP_PORTS;
        let start = usize::try_from(hash >> 32).unwrap_or(0) % ports.len();
        let candidates = ports.clone().skip(start).chain(ports);
        for port in candidates.filter(|port| !self.is_barred(*port)).take(TRIES) {
            match udp_socket::connect_transparent(endpoint, SocketAddr::new(source, port)) {
                Err(Errno::ADDRINUSE) => {}
                outcome => {
                    let (socket, lease) = (outcome?, Lease::new(source, port));
                    self.adopt(endpoint, lease);
                    return Ok((socket, lease));
                }
            }
        }
        Err(Errno::ADDRINUSE)
    }

    /// Connects from a NAT source address and port. After a failover another node may hold that address.
    pub(crate) fn connect_nat(&self, endpoint: SocketAddr, source: SocketAddr) -> Result<(OwnedFd, Lease), Errno> {
        let lease = Lease {
            is_nat: true,
            ..Lease::new(source.ip(), source.port())
        };
        if !self.lease_nat(endpoint, lease) {
            return Err(Errno::ADDRINUSE);
        }
        let socket = udp_socket::connect_nat(endpoint, source).inspect_err(|_| self.release(endpoint, lease))?;
        Ok((socket, lease))
    }

    /// Returns whether the port was free toward this endpoint.
    fn lease_nat(&self, endpoint: SocketAddr, lease: Lease) -> bool {
        self.nat()
            .entry(lease.port)
            .or_default()
            .insert((lease.source, endpoint))
    }

    fn nat(&self) -> MutexGuard<'_, BTreeMap<u16, BTreeSet<Route>>> {
        self.nat.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leases the port of an inherited socket.
    pub(crate) fn adopt(&self, endpoint: SocketAddr, lease: Lease) {
        if lease.is_nat {
            self.lease_nat(endpoint, lease);
            return;
        }
        let Some(count) = self.leases(lease.port) else { return };
        count.fetch_add(1, Ordering::AcqRel);
        let route = (lease.source, endpoint);
        let mut shard = self.shard(route);
        let set = shard.entry(route).or_insert_with(|| PortSet::new(&self.range));
        set.lease(u64::from(lease.port - self.range.start()), |port| port != lease.port);
    }

    /// Releases a port. Its socket must be closed already.
    pub(crate) fn release(&self, endpoint: SocketAddr, lease: Lease) {
        if lease.is_nat {
            if let Entry::Occupied(mut routes) = self.nat().entry(lease.port) {
                routes.get_mut().remove(&(lease.source, endpoint));
                if routes.get().is_empty() {
                    routes.remove();
                }
            }
            return;
        }
        let Some(count) = self.leases(lease.port) else { return };
        let route = (lease.source, endpoint);
        let mut shard = self.shard(route);
        if let Some(set) = shard.get_mut(&route) {
            set.release(lease.port);
            if set.is_empty() {
                shard.remove(&route);
            }
        }
        drop(shard);
        count.fetch_sub(1, Ordering::AcqRel);
    }

    /// Replaces the set of ports that flows must not use; returns whether it changed.
    pub(crate) fn bar(&self, ports: &BTreeSet<u16>) -> bool {
        let mut words = vec![0; self.barred.len()];
        for port in ports {
            words[usize::from(*port) / 64] |= 1u64 << (port % 64);
        }
        let mut changed = false;
        for (word, bits) in self.barred.iter().zip(words) {
            changed |= word.swap(bits, Ordering::AcqRel) != bits;
        }
        changed
    }

    /// Whether a flow has this port, toward whichever endpoint.
    pub(crate) fn is_leased(&self, port: u16) -> bool {
        self.leases(port).is_some_and(|count| count.load(Ordering::Acquire) > 0) || self.nat().contains_key(&port)
    }

    /// Ports that flows may have toward one endpoint, from one source address.
    pub(crate) fn capacity(&self) -> usize {
        self.range.clone().filter(|port| !self.is_barred(*port)).count()
    }

    fn lease(&self, source: IpAddr, endpoint: SocketAddr, start: u64) -> Option<u16> {
        let route = (source, endpoint);
        let mut shard = self.shard(route);
        let set = shard.entry(route).or_insert_with(|| PortSet::new(&self.range));
        let port = set.lease(start, |port| self.is_barred(port))?;
        drop(shard);
        if let Some(count) = self.leases(port) {
            count.fetch_add(1, Ordering::AcqRel);
        }
        Some(port)
    }

    fn open(&self, endpoint: SocketAddr, lease: Lease) -> Result<OwnedFd, Errno> {
        let local = SocketAddr::new(lease.source, lease.port);
        match udp_socket::connect(endpoint, local, false) {
            // The count includes this lease.
            Err(Errno::ADDRINUSE)
                if self
                    .leases(lease.port)
                    .is_some_and(|count| count.load(Ordering::Acquire) > 1) =>
            {
                udp_socket::connect(endpoint, local, true)
            }
            outcome => outcome,
        }
    }

    fn is_barred(&self, port: u16) -> bool {
        let word = self.barred[usize::from(port) / 64].load(Ordering::Acquire);
        word & (1 << (port % 64)) != 0 || self.reserved.contains(&port)
    }

    fn leases(&self, port: u16) -> Option<&AtomicU32> {
        self.leases.get(usize::from(port.checked_sub(*self.range.start())?))
    }

    fn shard(&self, (_, endpoint): Route) -> MutexGuard<'_, BTreeMap<Route, PortSet>> {
        let address = match endpoint.ip() {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(address) => address.octets()[15],
        };
        let index = (usize::from(address) + usize::from(endpoint.port())) % SHARDS;
        self.shards[index].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The two ends of the range, as the kernel writes them.
fn parse_range(text: &str) -> RangeInclusive<u16> {
    let ends: Vec<u16> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    match ends.as_slice() {
        [first, last] if (1..=*last).contains(first) => *first..=*last,
        _ => DEFAULT_RANGE,
    }
}

/// Single ports and ranges, with commas between them.
fn parse_reserved(text: &str) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    for part in text.trim().split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        if let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) {
            ports.extend(first..=last);
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_sysctls_fall_back_to_defaults() {
        assert_eq!(parse_range("20000\t20009\n"), 20_000..=20_009);
        for nonsense in ["", "7", "9 8", "0 9", "1 2 3", "a b", "1 70000"] {
            assert_eq!(parse_range(nonsense), DEFAULT_RANGE, "{nonsense}");
        }
        assert_eq!(
            parse_reserved("8080,9000-9002\n"),
            BTreeSet::from([8080, 9000, 9001, 9002])
        );
        assert_eq!(parse_reserved("\n"), BTreeSet::new());
    }

    #[test]
    fn ports_are_unique_per_endpoint() {
        let ports = Ports::new(40_000..=40_009, BTreeSet::from([40_003]));
        assert!(ports.bar(&BTreeSet::from([40_000, 65_535])) && ports.bar(&BTreeSet::from([40_001, 53])));
        assert!(!ports.bar(&BTreeSet::from([40_001, 53])));
        assert_eq!(ports.capacity(), 8);
        let source = IpAddr::from([192, 0, 2, 1]);
        let endpoints = [1, 2].map(|last| SocketAddr::from(([198, 51, 100, last], 53)));
        for endpoint in endpoints {
            let leased: BTreeSet<u16> = std::iter::from_fn(|| ports.lease(source, endpoint, 77)).collect();
            assert_eq!(leased.len(), 8);
            assert!(!leased.contains(&40_001) && !leased.contains(&40_003));
        }
        assert!(ports.is_leased(40_000) && !ports.is_leased(40_001) && !ports.is_leased(9));
        // Another source address has ports of its own.
        assert!(ports.lease([192, 0, 2, 2].into(), endpoints[0], 0).is_some());
        let lease = Lease::new(source, 40_000);
        ports.release(endpoints[0], lease);
        assert!(ports.is_leased(40_000), "the other endpoint's flow has it still");
        assert_eq!(ports.lease(source, endpoints[0], 3), Some(40_000));
    }

    #[test]
    fn port_of_another_process_is_skipped() {
        // Stands in for another process's socket with `SO_REUSEADDR`.
        let other = udp_socket::connect(([127, 0, 0, 1], 9).into(), ([127, 0, 0, 1], 0).into(), false).expect("socket");
        let local = rustix::net::getsockname(&other).expect("name");
        let port = SocketAddr::try_from(local).expect("address").port();
        let source = Some(IpAddr::from([127, 0, 0, 1]));
        let endpoint = SocketAddr::from(([127, 0, 0, 1], 9));
        let only = Ports::new(port..=port, BTreeSet::new());
        assert_eq!(
            only.connect(endpoint, source, 0).expect_err("foreign"),
            Errno::ADDRINUSE
        );
        assert!(!only.is_leased(port));
        drop(other);
        let (first, lease) = only.connect(endpoint, source, 0).expect("free");
        assert_eq!(lease.port, port);
        // The port is reused toward another endpoint.
        let elsewhere = SocketAddr::from(([127, 0, 0, 1], 10));
        let (second, _) = only.connect(elsewhere, source, 0).expect("shared");
        assert_eq!(
            only.connect(elsewhere, source, 0).expect_err("leased"),
            Errno::ADDRINUSE
        );
        drop((first, second));
    }
}
