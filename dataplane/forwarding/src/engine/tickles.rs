//! Resets the clients of a dead peer's proxied connections. One that only listens would otherwise wait for its own timeout.
//!
//! A client accepts only a reset with its exact sequence number, which no other node knows. So it gets a tickle ACK: a bare ACK with wrong
//! numbers, which it answers with its own (RFC 9293, section 3.10.7.4). That answer gets its second chance on all live nodes, and is
//! reset only if none has the connection (`bpf/proxied.h`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use guideway_plan::NodeId;

use super::{Engine, Inputs, Program, now};
use crate::abi::{self, TCP_RST};
use crate::connections::Connection;
use crate::lifetime::SECOND;
use crate::packets;

/// The pause after each round in tenths of a second. The later rounds outlast a router's BGP hold time.
const PAUSES: [i64; 12] = [3, 3, 6, 10, 20, 40, 80, 160, 320, 640, 1280, 50];
/// The clients that are tickled in one step, of which there are at most a hundred a second, and the connections that are looked at.
const AT_ONCE: usize = 128;
const SCANNED: usize = 4096;

/// A stateful firewall drops a segment whose numbers are ahead of its window, and passes one that is behind. One of each pair is.
const NUMBERS: [u32; 2] = [0, 1 << 31];

#[derive(Default)]
pub(super) struct Tickles {
    /// The losses of each dead peer.
    lost: BTreeMap<NodeId, Losses>,
    /// The addresses whose clients this node tickles.
    addresses: BTreeSet<IpAddr>,
    /// The connections that this node has reset, by the listener's address.
    resets: BTreeMap<IpAddr, u64>,
}

struct Losses {
    /// Identifies the process that had them.
    list: u64,
    connections: BTreeMap<Connection, Progress>,
    addresses: BTreeSet<IpAddr>,
    round: usize,
    due: i64,
    /// The last connection of an unfinished round.
    after: Option<Connection>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unanswered,
    /// It gets one more tickle, in case the reset was lost.
    Reset,
    Checked,
}

impl Tickles {
    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        self.lost.values().any(|losses| losses.addresses.contains(&address))
    }

    pub(super) fn len(&self) -> usize {
        self.lost.values().map(|losses| losses.connections.len()).sum()
    }

    pub(super) fn resets(&self, address: IpAddr) -> u64 {
        self.resets.get(&address).copied().unwrap_or(0)
    }

    pub(super) fn forget_resets(&mut self, addresses: &BTreeSet<IpAddr>) {
        self.resets.retain(|address, _| !addresses.contains(address));
    }

    /// Takes a segment that has no connection. Returns whether to reset it, and whether for the first time.
    fn answered(&mut self, connection: Connection, is_reset: bool) -> Option<bool> {
        let mut all = self.lost.values_mut().map(|losses| &mut losses.connections);
        let connections = all.find(|connections| connections.contains_key(&connection))?;
        if is_reset {
            connections.remove(&connection);
            return None;
        }
        let is_first = connections.insert(connection, Progress::Reset) == Some(Progress::Unanswered);
        *self.resets.entry(connection.ends()[1].ip()).or_default() += u64::from(is_first);
        Some(is_first)
    }

    /// The connections to tickle now.
    fn take_due(&mut self, now: i64) -> Vec<Connection> {
        let is_due = |losses: &&mut Losses| now >= losses.due && losses.round < PAUSES.len();
        let Some(losses) = self.lost.values_mut().filter(is_due).min_by_key(|losses| losses.due) else {
            return Vec::new();
        };
        let rest = (
            losses.after.take().map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let (mut due, mut finished) = (Vec::new(), Vec::new());
        for (scanned, (connection, progress)) in (1..).zip(losses.connections.range_mut(rest)) {
            match *progress {
                Progress::Checked => finished.push(*connection),
                _ if !self.addresses.contains(&connection.ends()[1].ip()) => {}
                Progress::Unanswered => due.push(*connection),
                Progress::Reset => {
                    *progress = Progress::Checked;
                    due.push(*connection);
                }
            }
            if due.len() == AT_ONCE || scanned == SCANNED {
                losses.after = Some(*connection);
                break;
            }
        }
        finished
            .iter()
            .for_each(|connection| _ = losses.connections.remove(connection));
        if losses.after.is_none() {
            losses.due = now + PAUSES[losses.round] * SECOND / 10;
            losses.round += 1;
        }
        due
    }

    /// Starts the rounds again if the node has got another address.
    fn set_addresses(&mut self, addresses: BTreeSet<IpAddr>, now: i64) {
        let new = &addresses - &self.addresses;
        for losses in self
            .lost
            .values_mut()
            .filter(|losses| !losses.addresses.is_disjoint(&new))
        {
            (losses.round, losses.due, losses.after) = (0, now, None);
        }
        self.addresses = addresses;
    }
}

impl Inputs {
    /// Follows the deaths and returns of peers. Returns whether the addresses with lost connections may have changed.
    pub(super) fn update_tickles(&mut self) -> bool {
        let (now, tickles, mut has_changed) = (now(), &mut self.tickles, false);
        for (node, peer) in &mut self.peers {
            let (replica, is_dead) = (&mut peer.connections, peer.liveness.is_dead);
            let Some(list) = replica.cursor.map(|cursor| cursor.list) else {
                continue;
            };
            let is_same = tickles.lost.get(node).is_some_and(|losses| losses.list == list);
            if is_dead && !is_same && !replica.open.is_empty() {
                let open = std::mem::take(&mut replica.open);
                let mut losses = Losses::new(list, open, now);
                // It has died again since it restarted.
                if let Some(mut earlier) = tickles.lost.remove(node) {
                    losses.connections.append(&mut earlier.connections);
                    losses.addresses.append(&mut earlier.addresses);
                }
                tickles.lost.insert(*node, losses);
                has_changed = true;
            } else if !is_dead && is_same {
                // It was only cut off, and lists its connections again.
                tickles.lost.remove(node);
                (replica.cursor, has_changed) = (None, true);
            }
        }
        let is_over =
            |losses: &Losses| losses.connections.is_empty() || (losses.round == PAUSES.len() && now >= losses.due);
        let (over, others): (BTreeMap<_, _>, _) =
            (std::mem::take(&mut tickles.lost).into_iter()).partition(|(_, losses)| is_over(losses));
        tickles.lost = others;
        for (node, losses) in over {
            let replica = self.peers.get_mut(&node).map(|peer| &mut peer.connections);
            replica
                .into_iter()
                .for_each(|replica| _ = replica.cursor.take_if(|cursor| cursor.list == losses.list));
            has_changed = true;
        }
        // With BGP, the first of the live nodes that have an address sends for all.
        let earlier = self.peers.range(..self.config.node).map(|(_, peer)| peer);
        let earlier = Vec::from_iter(earlier.filter(|peer| peer.is_connected && !peer.liveness.is_dead));
        let held = self
            .cluster
            .held
            .iter()
            .filter(|address| self.tickles.has_address(**address));
        let own = held.filter(|address| earlier.iter().all(|peer| !peer.status.held.contains(address)));
        let own = own.copied().collect();
        self.tickles.set_addresses(own, now);
        has_changed
    }
}

impl Losses {
    fn new(list: u64, open: BTreeSet<Connection>, now: i64) -> Losses {
        Losses {
            list,
            addresses: open.iter().map(|connection| connection.ends()[1].ip()).collect(),
            connections: open
                .into_iter()
                .map(|connection| (connection, Progress::Unanswered))
                .collect(),
            round: 0,
            due: now,
            after: None,
        }
    }
}

impl Engine {
    /// Sends the next tickles, and returns when more are due.
    pub(crate) fn send_tickles(&mut self) -> Option<i64> {
        let running = self.running.as_mut().filter(|_| !self.is_standing_by)?;
        let tickles = &mut self.inputs.tickles;
        for connection in tickles.take_due(now()) {
            running.program.tickle(connection);
            self.metrics.tickles.increment(1);
        }
        let unfinished = tickles.lost.values().filter(|losses| losses.round < PAUSES.len());
        unfinished.map(|losses| losses.due).min()
    }

    pub(super) fn reset_stray(&mut self, event: &abi::Event) {
        let (client, local) = (event.tuple.source(), event.tuple.destination());
        let is_reset = event.tcp_flags & TCP_RST != 0;
        if let Some(running) = &mut self.running
            && let Some(is_first) = self.inputs.tickles.answered(Connection::new(client, local), is_reset)
        {
            let back = running.program.hop_back(event.ifindex, client.ip());
            (running.program.kernel).inject(&packets::reset(local, client, event.ack, None), back);
            self.metrics.lost_resets.increment(is_first.into());
        }
    }
}

impl Program {
    fn tickle(&mut self, connection: Connection) {
        let [client, local] = connection.ends();
        let address = self.kernel.addresses.get(&abi::address(local.ip()));
        let hop = self.hop_back(address.map_or(0, |address| address.ifindex), client.ip());
        for (sequence, ack) in NUMBERS
            .into_iter()
            .flat_map(|sequence| NUMBERS.map(|ack| (sequence, ack)))
        {
            self.kernel
                .inject(&packets::keepalive(local, client, sequence, ack), hop);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: [u8; 4] = [192, 0, 2, 100];

    fn connection(port: u16) -> Connection {
        Connection::new(([192, 0, 2, 9], port).into(), (ADDRESS, 443).into())
    }

    fn tickles(count: u16) -> Tickles {
        let losses = Losses::new(1, (0..count).map(connection).collect(), 0);
        Tickles {
            lost: [(NodeId(2), losses)].into(),
            ..Tickles::default()
        }
    }

    #[test]
    fn rounds_are_paced_and_start_when_the_node_has_the_address() {
        let mut tickles = tickles(300);
        assert_eq!(tickles.take_due(0), []);
        tickles.set_addresses([ADDRESS.into()].into(), 1);
        assert_eq!([(); 4].map(|()| tickles.take_due(1).len()), [128, 128, 44, 0]);
        assert_eq!(tickles.take_due(SECOND).len(), 128);
    }

    #[test]
    fn answers_end_the_tickles_and_count_once() {
        let mut tickles = tickles(3);
        tickles.set_addresses([ADDRESS.into()].into(), 0);
        assert_eq!(tickles.take_due(0).len(), 3);
        let answers = [(0, false), (0, false), (1, true), (7, false)];
        let resets = answers.map(|(port, is_reset)| tickles.answered(connection(port), is_reset));
        assert_eq!(resets, [Some(true), Some(false), None, None]);
        assert_eq!(tickles.take_due(SECOND), [0, 2].map(connection));
        assert_eq!(tickles.take_due(2 * SECOND), [connection(2)]);
        assert_eq!((tickles.resets(ADDRESS.into()), tickles.len()), (1, 1));
        let later = (3..1000).map(|seconds| tickles.take_due(seconds * SECOND).len());
        assert_eq!(later.sum::<usize>(), PAUSES.len() - 3);
    }
}
