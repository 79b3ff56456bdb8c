//! Applies the copy of a flow from another node, or from the previous process.

use super::role::Role;
use super::stage::{Open, OpenOutcome};
use super::step::Step;
use super::visit::YOUNG;
use super::{Command, Log, Peers, counts};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, Flow, flag};
use crate::lifetime::{self, SECOND};
use crate::term::Intent;

/// The flags that mean the same on every node, and are never cleared.
const SHARED: u32 =
    flag::FIN[0] | flag::FIN[1] | flag::RST[0] | flag::RST[1] | flag::NO_SOCKET | flag::ENDPOINT_FIRST | flag::STICKY;

/// A packet this much later than the last that the carrier knew of overrules its idle timeout.
const LATER: i64 = 2 * SECOND;

/// The source of copies.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    PreviousProcess,
    /// This node has the number `own`, and may have lost the flows before `table_created`.
    Peer {
        own: u32,
        table_created: i64,
    },
}

impl Origin {
    /// Whether it is a flow that this node has carried in a table which it has lost.
    pub(crate) fn returns(self, remote: &Flow) -> bool {
        matches!(self, Origin::Peer { own, table_created } if own == remote.carrier && remote.created <= table_created)
    }

    /// The flow to install for a copy that the table lacks. `successor` is the flow that has its tuple now.
    pub(crate) fn admit(self, remote: &Flow, successor: Option<&Flow>, log: &mut Log, now: i64) -> Option<Flow> {
        log.remember_missed_close(now, remote);
        let is_own = matches!(self, Origin::Peer { own, .. } if own == remote.carrier);
        let is_stale = successor.is_some_and(|flow| flow.created > remote.created) || (is_own && !self.returns(remote));
        if remote.has(flag::CLOSED) || is_stale || log.remembers_close(remote) {
            return None;
        }
        // As after a takeover, the handshake may have finished in the table that this node has lost.
        let mut flow = *remote;
        if is_own && remote.has(flag::HALF_OPEN) {
            flow.term = remote.term.unpack().next(Intent::Carry).pack();
        }
        Some(flow)
    }
}

/// The copies of a batch that count, oldest flow first, with `offset` added to their times.
///
/// Of the changes to one flow, only the last counts. But a close is final unless it is a timeout: a peer that has forgotten the flow may have
/// got it back from this node.
pub(crate) fn latest(flows: &[Flow], offset: i64) -> Vec<Flow> {
    let mut flows: Vec<&Flow> = flows.iter().rev().collect();
    flows.sort_by_cached_key(|flow| (flow.mapping.id, !flow.is_closed_for_good()));
    flows.dedup_by_key(|flow| flow.mapping.id);
    flows.sort_by_cached_key(|flow| flow.created);
    let shifted = |flow: &Flow| Flow {
        seen: flow.seen.saturating_add(offset),
        created: flow.created.saturating_add(offset),
        ..*flow
    };
    flows.into_iter().map(shifted).collect()
}

/// A snapshot has this node's closed flows too, because the reader may have them already and have missed the close, as after an in-place
/// upgrade or a pause. A mere timeout is left out. With DirectReturn, however, the client's FIN and a timeout are the usual end.
pub(crate) fn belongs_in_snapshot(flow: &Flow, own: u32) -> bool {
    let has_ended = !flow.has(flag::EXPIRED) || flow.has(flag::FIN[FROM_CLIENT]);
    flow.is_open() || (flow.carrier == own && flow.has(flag::CLOSED) && has_ended)
}

impl<P: Peers> Step<'_, Open, P> {
    pub(super) fn merge(&mut self, remote: &Flow, was_in_snapshot: bool) -> OpenOutcome {
        let own = *self.flow;
        // The other node has counted these in its metrics.
        let gained = counts::merge(self.flow, remote);
        self.add_accounted(gained);
        self.state.has_replies_elsewhere |= gained[FROM_ENDPOINT] > 0;
        self.flow.flags |= remote.flags & SHARED | flag::CHANGED;
        if remote.seen <= own.seen {
            self.ignore_earlier_packets(own.packets);
        }
        if remote.has(flag::EXPIRED) && own.seen > remote.seen + LATER {
            // Taking the flow over announces it again. A FIN that only the other node has seen still counts.
            self.flow.term = own.term.unpack().max(remote.term.unpack()).pack();
            self.flow.flags |= flag::ACTIVE[FROM_CLIENT];
            return OpenOutcome::Open;
        }
        if remote.seen > own.seen {
            self.flow.seen = remote.seen;
            // The answer has passed the other node.
            self.flow.flags &= !(flag::STRAY_SYN | flag::SECOND_STRAY_SYN);
        }
        // A claimant also gains what the earlier carrier counted long ago.
        if self.may_close() {
            self.measure(gained);
        }
        let was_carrier = self.state.role.is_carrier();
        self.follow_claim(remote);
        let has_lost_flow = was_carrier && !self.state.role.is_carrier();
        if own.has(flag::HALF_OPEN) && !remote.has(flag::HALF_OPEN) {
            self.flow.flags &= !(flag::HALF_OPEN | flag::UNVERIFIED_ACK);
            self.operate(Code::Establish);
        } else if own.has(flag::HALF_OPEN) {
            self.flow.flags |= remote.flags & flag::UNVERIFIED_ACK;
        }
        if remote.has(flag::CLOSED) {
            self.follow_close(remote, was_in_snapshot);
            return OpenOutcome::Closed;
        }
        self.verify_reset();
        // The peer waits for this node's counts, and for an end that only this node has seen.
        let has_news = self.state.has_news || own.has(flag::ANY_ACTIVE);
        // A claimant may have missed the last report of a lost carrier.
        let has_missed_end = remote.term.unpack() > own.term.unpack() && own.flags & SHARED & !remote.flags != 0;
        if has_missed_end || (has_news && (has_lost_flow || lifetime::ending(remote).is_some())) {
            self.publish();
        }
        OpenOutcome::Open
    }

    fn follow_claim(&mut self, remote: &Flow) {
        if (remote.term.unpack(), remote.carrier) <= (self.flow.term.unpack(), self.flow.carrier) {
            return;
        }
        (self.flow.term, self.flow.carrier) = (remote.term, remote.carrier);
        if self.flow.is_open() {
            self.operate(Code::CountReplica);
        }
        if remote.carrier != self.peers.own() {
            self.state.role = self.state.role.superseded();
            return;
        }
        // It is from an earlier process of this node. The peers read this table anew, and so see the claim.
        if remote.was_taken_over() {
            self.await_answers();
        } else {
            self.state.role = Role::CREATOR;
        }
        if self.now < self.flow.created + YOUNG {
            self.publish();
        }
    }

    fn follow_close(&mut self, remote: &Flow, was_in_snapshot: bool) {
        let lingers = remote.is_tcp() && !remote.has(flag::HALF_OPEN);
        // A peer that has forgotten the flow may have got it back from this node: from its snapshot, from a takeover during a partition,
        // or from any report if the flow does not linger.
        let may_return = was_in_snapshot || (self.state.published > 0 && (self.flow.was_taken_over() || !lingers));
        self.flow.flags |= remote.flags & (flag::CLOSED | flag::ABORTED | flag::EXPIRED);
        self.emit(Command::StartLinger);
        // The address may have left the carrier, which could then not send them. One that has it may have sent a FIN instead.
        if remote.has(flag::ABORTED) && self.peers.adopts(remote) {
            self.emit(Command::ResetBothSides);
        }
        if may_return {
            self.publish();
        }
        if !lingers || self.flow.has(flag::COUNTED) {
            self.operate(if lingers { Code::Release } else { Code::Unlink });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::{Event, Life, Receipts};
    use crate::term::Term;

    const LOST: u32 = 9;
    const SETTINGS: lifetime::FlowSettings = lifetime::FlowSettings {
        idle: 3600 * SECOND,
        max_duration: None,
        replies: None,
        gone: None,
        follows_table: false,
    };

    /// Node 2, which holds the flow's address.
    struct Holder {
        receipts: Receipts,
        has_carrier_left: bool,
    }

    impl Peers for Holder {
        fn own(&self) -> u32 {
            2
        }
        fn receipts(&self) -> &Receipts {
            &self.receipts
        }
        fn confirmed(&self) -> i64 {
            0
        }
        fn is_lost(&self, node: u32) -> bool {
            node == LOST
        }
        fn holds(&self, _: &Flow) -> bool {
            true
        }
        fn adopts(&self, _: &Flow) -> bool {
            self.has_carrier_left
        }
        fn is_shared(&self, _: &Flow) -> bool {
            true
        }
        fn may_miss_replies(&self, _: &Flow) -> bool {
            false
        }
    }

    #[test]
    fn peer_resets_an_aborted_flow_only_if_its_address_has_left_the_carrier() {
        for has_carrier_left in [false, true] {
            let mut flow = Flow {
                carrier: 1,
                ..Flow::default()
            };
            let remote = Flow {
                flags: flag::CLOSED | flag::ABORTED,
                ..flow
            };
            let report = Event::Report {
                remote: &remote,
                was_in_snapshot: false,
            };
            let peers = Holder {
                receipts: Receipts::default(),
                has_carrier_left,
            };
            let mut commands = Vec::new();
            Life::default().step(&mut flow, report, SECOND, &peers, &mut commands);
            assert_eq!(commands.contains(&Command::ResetBothSides), has_carrier_left);
        }
    }

    /// Node 1 has taken the flow over and probed its client, whose answer and the endpoint's reset have passed this node.
    #[test]
    fn end_of_a_flow_that_began_on_a_silent_peer_was_not_seen() {
        let mut peers = Holder {
            receipts: Receipts::default(),
            has_carrier_left: false,
        };
        peers.receipts.note_loss(LOST, 0, SECOND);
        let mut flow = Flow {
            flags: flag::USED,
            carrier: LOST,
            created: 2 * SECOND,
            ..Flow::default()
        };
        (flow.mapping.mode, flow.mapping.client.protocol) = (crate::abi::mode::NAT, crate::abi::TCP);
        let (mut life, mut commands) = (Life::default(), Vec::new());
        let claim = Event::Report {
            remote: &Flow {
                carrier: 1,
                term: Term::FIRST.next(Intent::Carry).pack(),
                ..flow
            },
            was_in_snapshot: false,
        };
        life.step(&mut flow, claim, 3 * SECOND, &peers, &mut commands);
        flow.flags |= flag::RST[FROM_ENDPOINT] | flag::NO_SOCKET;
        (flow.bytes, flow.packets, flow.seen) = ([1, 0], [1, 1], 4 * SECOND);
        for (now, before) in [(4 * SECOND, flag::ANY_ACTIVE), (10 * SECOND, 0)] {
            let situation = lifetime::Situation {
                now,
                ..Default::default()
            };
            let visit = Event::Visit {
                before,
                settings: &SETTINGS,
                situation: &situation,
            };
            life.step(&mut flow, visit, now, &peers, &mut commands);
        }
        let ends = commands.iter().filter_map(|command| match command {
            Command::Log(end) => Some((end.reason, end.bytes)),
            _ => None,
        });
        assert_eq!(Vec::from_iter(ends), [(crate::session::Reason::EndNotSeen, [0, 0])]);
    }

    #[test]
    fn idle_time_of_a_flow_from_a_lost_node_is_unknown_until_its_next_packet() {
        let peers = Holder {
            receipts: Receipts::default(),
            has_carrier_left: true,
        };
        let mut flow = Flow {
            flags: flag::USED,
            carrier: LOST,
            ..Flow::default()
        };
        (flow.mapping.mode, flow.mapping.client.protocol) = (crate::abi::mode::NAT, crate::abi::TCP);
        let mut life = Life::default();
        let situation = lifetime::Situation {
            now: SECOND,
            ..Default::default()
        };
        let visit = Event::Visit {
            before: 0,
            settings: &SETTINGS,
            situation: &situation,
        };
        life.step(&mut flow, visit, SECOND, &peers, &mut Vec::new());
        assert!(life.may_lack_latest_packets(&flow));
        flow.packets[FROM_CLIENT] += 1;
        assert!(!life.may_lack_latest_packets(&flow));
    }

    #[test]
    fn snapshot_has_the_close_of_a_direct_return_connection() {
        let expired = flag::USED | flag::CLOSED | flag::EXPIRED;
        let flows = [expired | flag::FIN[FROM_CLIENT], expired].map(|flags| Flow {
            flags,
            carrier: 2,
            ..Flow::default()
        });
        assert_eq!(flows.map(|flow| belongs_in_snapshot(&flow, 2)), [true, false]);
    }
}
