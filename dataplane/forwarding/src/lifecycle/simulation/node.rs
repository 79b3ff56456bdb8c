//! A node: its table, its sweep and its side of the stream. The index of a connection is its flow's ID.

use std::collections::{BTreeMap, BTreeSet};

use super::program;
use crate::abi::{Code, Flow, flag, mode};
use crate::lifecycle::{
    self, Arrival, Command, Event, Life, Log, Origin, Peers, Progress, Receipt, Receipts, belongs_in_snapshot, tenths,
};
use crate::lifetime::{FlowSettings, SECOND, Situation};

/// The address of the listener. The NAT source address of each node has that node's number.
pub(super) const LISTENER: u8 = 0;

const SETTINGS: FlowSettings = FlowSettings {
    idle: 3600 * SECOND,
    max_duration: None,
    replies: None,
    gone: None,
    follows_table: false,
};

pub(super) struct Response {
    receipt: Receipt,
    held: BTreeSet<u8>,
    position: u64,
    progress: Progress,
    flows: Vec<Flow>,
}

#[derive(Clone, Default)]
pub(super) struct Peer {
    is_connected: bool,
    answered: i64,
    held: BTreeSet<u8>,
    /// The session of its table, and the position in its log.
    pub(super) cursor: Option<(u64, u64)>,
}

/// Corresponds to the engine's `Inputs`.
#[derive(Default)]
pub(super) struct View {
    own: u32,
    held: BTreeSet<u8>,
    moved: BTreeMap<u8, i64>,
    pub(super) peers: BTreeMap<u32, Peer>,
    pub(super) receipts: Receipts,
    pub(super) ignores_receipts: bool,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) view: View,
    pub(super) table: BTreeMap<u64, (Flow, Life)>,
    session: u64,
    created: i64,
    log: Log,
    snapshot_read: Option<i64>,
    timers: BTreeSet<(i64, u64)>,
    pub(super) needs_full_sweep: bool,
    /// The commands so far, for the world to follow.
    pub(super) commands: Vec<(Flow, Command)>,
}

pub(super) fn source(flow: &Flow) -> u8 {
    flow.mapping.reply.destination[15]
}

impl View {
    fn connected(&self) -> impl Iterator<Item = (u32, &Peer)> {
        (self.peers.iter()).filter_map(|(node, peer)| peer.is_connected.then_some((*node, peer)))
    }

    fn holders(&self, address: u8) -> impl Iterator<Item = u32> {
        (self.peers.iter()).filter_map(move |(node, peer)| peer.held.contains(&address).then_some(*node))
    }
}

impl Peers for View {
    fn own(&self) -> u32 {
        self.own
    }

    fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    fn confirmed(&self) -> i64 {
        let awaited = self.connected().filter(|_| !self.ignores_receipts);
        self.receipts.confirmed_by(awaited.map(|(node, _)| node))
    }

    fn is_lost(&self, node: u32) -> bool {
        node != self.own && self.connected().all(|(other, _)| other != node)
    }

    fn holds(&self, _flow: &Flow) -> bool {
        self.held.contains(&LISTENER)
    }

    fn adopts(&self, flow: &Flow) -> bool {
        let mut holders = (self.connected())
            .filter(|(node, peer)| peer.held.contains(&LISTENER) && !self.receipts.is_peer_retiring(*node));
        self.holds(flow) && holders.all(|(node, _)| node > self.own && node != flow.carrier)
    }

    fn is_shared(&self, flow: &Flow) -> bool {
        let is_shared = |address| {
            let has_moved = self
                .moved
                .get(&address)
                .is_some_and(|time| flow.created < time + SECOND);
            has_moved || !self.held.contains(&address) || self.holders(address).next().is_some()
        };
        flow.was_taken_over() || is_shared(LISTENER) || (flow.mapping.mode == mode::NAT && is_shared(source(flow)))
    }

    fn may_miss_replies(&self, flow: &Flow) -> bool {
        let has_holder = self.held.contains(&source(flow)) || self.holders(source(flow)).next().is_some();
        !has_holder || self.holders(source(flow)).any(|node| self.is_lost(node))
    }
}

impl Node {
    pub(super) fn new(own: u32, session: u64, now: i64) -> Node {
        Node {
            view: View { own, ..View::default() },
            session,
            created: now,
            ..Node::default()
        }
    }

    /// The next process of an in-place upgrade.
    pub(super) fn upgraded(&self, session: u64, now: i64) -> Node {
        let mut next = Node::new(self.view.own, session, i64::MIN);
        next.view.receipts.is_inherited = true;
        next.view.peers = self.view.peers.clone();
        next.view.peers.values_mut().for_each(|peer| peer.cursor = None);
        next.view.ignores_receipts = self.view.ignores_receipts;
        next.hold(self.view.held.clone(), now);
        let flows = Vec::from_iter(
            self.table
                .values()
                .map(|(flow, _)| *flow)
                .filter(|flow| !flow.has(flag::UNLINKED)),
        );
        let closed = flows
            .iter()
            .filter(|flow| flow.has(flag::CLOSED) && flow.carrier == self.view.own);
        closed.for_each(|flow| next.log.push(flow));
        next.merge(&flows, Origin::PreviousProcess, now);
        next
    }

    pub(super) fn hold(&mut self, held: BTreeSet<u8>, now: i64) {
        let moved = &self.view.held ^ &held;
        self.needs_full_sweep |= !moved.is_empty();
        self.view.moved.extend(moved.into_iter().map(|address| (address, now)));
        self.view.held = held;
    }

    /// The flow that the program's index finds.
    pub(super) fn find(&mut self, id: u64) -> Option<&mut Flow> {
        self.table
            .get_mut(&id)
            .map(|(flow, _)| flow)
            .filter(|flow| !flow.has(flag::UNLINKED))
    }

    pub(super) fn step(&mut self, id: u64, event: Event<'_>, now: i64) {
        let Some((flow, life)) = self.table.get_mut(&id) else {
            return;
        };
        let mut commands = Vec::new();
        life.step(flow, event, now, &self.view, &mut commands);
        let copy = *flow;
        for command in commands {
            match command {
                Command::Publish => self.log.push(&copy),
                Command::Operate(Code::Unlink) => flow.flags |= flag::UNLINKED | flag::CHANGED,
                Command::StartLinger => flow.seen = now,
                Command::SetTimer(due) => _ = self.timers.insert((due, id)),
                _ => {}
            }
            self.commands.push((copy, command));
        }
    }

    pub(super) fn visit(&mut self, id: u64, now: i64) {
        let Some((flow, life)) = self.table.get_mut(&id).filter(|(_, life)| !life.is_unlinked()) else {
            return;
        };
        let before = flow.flags;
        flow.flags &= !(flag::ANY_ACTIVE | flag::CHANGED);
        self.log.remember_close(now, flow);
        let (settings, situation) = (
            &SETTINGS,
            &Situation {
                now,
                ..Situation::default()
            },
        );
        let event = match life.is_over(flow) && !flow.has(flag::UNLINKED) {
            true => Event::Linger { longest: None },
            false => Event::Visit {
                before,
                settings,
                situation,
            },
        };
        self.step(id, event, now);
    }

    /// `is_live` is the cluster's verdict on a peer.
    pub(super) fn sweep(&mut self, is_live: impl Fn(u32) -> bool, now: i64) {
        for (node, peer) in &mut self.view.peers {
            if peer.is_connected && now >= peer.answered + if is_live(*node) { 3 * SECOND } else { SECOND } {
                (peer.is_connected, self.needs_full_sweep) = (false, true);
                self.view.receipts.note_loss(*node, peer.answered, now);
            }
            if !peer.is_connected {
                self.log.keep_for_absent_peer(now);
            }
        }
        self.log.trim(now);
        while let Some(&(_, id)) = self.timers.first().filter(|(due, _)| *due <= now) {
            self.timers.pop_first();
            self.step(id, Event::Timer, now);
        }
        self.table.retain(|_, (_, life)| !life.is_unlinked());
        let is_full = std::mem::take(&mut self.needs_full_sweep);
        let is_wanted = |(flow, life): &(Flow, Life)| {
            is_full || life.is_due(tenths(now)) || (!life.is_lingering() && life.is_woken_by(flow.flags))
        };
        for id in Vec::from_iter(self.table.iter().filter(|(_, slot)| is_wanted(slot)).map(|(id, _)| *id)) {
            self.visit(id, now);
        }
    }

    /// A paused process could not ask, so its peers' silence means nothing.
    pub(super) fn resume(&mut self, now: i64) {
        self.view
            .peers
            .values_mut()
            .filter(|peer| peer.is_connected)
            .for_each(|peer| peer.answered = now);
    }

    pub(super) fn answer(&mut self, cursor: Option<(u64, u64)>, now: i64) -> Response {
        let log = &self.log.changes;
        let resumed = cursor.filter(|(session, position)| *session == self.session && log.has(*position));
        let start = if cursor.is_some() && self.view.receipts.is_inherited && log.has(0) {
            0
        } else {
            log.end()
        };
        let mut flows = log.since(resumed.map_or(start, |(_, position)| position), usize::MAX);
        if resumed.is_none() {
            self.snapshot_read = Some(now);
            flows.extend(
                self.table
                    .values()
                    .map(|(flow, _)| *flow)
                    .filter(|flow| belongs_in_snapshot(flow, self.view.own)),
            );
        }
        Response {
            receipt: Receipt {
                session: self.session,
                time: now,
            },
            held: self.view.held.clone(),
            position: log.end(),
            progress: self.view.receipts.progress(resumed.is_none()),
            flows,
        }
    }

    pub(super) fn receive(&mut self, node: u32, response: Response, now: i64) {
        let peer = self.view.peers.entry(node).or_default();
        let arrival = Arrival {
            peer: node,
            progress: &response.progress,
            receipt: Some(response.receipt),
            offset: 0,
            previous: peer
                .cursor
                .map(|(session, _)| (peer.answered, session != response.receipt.session)),
        };
        let moved = &peer.held ^ &response.held;
        self.needs_full_sweep |= !moved.is_empty() || !peer.is_connected;
        self.view.moved.extend(moved.into_iter().map(|address| (address, now)));
        *peer = Peer {
            is_connected: true,
            answered: now,
            held: response.held,
            cursor: Some((response.receipt.session, response.position)),
        };
        let (own, table_created) = (self.view.own, self.created);
        let origin = Origin::Peer { own, table_created };
        let has_lost_table = self.merge(&response.flows, origin, now);
        let receipts = &mut self.view.receipts;
        let before = (receipts.gap_number(), receipts.is_peer_retiring(node));
        receipts.note(arrival, (own, self.session), now);
        if has_lost_table {
            receipts.note_own_loss(table_created);
        }
        self.needs_full_sweep |= before != (receipts.gap_number(), receipts.is_peer_retiring(node));
    }

    /// Returns whether a flow of this node has come back.
    fn merge(&mut self, flows: &[Flow], origin: Origin, now: i64) -> bool {
        let (was_in_snapshot, mut has_returned) =
            (self.snapshot_read.is_some_and(|read| now < read + 10 * SECOND), false);
        for mut remote in lifecycle::latest(flows, 0) {
            let id = remote.mapping.id;
            if self.find(id).is_none() {
                let Some(admitted) = origin.admit(&remote, None, &mut self.log, now) else {
                    continue;
                };
                let flags = admitted.flags & (flag::HALF_OPEN | flag::UNVERIFIED_ACK);
                let (seen, created) = (admitted.seen, admitted.created);
                let flow = Flow {
                    seen,
                    created,
                    ..program::install(admitted.mapping, 0, flags, now)
                };
                self.table.insert(id, (flow, Life::default()));
                (remote, has_returned) = (admitted, has_returned || origin.returns(&admitted));
            }
            self.step(
                id,
                Event::Report {
                    remote: &remote,
                    was_in_snapshot,
                },
                now,
            );
        }
        has_returned
    }
}
