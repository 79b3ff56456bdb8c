//! Probes between the programs of the nodes.
//!
//! A probe is an authenticated replication record with the sequence number 0. With each tick a node sends one to each peer along the
//! path of its records, and one along each path of its second chances. The receiver judges: a path is broken when its probes stay
//! away while the peer's others arrive, so a peer or a node that merely stalls breaks nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use guideway_plan::NodeId;
use siphasher::sip::SipHasher24;

use super::{Inputs, Program, Routes, now, number};
use crate::abi::{self, Hop};
use crate::lifetime::SECOND;
use crate::packets;

/// A path is broken once it is this far behind another.
const LAG: i64 = SECOND;
/// The peer may learn of a new path later than this node.
const GRACE: i64 = 3 * SECOND;
/// A peer whose last probe is older is not heard.
const SILENCE: i64 = 3 * SECOND;
/// How far probes of the record path may be behind the stream. In an upgrade, the new process responds before it probes.
const STREAM_LAG: i64 = 5 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    /// Between the peer addresses.
    Records,
    /// Over the segment of an interface with floating addresses.
    Segment(u32),
    /// The same from an address that is not the sender's, like a second chance. A switch with port security drops those.
    ForeignSource(u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PathState {
    /// The peer does not probe, or is not heard at all.
    #[default]
    Unknown,
    Working,
    Broken,
}

#[derive(Clone, Copy, Debug)]
enum Heard {
    /// The first probe is due by this time.
    Awaited(i64),
    At(i64),
}

#[derive(Debug, Default)]
pub(super) struct PeerProbes {
    /// For the paths on which this node sends probes itself, or did until it lost the interface's address.
    heard: BTreeMap<NodeId, BTreeMap<Path, Heard>>,
    /// As of the last tick.
    states: BTreeMap<(NodeId, Path), PathState>,
    /// The last known interface of each floating address. A network manager takes the routes from a link without carrier.
    interfaces: BTreeMap<IpAddr, u32>,
}

impl Heard {
    fn time(self) -> i64 {
        let (Heard::Awaited(time) | Heard::At(time)) = self;
        time
    }
}

impl PeerProbes {
    pub(super) fn received(&mut self, event: &abi::Event) {
        let path = match event.ack {
            0 => Path::Records,
            1 => Path::Segment(event.ifindex),
            _ => Path::ForeignSource(event.ifindex),
        };
        self.note(NodeId(event.value.into()), path, now());
    }

    fn note(&mut self, node: NodeId, path: Path, now: i64) {
        // When this node's link returns, the peers' neighbour caches recover one by one. A ring of second chances without the late ones
        // would reset their connections.
        if matches!(path, Path::Segment(interface) if self.is_isolated(interface)) {
            let all = self.heard.values_mut().filter_map(|paths| paths.get_mut(&path));
            all.filter(|heard| now > heard.time() + LAG)
                .for_each(|heard| *heard = Heard::Awaited(now + GRACE));
        }
        if let Some(heard) = self.heard.get_mut(&node).and_then(|paths| paths.get_mut(&path)) {
            *heard = Heard::At(now);
        }
    }

    fn expect(&mut self, node: NodeId, path: Path, now: i64) {
        let paths = self.heard.entry(node).or_default();
        paths.entry(path).or_insert(Heard::Awaited(now + GRACE));
    }

    /// Nothing is due from a peer that is down.
    fn forget_if_silent(&mut self, node: NodeId) {
        let is_silent = |paths: &BTreeMap<Path, Heard>| paths.values().all(|heard| matches!(heard, Heard::Awaited(_)));
        if self.heard.get(&node).is_some_and(is_silent) {
            self.heard.remove(&node);
        }
    }

    /// Returns whether a state has changed.
    fn judge(&mut self, now: i64) -> bool {
        let mut states = BTreeMap::new();
        for (node, paths) in &mut self.heard {
            let arrivals = paths.values().filter(|heard| matches!(heard, Heard::At(_)));
            let Some(latest) = arrivals.map(|heard| heard.time()).max() else {
                continue;
            };
            if now > latest + SILENCE {
                // When the peer returns, its paths do not all do so at once.
                paths
                    .values_mut()
                    .for_each(|heard| *heard = Heard::Awaited(now + GRACE));
                continue;
            }
            states.extend(paths.iter().map(|(path, heard)| {
                let state = match heard {
                    _ if latest > heard.time() + LAG => PathState::Broken,
                    Heard::At(_) => PathState::Working,
                    Heard::Awaited(_) => PathState::Unknown,
                };
                ((*node, *path), state)
            }));
        }
        std::mem::replace(&mut self.states, states) != self.states
    }

    pub(super) fn state(&self, node: NodeId, path: Path) -> PathState {
        self.states.get(&(node, path)).copied().unwrap_or_default()
    }

    /// Whether a peer's probes arrive on an interface only if they have its own address.
    pub(super) fn filters_sources(&self, node: NodeId, interface: u32) -> bool {
        self.state(node, Path::ForeignSource(interface)) == PathState::Broken
            && self.state(node, Path::Segment(interface)) == PathState::Working
    }

    /// An interface on which that holds for any peer.
    pub(super) fn filtering_interface(&self) -> Option<u32> {
        self.states.keys().find_map(|(node, path)| match path {
            Path::ForeignSource(interface) if self.filters_sources(*node, *interface) => Some(*interface),
            Path::Records | Path::Segment(_) | Path::ForeignSource(_) => None,
        })
    }

    pub(super) fn hears(&self, node: NodeId) -> bool {
        self.states.keys().any(|(other, _)| *other == node)
    }

    /// Whether the probes of the record path stay away although the stream responded at this time.
    pub(super) fn misses_records(&self, node: NodeId, responded: i64) -> bool {
        let heard = self.heard.get(&node).and_then(|paths| paths.get(&Path::Records));
        heard.is_some_and(|heard| responded > heard.time() + STREAM_LAG)
    }

    /// The addresses, with their interfaces, on whose segment this node hears none of the peers that it hears elsewhere.
    pub(super) fn isolated(&self) -> impl Iterator<Item = (IpAddr, u32)> {
        let all = self
            .interfaces
            .iter()
            .map(|(address, interface)| (*address, *interface));
        all.filter(|(_, interface)| self.is_isolated(*interface))
    }

    fn is_isolated(&self, interface: u32) -> bool {
        let on_segment = self
            .states
            .iter()
            .filter(|((_, path), _)| *path == Path::Segment(interface));
        let mut states = on_segment.map(|(_, state)| *state).peekable();
        states.peek().is_some() && states.all(|state| state == PathState::Broken)
    }

    /// Judges the probes that have arrived, and sends the next. Returns whether a path has changed its state.
    pub(super) fn probe_peers(&mut self, program: &mut Program, inputs: &Inputs) -> bool {
        let segments = self.update_segments(&mut program.routes, inputs);
        let peers = inputs.peers.iter();
        let peers = peers.filter(|(_, peer)| peer.status.is_running);
        let (mut probed, now) = (BTreeSet::new(), now());
        for (node, peer) in peers {
            let Some(address) = inputs.cluster.peers.get(node).and_then(|member| member.address) else {
                continue;
            };
            if !peer.is_connected {
                self.forget_if_silent(*node);
            }
            let records = program.routes.path(address).map(|path| (Path::Records, path.hop));
            let mut paths: Vec<(Path, Hop)> = records.into_iter().collect();
            for interface in &segments {
                let hop = program.routes.hop_to(&peer.status, address.is_ipv4(), Some(*interface));
                let Some(hop) = hop.filter(|hop| hop.ifindex == *interface) else {
                    continue;
                };
                // It goes first, so that it is not the later one when a link returns.
                paths.push((Path::ForeignSource(*interface), hop));
                paths.push((Path::Segment(*interface), hop));
            }
            for (path, hop) in paths {
                self.expect(*node, path, now);
                if let Some(frame) = probe_frame(program, inputs, address, (path, hop)) {
                    program.kernel.inject(&frame, hop);
                }
            }
            probed.insert(*node);
        }
        self.heard.retain(|node, paths| {
            paths.retain(|path, _| !matches!(path, Path::Segment(interface) | Path::ForeignSource(interface) if !segments.contains(interface)));
            probed.contains(node)
        });
        self.judge(now)
    }

    /// The interfaces of the floating addresses.
    fn update_segments(&mut self, routes: &mut Routes, inputs: &Inputs) -> BTreeSet<u32> {
        let (addresses, known) = (&inputs.cluster.addresses, &mut self.interfaces);
        known.retain(|address, _| addresses.contains_key(address));
        for (address, floating) in addresses {
            let interface = routes.client_interface(*address, floating.interface.as_deref());
            known.extend(interface.map(|interface| (*address, interface)));
        }
        known.values().copied().collect()
    }
}

/// Addresses that are no node's and no client's: of the deprecated 6to4 relays (RFC 7526), and for benchmarks (RFC 5180).
const FOREIGN_SOURCES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 88, 99, 119)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, 0x6777)),
];

fn probe_frame(program: &Program, inputs: &Inputs, peer: IpAddr, (path, hop): (Path, Hop)) -> Option<Vec<u8>> {
    let mut record = abi::Record {
        magic: abi::RECORD_MAGIC,
        node: number(inputs.config.node),
        ..abi::Record::default()
    };
    let (kind, source) = match path {
        Path::Records => (0, program.routes.source_toward(inputs, peer, hop)?),
        Path::Segment(_) => (1, program.routes.source_toward(inputs, peer, hop)?),
        Path::ForeignSource(_) => (2, FOREIGN_SOURCES[usize::from(peer.is_ipv6())]),
    };
    record.mapping.initial = kind;
    let mut hasher = SipHasher24::new_with_keys(program.record_key[0], program.record_key[1]);
    hasher.write(&bytemuck::bytes_of(&record)[..std::mem::offset_of!(abi::Record, mac)]);
    record.mac = hasher.finish();
    let [from, to] = [source, peer].map(|ip| SocketAddr::new(ip, inputs.config.port));
    Some(packets::datagram(from, to, bytemuck::bytes_of(&record)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: Path = Path::Segment(2);
    const TICK: i64 = SECOND / 5;

    struct Bed(PeerProbes, i64);

    impl Bed {
        fn new() -> Bed {
            let mut probes = PeerProbes::default();
            probes.interfaces.insert([192, 0, 2, 100].into(), 2);
            for (node, path) in [2, 3]
                .into_iter()
                .flat_map(|node| [(node, Path::Records), (node, SEGMENT)])
            {
                probes.expect(NodeId(node), path, 0);
            }
            Bed(probes, 0)
        }

        /// Lets the record probes of both peers arrive for a time, and the segment probes of some.
        fn run(&mut self, time: i64, on_segment: &[u64]) -> ([PathState; 2], bool) {
            for _ in 0..time / TICK {
                self.1 += TICK;
                [2, 3]
                    .into_iter()
                    .for_each(|node| self.0.note(NodeId(node), Path::Records, self.1));
                on_segment
                    .iter()
                    .for_each(|node| self.0.note(NodeId(*node), SEGMENT, self.1));
                self.0.judge(self.1);
            }
            (
                [2, 3].map(|node| self.0.state(NodeId(node), SEGMENT)),
                self.0.isolated().count() == 1,
            )
        }
    }

    #[test]
    fn node_is_isolated_only_from_all_peers() {
        use PathState::{Broken, Unknown, Working};
        let mut bed = Bed::new();
        assert_eq!(bed.run(GRACE, &[2]), ([Working, Unknown], false));
        assert_eq!(bed.run(2 * LAG, &[2]), ([Working, Broken], false));
        assert_eq!(bed.run(2 * LAG, &[]), ([Broken, Broken], true));
        assert_eq!(bed.run(TICK, &[2, 3]), ([Working, Working], false));
    }

    #[test]
    fn peers_get_time_when_the_link_returns() {
        use PathState::{Broken, Unknown, Working};
        let mut bed = Bed::new();
        bed.run(SECOND, &[2, 3]);
        assert_eq!(bed.run(2 * LAG, &[]), ([Broken, Broken], true));
        assert_eq!(bed.run(GRACE, &[3]), ([Unknown, Working], false));
        assert_eq!(bed.run(2 * LAG, &[3]), ([Broken, Working], false));
    }

    #[test]
    fn stall_breaks_no_path() {
        let mut bed = Bed::new();
        bed.run(SECOND, &[2, 3]);
        bed.1 += 2 * SILENCE;
        assert!(bed.0.judge(bed.1));
        assert_eq!(bed.run(TICK, &[]), ([PathState::Unknown; 2], false));
    }
}
