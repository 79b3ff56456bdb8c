//! Heartbeats by unicast between the nodes' peer addresses, across any routers. They elect the owners of the addresses with a hook, and
//! tell a node with BGP addresses whether a peer has a leader.
//!
//! The socket shares its port with those of the links. The kernel prefers a link's socket, which passes routed heartbeats on.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use guideway_plan::floating::AddressProblem;
use socket2::{Domain, Socket, Type};

use super::Config;
use super::link::{BATCH, socket};
use super::unicast::Unicast;
use crate::core::{Mac, Segment};
use crate::host::system_problem;
use crate::metrics::Metrics;
use crate::wire;

/// The time between heartbeats that elect no owner.
const SLOW_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct RoutedLink {
    pub(super) core: Segment,
    socket: Result<UdpSocket, AddressProblem>,
    unicast: Unicast,
}

impl RoutedLink {
    pub(super) fn open(config: &Config, has_hooks: bool, now: Duration) -> RoutedLink {
        let interval = if has_hooks { config.interval } else { SLOW_INTERVAL };
        RoutedLink {
            core: Segment::new(config.identity, Mac::default(), interval, now),
            socket: listen(config.port),
            unicast: Unicast::default(),
        }
    }

    /// Why the node may receive no heartbeats.
    pub(super) fn problem(&self) -> Option<&AddressProblem> {
        self.socket.as_ref().err()
    }

    pub(super) fn retry_socket(&mut self, config: &Config) {
        if self.socket.is_err() {
            self.socket = listen(config.port);
        }
    }

    pub(super) fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.socket.as_ref().ok().map(AsFd::as_fd)
    }

    pub(super) fn receive(&mut self, config: &Config, metrics: &Metrics, now: Duration) {
        let mut buffer = [0; 2048];
        for _ in 0..BATCH {
            let Ok(Ok(length)) = self.socket.as_ref().map(|socket| socket.recv(&mut buffer)) else {
                break;
            };
            // The links' broadcasts arrive here too.
            if wire::is_routed_heartbeat(&buffer[..length]) {
                self.accept(&buffer[..length], config, metrics, now);
            }
        }
    }

    pub(super) fn accept(&mut self, datagram: &[u8], config: &Config, metrics: &Metrics, now: Duration) {
        match config.key.open_with(wire::Scope::Routed, datagram) {
            Some((heartbeat, has_leader)) => {
                metrics.heartbeats_received.increment(1);
                self.core.receive_with_leader(&heartbeat, has_leader, now);
            }
            None => metrics.heartbeats_rejected.increment(1),
        }
    }

    pub(super) fn step(
        &mut self,
        peers: &BTreeSet<IpAddr>,
        has_leader: bool,
        config: &Config,
        metrics: &Metrics,
        now: Duration,
    ) {
        let Some(heartbeat) = self.core.step(now).heartbeat else {
            return;
        };
        // An ICMP error closes a peer's socket, and there is no broadcast to fall back on.
        self.unicast.set_peers(peers.iter().copied(), None, config.port);
        for datagram in config.key.seal_with(wire::Scope::Routed, heartbeat, has_leader) {
            metrics.heartbeats_sent.increment(1);
            self.unicast.send(&datagram);
        }
    }
}

/// On both address families, or on IPv4 where the kernel has no IPv6.
fn listen(port: u16) -> Result<UdpSocket, AddressProblem> {
    let open = |any: IpAddr| -> io::Result<Socket> {
        let address = SocketAddr::new(any, port);
        let socket = socket(Domain::for_address(address), Type::DGRAM, None)?;
        if any.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    let socket = open(Ipv6Addr::UNSPECIFIED.into()).or_else(|_| open(Ipv4Addr::UNSPECIFIED.into()));
    let doing = format!("bind UDP port {port} (failover.port) for heartbeats");
    socket
        .map(UdpSocket::from)
        .map_err(|error| system_problem(&doing, &error))
}
