//! One interface and address family: its sockets, and the core that they serve.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;

use guideway_plan::floating::AddressProblem;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::Config;
use super::routed::RoutedLink;
use super::unicast::Unicast;
use crate::core::{Mac, Segment};
use crate::host::{Interface, system_problem};
use crate::metrics::Metrics;
use crate::wire::{self, Neighbour};

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ETH_P_ARP: u16 = 0x0806;

/// Drops neighbour solicitations and advertisements that have passed a router (RFC 4861, sections 7.1.1 and 7.1.2).
const ON_LINK_ONLY: [SockFilter; 7] = {
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    // `SKF_NET_OFF`, and the field's offset in the IPv6 header.
    const HOP_LIMIT: u32 = 0xfff0_0000 + 7;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, 0),
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, 135),
        SockFilter::new(JUMP_IF_EQUAL, 0, 2, 136),
        SockFilter::new(LOAD_BYTE, 0, 0, HOP_LIMIT),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, 255),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
};

/// Most packets read from one socket between two steps, so that a flood cannot delay heartbeats. The kernel drops what overflows.
pub(super) const BATCH: usize = 1024;

/// Room for the heartbeats and announcements of the most addresses that a cluster may have.
const BUFFER_BYTES: usize = 1 << 20;

/// Senders of ARP requests that are remembered as witnesses; the oldest is forgotten.
const RECENT: usize = 8;

/// Witnesses that one round asks while none answers.
const ROUND: usize = 4;

pub(super) struct Link {
    pub(super) core: Segment,
    pub(super) interface: Interface,
    /// Without heartbeats the core still works, by probing.
    heartbeats: Result<UdpSocket, AddressProblem>,
    /// A packet socket for ARP, or a raw ICMPv6 socket. `UdpSocket` only lends it a safe `recv_from`.
    neighbours: UdpSocket,
    pub(super) unicast: Unicast,
    is_ipv4: bool,
    /// An address of the node's own on the interface, as the sender of ARP requests to witnesses.
    pub(super) own_address: Ipv4Addr,
    /// Hosts from the kernel's tables.
    pub(super) known_hosts: Vec<Ipv4Addr>,
    recent_hosts: Vec<Ipv4Addr>,
    /// The host that answered the last round.
    witness: Option<Ipv4Addr>,
    next_host: usize,
}

impl Link {
    pub(super) fn open(
        interface: &Interface,
        is_ipv4: bool,
        config: &Config,
        now: Duration,
    ) -> Result<Link, AddressProblem> {
        let neighbours = if is_ipv4 {
            arp_socket(interface)
        } else {
            icmp6_socket(interface)
        };
        let neighbours = neighbours.map_err(|error| system_problem("open a socket for ARP or NDP", &error))?;
        Ok(Link {
            core: Segment::new(config.identity, interface.mac, config.interval, now),
            interface: interface.clone(),
            heartbeats: heartbeat_socket(interface, is_ipv4, config.port),
            neighbours: neighbours.into(),
            unicast: Unicast::default(),
            is_ipv4,
            own_address: Ipv4Addr::UNSPECIFIED,
            known_hosts: Vec::new(),
            recent_hosts: Vec::new(),
            witness: None,
            next_host: 0,
        })
    }

    /// Why the link sends no heartbeats.
    pub(super) fn problem(&self) -> Option<&AddressProblem> {
        self.heartbeats.as_ref().err()
    }

    pub(super) fn retry_heartbeats(&mut self, config: &Config) {
        if self.heartbeats.is_err() {
            self.heartbeats = heartbeat_socket(&self.interface, self.is_ipv4, config.port);
        }
    }

    /// A duplicate of the heartbeat socket, if there is one.
    pub(super) fn export_socket(&self) -> io::Result<Option<UdpSocket>> {
        self.heartbeats.as_ref().ok().map(UdpSocket::try_clone).transpose()
    }

    /// Uses the heartbeat socket of the old process, unless `failover.port` has changed.
    pub(super) fn inherit_socket(&mut self, socket: UdpSocket, config: &Config) {
        if socket.local_addr().is_ok_and(|address| address.port() == config.port) {
            self.heartbeats = Ok(socket);
        }
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.heartbeats.iter().chain([&self.neighbours]).map(AsFd::as_fd)
    }

    /// Gives the core what has arrived. `own_macs` are this machine's, whose other interfaces may be on the same segment.
    pub(super) fn receive(
        &mut self,
        config: &Config,
        own_macs: &[Mac],
        routed: &mut Option<RoutedLink>,
        metrics: &Metrics,
        now: Duration,
    ) {
        let mut buffer = [0; 2048];
        if let Ok(socket) = &self.heartbeats {
            for _ in 0..BATCH {
                let Ok(length) = socket.recv(&mut buffer) else { break };
                match config.key.open_with(wire::Scope::Link, &buffer[..length]) {
                    // The kernel delivers a broadcast to its sender too.
                    Some((heartbeat, _)) if heartbeat.sender.node == config.identity.0 => {}
                    Some((heartbeat, has_leader)) => {
                        metrics.heartbeats_received.increment(1);
                        self.core.receive_with_leader(&heartbeat, has_leader, now);
                    }
                    None if wire::is_routed_heartbeat(&buffer[..length]) => {
                        if let Some(routed) = routed {
                            routed.accept(&buffer[..length], config, metrics, now);
                        }
                    }
                    None if wire::is_flow_record(&buffer[..length]) => {}
                    None => metrics.heartbeats_rejected.increment(1),
                }
            }
        }
        for _ in 0..BATCH {
            let Ok(neighbour) = self.read_neighbour(&mut buffer) else {
                break;
            };
            if let Some(neighbour) = neighbour.filter(|neighbour| !own_macs.contains(&neighbour.mac)) {
                self.learn(neighbour, now);
            }
        }
    }

    fn read_neighbour(&self, buffer: &mut [u8]) -> io::Result<Option<Neighbour>> {
        if self.is_ipv4 {
            let length = self.neighbours.recv(buffer)?;
            return Ok(wire::parse_arp(&buffer[..length], self.interface.mac));
        }
        Ok(match self.neighbours.recv_from(buffer)? {
            (length, SocketAddr::V6(source)) => wire::parse_icmp6(&buffer[..length], *source.ip()),
            (_, SocketAddr::V4(_)) => None,
        })
    }

    fn learn(&mut self, neighbour: Neighbour, now: Duration) {
        self.core.heard(neighbour.address, neighbour.mac, now);
        if neighbour.is_answer {
            self.core.witnessed(now);
        }
        let IpAddr::V4(address) = neighbour.address else { return };
        // A floating address is no witness: it is silent just when one is needed.
        if self.core.has_address(neighbour.address) {
            return;
        }
        if neighbour.is_answer {
            self.witness = Some(address);
        }
        self.recent_hosts.retain(|other| *other != address);
        self.recent_hosts.insert(0, address);
        self.recent_hosts.truncate(RECENT);
    }

    /// Steps the core and sends what it asks for. Returns whether it asked for a witness.
    pub(super) fn step(&mut self, has_leader: bool, config: &Config, metrics: &Metrics, now: Duration) -> bool {
        let actions = self.core.step(now);
        let (mac, index) = (self.interface.mac, self.interface.index);
        for address in actions.announcements {
            metrics.count_send(match address {
                IpAddr::V4(address) => self.neighbours.send(&wire::arp_request(mac, address, address)),
                IpAddr::V6(address) => self.send_icmp6(&wire::advertisement(mac, address), ALL_NODES),
            });
        }
        if let (Some(heartbeat), Ok(socket)) = (actions.heartbeat, &self.heartbeats) {
            let everyone: SocketAddr = match self.is_ipv4 {
                true => (Ipv4Addr::BROADCAST, config.port).into(),
                false => SocketAddrV6::new(ALL_NODES, config.port, 0, index).into(),
            };
            for datagram in config.key.seal_with(wire::Scope::Link, heartbeat, has_leader) {
                metrics.heartbeats_sent.increment(1);
                metrics.count_send(socket.send_to(&datagram, everyone));
                self.unicast.send(&datagram);
            }
        }
        for address in actions.probes {
            metrics.count_send(match address {
                IpAddr::V4(address) => self
                    .neighbours
                    .send(&wire::arp_request(mac, Ipv4Addr::UNSPECIFIED, address)),
                IpAddr::V6(address) => {
                    let (message, group) = wire::solicitation(mac, address);
                    self.send_icmp6(&message, group)
                }
            });
        }
        if actions.probe_witness {
            self.probe_witnesses(metrics);
        }
        actions.probe_witness
    }

    fn probe_witnesses(&mut self, metrics: &Metrics) {
        if !self.is_ipv4 {
            return metrics.count_send(self.send_icmp6(&wire::ECHO_REQUEST, ALL_NODES));
        }
        let hosts = self.witness.take().map(|witness| vec![witness]).unwrap_or_else(|| {
            let all = [self.recent_hosts.as_slice(), &self.known_hosts].concat();
            self.next_host = (self.next_host + ROUND) % all.len().max(1);
            all.iter()
                .cycle()
                .skip(self.next_host)
                .take(ROUND.min(all.len()))
                .copied()
                .collect()
        });
        for host in hosts {
            metrics.count_send(
                self.neighbours
                    .send(&wire::arp_request(self.interface.mac, self.own_address, host)),
            );
        }
    }

    /// The kernel takes the interface's link-local address as the source.
    fn send_icmp6(&self, message: &[u8], to: Ipv6Addr) -> io::Result<usize> {
        self.neighbours
            .send_to(message, SocketAddrV6::new(to, 0, 0, self.interface.index))
    }
}

pub(super) fn socket(domain: Domain, kind: Type, protocol: Option<Protocol>) -> io::Result<Socket> {
    let socket = Socket::new(domain, kind.nonblocking(), protocol)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.set_send_buffer_size(BUFFER_BYTES)?;
    // TC_PRIO_INTERACTIVE, ahead of relayed traffic in the default queueing discipline.
    socket.set_priority(6)?;
    Ok(socket)
}

fn arp_socket(interface: &Interface) -> io::Result<Socket> {
    let socket = socket(Domain::PACKET, Type::RAW, Some(i32::from(ETH_P_ARP.to_be()).into()))?;
    nix::sys::socket::bind(socket.as_raw_fd(), &interface.link)?;
    // Until the bind it has received from every interface.
    let _queued = (0..BATCH).take_while(|_| (&socket).read(&mut [0; 64]).is_ok()).count();
    Ok(socket)
}

fn icmp6_socket(interface: &Interface) -> io::Result<Socket> {
    let socket = socket(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    socket.bind_device(Some(interface.name.as_bytes()))?;
    // Hosts discard neighbour discovery with any other hop limit.
    socket.set_multicast_hops_v6(255)?;
    socket.set_multicast_loop_v6(false)?;
    socket.attach_filter(&ON_LINK_ONLY)?;
    Ok(socket)
}

fn heartbeat_socket(interface: &Interface, is_ipv4: bool, port: u16) -> Result<UdpSocket, AddressProblem> {
    let open = || -> io::Result<Socket> {
        let any: IpAddr = if is_ipv4 {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let address = SocketAddr::new(any, port);
        let socket = socket(Domain::for_address(address), Type::DGRAM, None)?;
        socket.bind_device(Some(interface.name.as_bytes()))?;
        if is_ipv4 {
            socket.set_broadcast(true)?;
        } else {
            socket.set_only_v6(true)?;
        }
        // The routed link binds the port on all interfaces.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    let doing = format!(
        "bind UDP port {port} (failover.port) on {} for heartbeats",
        interface.name
    );
    open()
        .map(UdpSocket::from)
        .map_err(|error| system_problem(&doing, &error))
}
