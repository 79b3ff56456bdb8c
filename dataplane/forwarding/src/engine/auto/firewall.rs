//! Asks the node's own firewall whether it admits any client to a listener, since forwarded packets bypass it.
//!
//! A SYN or a datagram from an outside address enters the interface toward the clients. A raw socket gets a copy only if it has passed
//! netfilter's input hook. Neither it nor an answer leaves the host (`host/probe_route.rs`).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use guideway_plan::node::{Protocol, SocketKey};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, ipproto};

use super::verdict::{Judge, Outcome, Verdict};
use crate::engine::services::Service;
use crate::engine::{Inputs, Program, Routes, now, random};
use crate::host::probe_route;
use crate::kernel::Attachments;
use crate::lifetime::SECOND;
use crate::packets;

/// A probe arrives at once, unless another CPU receives it.
const TIMEOUT: i64 = SECOND / 10;
/// Listeners that are probed in one round; the others wait for the next.
const AT_ONCE: usize = 512;

/// Whether the firewall allows forwarding a service.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::engine) enum Permission {
    Granted,
    Pending,
    /// With the reason and the remedy.
    Denied(String),
}

/// A listener, and an interface on which its clients arrive; 0 if there is none.
type Target = (SocketKey, u32);

#[derive(Default)]
pub(in crate::engine) struct Firewall {
    /// The listeners in mode Auto that have no ACL.
    judges: BTreeMap<Target, Judge>,
    pending: BTreeMap<Target, Probe>,
    /// Open only during a round, because the kernel looks at each for every packet of its protocol.
    sockets: BTreeMap<(IpAddr, Protocol), OwnedFd>,
    deadline: i64,
    has_news: bool,
}

struct Probe {
    source: SocketAddr,
    sequence: u32,
    /// The packets that have not arrived: for both ends of a port range.
    destinations: BTreeSet<SocketAddr>,
}

impl Firewall {
    /// The interfaces that are probed.
    pub(in crate::engine) fn interfaces(&self) -> BTreeSet<u32> {
        self.judges.keys().map(|(_, interface)| *interface).collect()
    }

    pub(in crate::engine) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Follows the plan and the addresses. While `is_standing_by`, another process serves.
    pub(in crate::engine) fn update(&mut self, routes: &mut Routes, inputs: &Inputs, is_standing_by: bool) {
        let mut before = std::mem::take(&mut self.judges);
        for service in inputs.behind_firewall() {
            let is_inherited = is_standing_by || inputs.is_standby(service.address);
            for interface in client_interfaces(routes, inputs, service.address) {
                let target = (service.names.socket, interface);
                let judge = match is_inherited {
                    true => Judge::inherited(),
                    false => before.remove(&target).unwrap_or_default(),
                };
                self.judges.insert(target, judge);
            }
        }
    }

    fn judges_of(&self, service: &Service) -> impl Iterator<Item = (&Target, &Judge)> {
        let socket = service.names.socket;
        self.judges.range((socket, 0)..=(socket, u32::MAX))
    }

    pub(in crate::engine) fn permission(&self, inputs: &Inputs, service: &Service) -> Permission {
        if !service.follows_firewall {
            return Permission::Granted;
        }
        let remedy = "give the route an ACL, as with `guideway expose --allow`";
        match self.judges_of(service).map(|(_, judge)| &judge.verdict).max() {
            Some(Verdict::Open) => Permission::Granted,
            Some(Verdict::Inherited) if inputs.was_forwarded(service) => Permission::Granted,
            Some(Verdict::Inherited | Verdict::Unknown) | None => Permission::Pending,
            Some(Verdict::Closed) => Permission::Denied(format!(
                "the node's firewall does not admit every client to port {}, and forwarded packets would bypass it; {remedy}",
                service.names.socket.port
            )),
            Some(Verdict::Untested(error)) => Permission::Denied(format!(
                "the node's firewall cannot be probed ({error}), and forwarded packets would bypass it; {remedy}"
            )),
        }
    }

    /// Takes the results of the round under way. Once that is over, begins the next.
    pub(in crate::engine) fn probe(&mut self, program: &mut Program, attachments: &Attachments, inputs: &Inputs) {
        self.receive(program);
        if !self.pending.is_empty() {
            return;
        }
        let now = now();
        let mut due = Vec::new();
        for service in inputs
            .behind_firewall()
            .filter(|service| inputs.cluster.holds(service.address))
        {
            let judges = self.judges_of(service).filter(|(_, judge)| judge.due <= now);
            due.extend(judges.map(|((_, interface), judge)| (judge.due, service, *interface)));
        }
        due.sort_by_key(|(due, ..)| *due);
        // A source has one route, so a round uses one interface for each address family.
        let mut routes = BTreeMap::<IpAddr, (u32, Result<(), String>)>::new();
        for (_, service, interface) in due.into_iter().take(AT_ONCE) {
            let source = probe_route::source_for(service.address);
            let install = || match attachments.has_egress(interface) {
                true => {
                    probe_route::install(&program.routes.netlink, source, interface).map_err(|error| error.to_string())
                }
                false => Err("no Ethernet interface with a clsact qdisc leads to the clients".to_owned()),
            };
            let (routed, result) = routes.entry(source).or_insert_with(|| (interface, install()));
            if *routed == interface
                && let Err(error) = (result.clone()).and_then(|()| self.send(program, inputs, service, interface))
            {
                self.record((service.names.socket, interface), Outcome::NotSent(error));
            }
        }
        self.receive(program);
    }

    fn send(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        service: &Service,
        interface: u32,
    ) -> Result<(), String> {
        let (address, protocol) = (service.address, service.names.socket.protocol);
        if let Entry::Vacant(entry) = self.sockets.entry((address, protocol)) {
            entry.insert(raw_socket(address, protocol).map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => "the node lacks CAP_NET_RAW".to_owned(),
                _ => format!("{address}: {error}"),
            })?);
        }
        let ends = [*service.ports().start(), *service.ports().end()];
        let probe = Probe {
            // Connection tracking would admit the repetition of an earlier probe.
            source: SocketAddr::new(probe_route::source_for(address), random::<u16>() | 0x8000),
            sequence: random(),
            destinations: ends.into_iter().map(|port| SocketAddr::new(address, port)).collect(),
        };
        let datagram = (inputs.services.as_ref()).map_or_else(Vec::new, |services| services.probe_datagram());
        for destination in &probe.destinations {
            let frame = match protocol {
                Protocol::Tcp => packets::syn(probe.source, *destination, probe.sequence),
                Protocol::Udp => packets::datagram(probe.source, *destination, &datagram),
            };
            program.receive(&frame, interface);
        }
        self.pending.insert((service.names.socket, interface), probe);
        self.deadline = now() + TIMEOUT;
        // The socket's buffer does not hold a whole round.
        self.read(program, (address, protocol));
        Ok(())
    }

    /// Takes the results that there are.
    pub(in crate::engine) fn receive(&mut self, program: &mut Program) {
        for socket in Vec::from_iter(self.sockets.keys().copied()) {
            self.read(program, socket);
        }
        if now() >= self.deadline {
            for target in std::mem::take(&mut self.pending).into_keys() {
                self.record(target, Outcome::Lost);
            }
        }
        if self.pending.is_empty() {
            self.sockets.clear();
        }
    }

    fn read(&mut self, program: &mut Program, (address, protocol): (IpAddr, Protocol)) {
        while let Some((source_port, port)) = self
            .sockets
            .get(&(address, protocol))
            .and_then(|socket| next_ports(socket, address))
        {
            let destination = SocketAddr::new(address, port);
            let mut probes = self.pending.iter_mut();
            let Some((&target, probe)) = probes.find(|((listener, _), probe)| {
                (listener.protocol, probe.source.port()) == (protocol, source_port)
                    && probe.destinations.contains(&destination)
            }) else {
                continue;
            };
            probe.destinations.remove(&destination);
            if protocol == Protocol::Tcp {
                let reset = packets::reset(probe.source, destination, probe.sequence.wrapping_add(1), None);
                program.receive(&reset, target.1);
            }
            if probe.destinations.is_empty() {
                self.pending.remove(&target);
                self.record(target, Outcome::Arrived);
            }
        }
    }

    fn record(&mut self, target: Target, outcome: Outcome) {
        self.has_news |= (self.judges.get_mut(&target)).is_some_and(|judge| judge.record(outcome, now()));
    }
}

/// The interface toward the clients of an address. If no route tells, they may arrive on any that has an address of its family.
fn client_interfaces(routes: &mut Routes, inputs: &Inputs, address: IpAddr) -> Vec<u32> {
    let named = (inputs.cluster.addresses.get(&address)).and_then(|floating| floating.interface.as_deref());
    if let Some(interface) = routes.client_interface(address, named) {
        return vec![interface];
    }
    let usable = routes.host.interfaces.iter().filter(|(_, interface)| {
        interface.has_carrier && interface.addresses.iter().any(|own| own.is_ipv4() == address.is_ipv4())
    });
    let indexes = Vec::from_iter(usable.map(|(index, _)| *index));
    if indexes.is_empty() { vec![0] } else { indexes }
}

/// A socket that gets only the probes of an address. It fails while the host lacks that address.
fn raw_socket(address: IpAddr, protocol: Protocol) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let number = if protocol == Protocol::Tcp {
        ipproto::TCP
    } else {
        ipproto::UDP
    };
    let socket = rustix::net::socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(number))?;
    rustix::net::bind(&socket, &SocketAddr::new(address, 0))?;
    rustix::net::connect(&socket, &SocketAddr::new(probe_route::source_for(address), 0))?;
    Ok(socket)
}

/// The source and destination port of a socket's next packet.
fn next_ports(socket: &OwnedFd, address: IpAddr) -> Option<(u16, u16)> {
    let mut packet = [0; 24];
    rustix::net::recv(socket, &mut packet, RecvFlags::DONTWAIT).ok()?;
    // Only an IPv4 socket delivers the IP header.
    let start = if address.is_ipv4() { 20 } else { 0 };
    let port = |offset: usize| u16::from_be_bytes([packet[start + offset], packet[start + offset + 1]]);
    Some((port(0), port(2)))
}

impl Inputs {
    pub(in crate::engine) fn behind_firewall(&self) -> impl Iterator<Item = &Service> {
        let services = self.forwardable().map(|(service, _)| service);
        services.filter(|service| service.follows_firewall)
    }

    /// Whether the node that serves a listener, or served it last, forwards it.
    fn was_forwarded(&self, service: &Service) -> bool {
        let key = service.auto_key();
        let mut peers = self.connected().map(|(_, status)| status);
        match self.is_standby(service.address) {
            true => peers.any(|peer| peer.held.contains(&service.address) && peer.auto_nat.contains(&key)),
            false => self.auto.nat.contains(&key) || peers.any(|peer| peer.auto_nat.contains(&key)),
        }
    }

    /// Whether a listener without a proxy must refuse its clients, because its firewall does not allow forwarding.
    pub(in crate::engine) fn is_firewalled(&self, service: &Service) -> bool {
        service.follows_firewall && !service.is_auto && !self.auto.nat.contains(&service.auto_key())
    }
}
