//! Both ends of the replication stream, and what follows from the peers' status, such as who gets records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use aya::maps::MapError;
use guideway_plan::NodeId;

use super::flow_table::Pass;
use super::liveness::Liveness;
use super::peer_clock::{Exchange, PeerClock};
use super::peer_probes::{Path, PathState};
use super::transfers::{Pulled, Transfer};
use super::{Engine, Inputs, PeerProbes, Program, Routes, Running, now, number, upgrade_sections};
use crate::abi::{self, Flow, Hop, MAX_PEERS};
use crate::cluster_limits::ClusterShare;
use crate::connections::Replica;
use crate::lifecycle::{Arrival, Origin, Receipt, Receipts};
use crate::lifetime::SECOND;
use crate::stream::{Cursor, Header, Labels, Request, Response, Status};

/// A peer that has not answered for this long is lost; one that the cluster holds for dead, after the shorter time.
const LOST: i64 = 3 * SECOND;
const LOST_AND_DOWN: i64 = SECOND;

/// A peer's status is current for this long: three pulls, and less than the time after which the cluster marks it down.
const CURRENT: i64 = 6 * SECOND / 10;

/// Consecutive responses that report new records, of which none has arrived, after which that is a problem.
const LOST_BATCHES: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) status: Status,
    cursor: Option<Cursor>,
    floor: u64,
    /// Consecutive responses whose new records were all lost.
    lost_batches: u32,
    answered: Option<i64>,
    clock: PeerClock,
    /// When its last probe arrived, by any path.
    probed: Option<i64>,
    /// When it last said that its program runs.
    ran: Option<i64>,
    /// Whether the last request failed.
    is_failing: bool,
    pub(super) is_connected: bool,
    pub(super) transfer: Transfer,
    pub(super) liveness: Liveness,
    pub(super) connections: Replica,
}

impl Peer {
    pub(super) fn start_over(&mut self) {
        (self.cursor, self.transfer) = (None, Transfer::default());
    }

    /// Notes whether any record has arrived since the last response, which this one says were sent.
    fn count_lost_records(&mut self, program: &Program, node: NodeId) {
        let window = program.kernel.windows.get(&number(node), 0);
        let has_arrived = window.is_ok_and(|window| window.iter().any(|sequence| *sequence > self.floor));
        self.lost_batches = if has_arrived {
            0
        } else {
            self.lost_batches.saturating_add(1)
        };
    }

    /// Classifies a response, before it moves the cursor.
    fn progress(&self, header: &Header) -> Pulled {
        if !header.has_more {
            return Pulled::All;
        }
        let slot = |cursor: Option<Cursor>| cursor.map(|cursor| cursor.snapshot.unwrap_or(u32::MAX));
        let is_ahead = slot(header.next) == Some(u32::MAX) || slot(header.next) > slot(self.cursor);
        if self.cursor.is_some() && is_ahead {
            Pulled::Part
        } else {
            Pulled::FirstPart
        }
    }

    /// Whether it has just unloaded its program, as a node does that stops after it has left its addresses.
    pub(super) fn has_just_stopped(&self) -> bool {
        !self.status.is_running && self.ran.is_some_and(|at| now() < at + 2 * LOST)
    }

    pub(super) fn has_answered_since(&self, time: i64) -> bool {
        self.answered > Some(time)
    }

    pub(super) fn was_heard_since(&self, time: i64) -> bool {
        self.probed.max(self.answered) > Some(time)
    }

    /// A process that has stood by could not ask, so the peer's silence means nothing.
    pub(super) fn resume(&mut self) {
        self.answered = self.answered.map(|_| now());
    }
}

impl Inputs {
    pub(super) fn connected(&self) -> impl Iterator<Item = (NodeId, &Status)> {
        let connected = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_connected && peer.status.is_running);
        connected.map(|(node, peer)| (*node, &peer.status))
    }

    pub(super) fn cluster_share(&self) -> ClusterShare {
        let connected = self.peers.values().filter(|peer| peer.is_connected);
        let sharing = (self.cluster.peers.values()).filter(|peer| peer.is_live || !self.cluster.is_liveness_confirmed);
        ClusterShare::new(1 + connected.count(), 1 + sharing.count())
    }

    /// The local addresses and peer statuses, which the next process of an upgrade needs before its first pull.
    ///
    /// This node's own listeners with NAT follow the peers' as one more extension.
    pub(crate) fn export(&self) -> Vec<u8> {
        let peers: Vec<(NodeId, &Status)> = self.connected().collect();
        let message = upgrade_sections::encode(&(&self.local, &peers));
        let own = (!self.auto.nat.is_empty()).then(|| Status {
            auto_nat: self.auto.nat.clone(),
            ..Status::default()
        });
        upgrade_sections::with_extensions(message, peers.iter().map(|(_, status)| *status).chain(&own))
    }

    pub(crate) fn import(&mut self, bytes: &[u8]) -> Option<()> {
        let (extensions, message) = upgrade_sections::split_extensions(bytes)?;
        let (local, mut peers) = upgrade_sections::decode::<(_, Vec<(NodeId, Status)>)>(message)?;
        let mut extensions = extensions.into_iter();
        for (_, status) in &mut peers {
            (status.auto_nat, status.local_endpoints) = extensions.next().unwrap_or_default();
        }
        (self.local, self.auto.nat) = (local, extensions.next().unwrap_or_default().0);
        let peer = |status| Peer {
            status,
            answered: Some(now()),
            is_connected: true,
            transfer: Transfer::Complete,
            ..Peer::default()
        };
        self.peers = peers.into_iter().map(|(node, status)| (node, peer(status))).collect();
        Some(())
    }

    /// Returns whether a peer has been lost or found.
    pub(super) fn update_connections(&mut self, now: i64) -> bool {
        // This process could not ask during a stall. Without peers it would reset the second chances that they pass to it.
        let elapsed = now - std::mem::replace(&mut self.connections_updated, now);
        let stall = (elapsed - CURRENT).max(0);
        let mut has_changed = false;
        for (node, peer) in &mut self.peers {
            if peer.is_connected {
                peer.answered = peer.answered.map(|at| now.min(at + stall));
            }
            let is_live = self.cluster.peers.get(node).is_some_and(|member| member.is_live);
            let is_connected = peer
                .answered
                .is_some_and(|at| now < at + if is_live { LOST } else { LOST_AND_DOWN });
            if let Some(answered) = peer
                .answered
                .filter(|_| peer.is_connected && !is_connected && peer.status.has_table)
            {
                self.receipts.note_loss(number(*node), answered, now);
            }
            has_changed |= std::mem::replace(&mut peer.is_connected, is_connected) != is_connected;
        }
        has_changed
    }

    /// The interface addresses of all peers.
    pub(crate) fn peer_addresses(&self) -> BTreeSet<IpAddr> {
        let reported = self
            .peers
            .values()
            .flat_map(|peer| peer.status.addresses.iter().copied());
        reported
            .chain(self.cluster.peers.values().filter_map(|member| member.address))
            .collect()
    }

    /// Whether replies to this node's NAT source addresses may arrive at other nodes, as with BGP.
    pub(super) fn shares_sources(&self) -> bool {
        let is_shared = |source: IpAddr| self.connected().any(|(_, status)| status.held.contains(&source));
        // Finding the listeners' sources visits every service.
        let may_share = |address: &IpAddr| is_shared(*address) && self.is_listener_source(*address);
        self.own_sources().any(is_shared)
            || (self.cluster.held.iter().any(may_share) && self.listener_sources().into_iter().any(is_shared))
    }

    /// Whether a flow's carrier is a peer that answers and has the flow's address, and so lists the session.
    pub(super) fn has_current_carrier(&self, flow: &Flow, now: i64) -> bool {
        let address = flow.mapping.client.destination().ip();
        self.peers.get(&NodeId(flow.carrier.into())).is_some_and(|peer| {
            peer.answered.is_some_and(|at| now < at + CURRENT)
                && (peer.status.held.contains(&address) || !self.cluster.addresses.contains_key(&address))
        })
    }

    pub(super) fn note_probe(&mut self, node: u32) {
        if let Some(peer) = self.peers.get_mut(&NodeId(node.into())) {
            peer.probed = Some(now());
        }
    }
}

impl Engine {
    pub(super) fn synchronized_peers(&self) -> usize {
        let peers = self.inputs.peers.values().filter(|peer| peer.is_connected);
        peers
            .filter(|peer| peer.cursor.is_some_and(|cursor| cursor.snapshot.is_none()))
            .count()
    }

    /// The next request to a peer, with the session of the table that asks.
    pub(crate) fn request(&self, node: NodeId) -> Option<(u64, Vec<u8>)> {
        let running = self.running.as_ref()?;
        let peer = self.inputs.peers.get(&node);
        let request = Request {
            wants_flows: running.has_table() && self.inputs.config.replicates,
            flows: peer.and_then(|peer| peer.cursor),
            connections: peer.and_then(|peer| peer.connections.cursor),
        };
        Some((running.flows.stream.session, request.encode()))
    }

    /// Whether the response to a request would have no flows or connections.
    pub(crate) fn is_up_to_date(&self, request: &[u8]) -> bool {
        let (Some(request), Some(running)) = (Request::decode(request), &self.running) else {
            return true;
        };
        let end = Cursor {
            session: running.flows.stream.session,
            snapshot: None,
            position: running.flows.stream.log.changes.end(),
        };
        let has_connections =
            (self.inputs.connections.try_lock()).is_some_and(|list| request.connections == Some(list.end()));
        (!request.wants_flows || !running.has_table() || request.flows == Some(end)) && has_connections
    }

    pub(crate) fn answer(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let request = Request::decode(request)?;
        let mut header = Header {
            status: Status::default(),
            now: now(),
            floor: 0,
            next: None,
            has_more: false,
        };
        let (mut flows, mut labels, mut begins_snapshot) = (Vec::new(), Vec::new(), false);
        if let Some(running) = &mut self.running {
            header.status = running.status(&self.inputs);
            header.floor = running.program.kernel.state().sequence;
            if request.wants_flows && running.has_table() {
                let (stream, next) = (&mut running.flows.stream, &mut header.next);
                let (cursor, is_new) = stream.read_stream(&running.program, &self.inputs, request.flows, &mut flows);
                self.metrics.snapshots.increment(is_new.into());
                header.has_more = cursor.snapshot.is_some() || cursor.position < stream.log.changes.end();
                (*next, begins_snapshot) = (Some(cursor), is_new);
            }
            labels = running.flows.handovers.labels_of(&flows);
        }
        let response = Response {
            header,
            progress: self.inputs.receipts.progress(begins_snapshot),
            labels,
            connections: self.inputs.connections.lock().read(request.connections),
            flows,
        };
        Some(response.encode())
    }

    /// Takes the response to a request that was sent at `asked`; `None` if it failed. Returns whether to ask again at once.
    pub(crate) fn receive(&mut self, node: NodeId, (session, asked): (u64, i64), response: Option<&[u8]>) -> bool {
        let Some(running) = (self.running.as_mut()).filter(|running| running.flows.stream.session == session) else {
            return true;
        };
        if !self.inputs.cluster.peers.contains_key(&node) {
            return false;
        }
        let peer = self.inputs.peers.entry(node).or_default();
        let Some(response) = response.and_then(Response::decode) else {
            peer.transfer = peer.transfer.after(Pulled::Nothing { asked }, now());
            if !std::mem::replace(&mut peer.is_failing, true) {
                running.flows.stream.readers.forget_complete();
            }
            return false;
        };
        let Response {
            header,
            progress,
            labels,
            connections,
            flows,
        } = response;
        peer.is_failing = false;
        let Some(offset) = peer.clock.offset(Exchange {
            session: session_of(header.next),
            asked,
            peer_time: header.now,
            received: now(),
            has_flows: !flows.is_empty(),
        }) else {
            // The cursor stays, so the next response has the same flows.
            return true;
        };
        let receipt = header.next.filter(|_| !header.has_more).map(|next| Receipt {
            session: next.session,
            time: header.now,
        });
        let is_new_table = session_of(peer.cursor) != session_of(header.next);
        let arrival = Arrival {
            peer: number(node),
            progress: &progress,
            receipt,
            offset,
            previous: peer.cursor.and(peer.answered).map(|answered| (answered, is_new_table)),
        };
        let has_more = connections.has_more || header.has_more;
        peer.connections.apply(connections);
        let has_auto_news =
            (&peer.status.auto_nat, &peer.status.auto_failed) != (&header.status.auto_nat, &header.status.auto_failed);
        self.follow_header(node, header);
        self.merge_response(arrival, &flows, labels);
        self.is_stale |= self.inputs.update_connections(now());
        if has_auto_news && !self.is_stale {
            self.update_auto();
        }
        self.reconcile(false);
        has_more
    }

    fn follow_header(&mut self, node: NodeId, header: Header) {
        let Some((running, peer)) = self.running.as_mut().zip(self.inputs.peers.get_mut(&node)) else {
            return;
        };
        if header.status.is_running {
            peer.ran = Some(now());
        }
        let is_new_session = session_of(peer.cursor) != session_of(header.next);
        if is_new_session && peer.cursor.is_some() {
            running.flows.stream.readers.forget_complete();
        }
        let transfer = peer.transfer.after(peer.progress(&header), now());
        if std::mem::replace(&mut peer.transfer, transfer) != transfer && transfer == Transfer::Complete {
            running.flows.request_full_sweep();
        }
        if !is_new_session && peer.cursor.is_some() && header.floor > peer.floor {
            peer.count_lost_records(&running.program, node);
        }
        self.is_stale |= !peer.status.is_same_for_maps(&header.status);
        self.inputs.announcers.confirm(node, &header.status);
        let moved = &peer.status.held ^ &header.status.held;
        (peer.status, peer.cursor, peer.floor, peer.answered) = (header.status, header.next, header.floor, Some(now()));
        let written = running.program.program_sender(node, peer, is_new_session);
        running.program.has_failed |= written.is_err();
        self.inputs.note_moves(moved, now());
    }

    fn merge_response(&mut self, arrival: Arrival<'_>, flows: &[Flow], labels: Labels) {
        let Some(running) = &mut self.running else { return };
        let (own, table_created) = (number(self.inputs.config.node), running.flows.created);
        let origin = Origin::Peer { own, table_created };
        running.flows.handovers.expect(labels);
        let missing = (running.flows).merge(
            &mut Pass::new(&mut running.program, &self.inputs),
            flows,
            arrival.offset,
            origin,
        );
        running.flows.handovers.expect(Vec::new());
        self.metrics.repairs.increment(missing.len() as u64);
        let receipts = &mut self.inputs.receipts;
        let news = |receipts: &Receipts| (receipts.gap_number(), receipts.is_peer_retiring(arrival.peer));
        let before = news(receipts);
        receipts.note(arrival, (own, running.flows.stream.session), now());
        if missing.iter().any(|flow| origin.returns(flow)) {
            // The lost table has seen some packets of every address.
            let addresses = self.inputs.cluster.addresses.keys();
            addresses.for_each(|address| _ = self.inputs.moved.entry(*address).or_insert(table_created));
            receipts.note_own_loss(table_created);
        }
        if news(receipts) != before {
            running.flows.request_full_sweep();
        }
    }
}

fn session_of(cursor: Option<Cursor>) -> Option<u64> {
    cursor.map(|cursor| cursor.session)
}

impl Running {
    pub(super) fn status(&self, inputs: &Inputs) -> Status {
        let interfaces = self.program.routes.host.interfaces.values();
        Status {
            is_running: true,
            has_table: self.program.has_table(),
            has_flows: self.flows.carried() > 0,
            record_key: self.program.record_key,
            held: inputs.cluster.held.clone(),
            local: inputs.local.clone(),
            auto_nat: inputs.auto.nat.clone(),
            auto_failed: inputs.auto.failed.clone(),
            local_endpoints: self.endpoint_probes.local_probe_results(&self.program),
            addresses: interfaces
                .flat_map(|interface| &interface.addresses)
                .copied()
                .take(64)
                .collect(),
        }
    }
}

impl PeerProbes {
    pub(super) fn peers_with_lost_records(&self, inputs: &Inputs) -> impl Iterator<Item = IpAddr> {
        let misses_probes =
            |node, peer: &Peer| peer.status.has_table && peer.answered.is_some_and(|at| self.misses_records(node, at));
        let peers = inputs.peers.iter().filter(move |(node, peer)| {
            peer.is_connected && (peer.lost_batches >= LOST_BATCHES || misses_probes(**node, peer))
        });
        peers.filter_map(|(node, _)| inputs.cluster.peers.get(node)?.address)
    }

    /// The route to the peer address. While that is broken, records take a segment of floating addresses on which the peer is heard.
    fn record_hop(&self, routes: &mut Routes, node: NodeId, peer: &Status, address: IpAddr) -> Option<Hop> {
        let routed = routes.path(address).map(|path| path.hop);
        if self.state(node, Path::Records) != PathState::Broken {
            return routed;
        }
        let mut hops = routes.hops_to(peer, address.is_ipv4()).into_iter();
        let detour = hops.find(|hop| self.state(node, Path::Segment(hop.ifindex)) == PathState::Working);
        detour.or(routed)
    }
}

impl Program {
    pub(super) fn program_sender(&mut self, node: NodeId, peer: &Peer, is_new_session: bool) -> Result<(), MapError> {
        let node = number(node);
        if is_new_session {
            self.kernel.senders.set(node, None)?;
            self.kernel.windows.insert(&node, &[0; abi::WINDOW], 0)?;
        }
        // Without a stream of flows only probes are accepted.
        let sender = peer.status.is_running.then(|| abi::Sender {
            key: peer.status.record_key,
            floor: peer.cursor.map_or(u64::MAX, |_| peer.floor),
        });
        self.kernel.senders.set(node, sender)
    }

    pub(super) fn program_peers(&mut self, peer_probes: &PeerProbes, inputs: &Inputs) -> Result<(), MapError> {
        let is_member = |sender: &u32| inputs.peers.keys().any(|node| number(*node) == *sender);
        self.kernel
            .senders
            .replace_where([].into(), |sender| !is_member(sender))?;
        let removed: Vec<u32> = self
            .kernel
            .windows
            .keys()
            .flatten()
            .filter(|sender| !is_member(sender))
            .collect();
        removed
            .iter()
            .try_for_each(|sender| self.kernel.windows.remove(sender))?;
        let mut count = 0;
        // A peer that does not answer on the peer transport may still get datagrams, and take over the addresses.
        let known = inputs.peers.iter().map(|(node, peer)| (*node, peer));
        let receivers = known.filter(|(_, peer)| peer.status.has_table && inputs.config.replicates);
        for (node, peer) in receivers.take(MAX_PEERS) {
            let Some(address) = inputs.cluster.peers.get(&node).and_then(|member| member.address) else {
                continue;
            };
            // The stream alone serves a peer that is not reached through an Ethernet interface.
            let Some(hop) = peer_probes.record_hop(&mut self.routes, node, &peer.status, address) else {
                continue;
            };
            let peer = abi::Peer {
                address: abi::address(address),
                own: (self.routes.source_toward(inputs, address, hop).map(abi::address)).unwrap_or_default(),
                hop,
            };
            self.kernel.peers.set(count, &peer, 0)?;
            count += 1;
        }
        self.peers = count;
        Ok(())
    }
}
