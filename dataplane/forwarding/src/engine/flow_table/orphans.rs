//! Finds out which TCP flows have ended unnoticed: on a lost node, with a FIN that only a lost node saw, or with a reset that the program
//! ignored.
//!
//! A flow that stays silent after its takeover, or after its carrier's restart, gets keepalive probes toward its client. A client without
//! the connection resets it. One in TIME-WAIT answers with an ACK, which the endpoint resets. A live connection only exchanges ACKs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::tracked::{Tracked, state};
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::engine::peers::is_open;
use crate::engine::{Inputs, Program, now, number};
use crate::lifetime::{SECOND, UNREPORTED_BYTES};
use crate::session::{Event, Reason};

/// The silence before a probe, and the time for its answer.
const INTERVAL: i64 = SECOND;
/// The second is for a client whose TIME-WAIT the first has ended, or for a loss.
const PROBES: u8 = 2;
/// The pauses double, so the last repeat comes after half a minute.
const REPEATS: u8 = 5;
/// With DirectReturn the endpoint's reset passes no node, and the client may ignore it (RFC 1337). With NAT it may reach a node that no
/// longer has the flow. A last probe follows the client's TIME-WAIT.
const AFTER_TIME_WAIT: i64 = 65 * SECOND;
/// The time for replies to move from a lost node to another, which must see the endpoint's reset.
const FAILOVER: i64 = 5 * SECOND;
/// Flows that one tick looks at; the others wait.
const AT_ONCE: usize = 512;

/// It has at most one entry for each slot.
#[derive(Default)]
pub(in crate::engine) struct Orphans {
    by_slot: BTreeMap<u32, Orphan>,
    queue: BTreeSet<(i64, u32)>,
    single_bytes: BTreeMap<u32, SingleByte>,
}

/// A flow whose client's count last grew by one. That is the FIN, if only a lost node saw it.
struct SingleByte {
    id: u64,
    /// Whether the flow was then suspected of having ended.
    is_of_orphan: bool,
}

struct Orphan {
    id: u64,
    packets: [u64; 2],
    /// The time of the last packet that the lost node had reported.
    seen: i64,
    probes: u8,
    /// When the last probe was sent, and when the flow is looked at next.
    probed: i64,
    due: i64,
    /// Whether its previous carrier is alive, and so has logged the end if there was one.
    is_carrier_alive: bool,
    /// The probes that were repeated because nothing has answered. The answers may have gone to a node that is paused or cut off.
    repeats: u8,
    /// Whether this node knew only its handshake, and so has no counts for it.
    is_unreported: bool,
}

/// The next action for a flow whose timer has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Probe,
    /// Sends the last probe again.
    Repeat,
    /// Starts over once the flow's packets have stopped.
    Wait,
    Forget,
}

impl Orphan {
    fn new(flow: &Flow, now: i64, is_carrier_alive: bool) -> Orphan {
        Orphan {
            id: flow.mapping.id,
            packets: flow.packets,
            seen: flow.seen,
            probes: 0,
            probed: now,
            due: now + INTERVAL,
            is_carrier_alive,
            repeats: 0,
            is_unreported: flow.has(flag::HALF_OPEN)
                || lacks_replies(flow)
                || (flow.mapping.mode == mode::NAT && flow.bytes == [0; 2]),
        }
    }

    fn next_step(&self, flow: &Flow) -> Step {
        if self.probes > 0 && self.is_unanswered(flow) && self.repeats < REPEATS {
            Step::Repeat
        } else if self.is_silent(flow) {
            if self.probes < probes(flow) {
                Step::Probe
            } else {
                Step::Forget
            }
        } else if self.id == flow.mapping.id && (awaits_endpoint_fin(flow) || flow.has(flag::FIN[FROM_ENDPOINT])) {
            // The packets may be retransmissions of one side's FIN, which say nothing about the other side.
            Step::Wait
        } else {
            Step::Forget
        }
    }

    /// Whether a client that has reset a probe had answered an earlier one, and so had closed first.
    fn was_in_time_wait(&self, flow: &Flow) -> bool {
        let has_answered = flow.packets[FROM_CLIENT] > self.packets[FROM_CLIENT] + 1;
        self.probes > 1 && (has_answered || flow.has(flag::FIN[FROM_CLIENT]))
    }

    fn is_unanswered(&self, flow: &Flow) -> bool {
        self.id == flow.mapping.id && self.packets == flow.packets
    }

    /// Whether the flow has carried no more than the answers to the probes.
    fn is_silent(&self, flow: &Flow) -> bool {
        let mut counts = self.packets.iter().zip(flow.packets);
        self.id == flow.mapping.id && counts.all(|(before, now)| now <= before + u64::from(self.probes))
    }
}

/// Whether a flow is a connection that its client can be asked about.
pub(super) fn may_end_unnoticed(flow: &Flow) -> bool {
    flow.is_tcp() && !flow.is_affinity_entry() && !flow.is_pending()
}

/// Whether the node that takes a flow over must go on with the probes of its carrier, which had taken it over too. With DirectReturn,
/// the packet that causes the takeover may be an answer, after which nothing else shows the end.
pub(super) fn may_be_probed_by_carrier(flow: &Flow, flags_since_visit: u32) -> bool {
    let may_be_answer = flow.mapping.mode == mode::DIRECT_RETURN && flags_since_visit & flag::ACTIVE[FROM_CLIENT] != 0;
    flow.term > 0 && (may_be_answer || lacks_replies(flow))
}

/// Whether the client has closed, and only a peer can report the endpoint's FIN. That peer may be lost before it does.
fn awaits_endpoint_fin(flow: &Flow) -> bool {
    flow.mapping.mode == mode::NAT
        && flow.has(flag::FIN[FROM_CLIENT])
        && !flow.has(flag::SEEN[FROM_ENDPOINT] | flag::HALF_OPEN)
}

/// Whether all of the endpoint's segments have passed a peer whose reports are missing.
fn lacks_replies(flow: &Flow) -> bool {
    flow.is_tcp() && flow.mapping.mode == mode::NAT && !flow.has(flag::KNOWN[FROM_ENDPOINT])
}

/// Whether the reason is something that the client or the endpoint did, and not a decision of this node.
fn has_ended_itself(reason: Reason) -> bool {
    use Reason::{BackendFin, BackendRst, ClientFin, ClientRst, ConnectFailed};
    matches!(reason, ClientFin | BackendFin | ClientRst | BackendRst | ConnectFailed)
}

fn probes(flow: &Flow) -> u8 {
    PROBES + u8::from(flow.mapping.mode == mode::DIRECT_RETURN || lacks_replies(flow))
}

impl Orphans {
    /// Adds a half-closed flow of this node whose other half may have been closed too.
    pub(super) fn check_half_closed(
        &mut self,
        slot: u32,
        flow: &Flow,
        tracked: &mut Tracked,
        now: i64,
        is_carrier: bool,
    ) {
        if !is_carrier {
            return;
        }
        let is_quiet = tracked.has(state::QUIET);
        // A client that resets after a segment of its own was lost, such as its FIN, uses a number that the program cannot verify.
        if !is_quiet && flow.has(flag::GAP) && flow.has(flag::FIN[FROM_ENDPOINT]) {
            self.add(slot, flow, now, false);
        }
        if is_quiet
            && awaits_endpoint_fin(flow)
            && !self.by_slot.contains_key(&slot)
            && tracked.set(state::PROBED, true)
        {
            self.add(slot, flow, now + FAILOVER, false);
        }
    }

    pub(super) fn add(&mut self, slot: u32, flow: &Flow, now: i64, is_carrier_alive: bool) {
        let orphan = Orphan::new(flow, now, is_carrier_alive);
        if let Some(earlier) = self.by_slot.insert(slot, orphan) {
            self.queue.remove(&(earlier.due, slot));
        }
        self.queue.insert((now + INTERVAL, slot));
    }

    /// Notes that the client's count of a flow has grown.
    pub(super) fn note_bytes(&mut self, slot: u32, flow: &Flow, bytes: u64) {
        match bytes {
            0 => {}
            1 => {
                let id = flow.mapping.id;
                let is_of_orphan = self.by_slot.get(&slot).is_some_and(|orphan| orphan.id == id);
                self.single_bytes.insert(slot, SingleByte { id, is_of_orphan });
            }
            _ => drop(self.single_bytes.remove(&slot)),
        }
    }

    /// The client's last byte, if it may be a FIN that this node has missed.
    fn counted_fin(&self, slot: u32, flow: &Flow) -> Option<&SingleByte> {
        let byte = self.single_bytes.get(&slot)?;
        (byte.id == flow.mapping.id && !flow.has(flag::FIN[FROM_CLIENT])).then_some(byte)
    }

    /// Whether the client has answered the probe of another node that took the flow over, after both sides had closed. With ECMP
    /// such answers reach any node, beside those to its own probes.
    fn was_probed_by_peer(&self, slot: u32, flow: &Flow) -> bool {
        let Some(byte) = self.counted_fin(slot, flow) else {
            return false;
        };
        let has_reset_after_fin = flow.has(flag::FIN[FROM_ENDPOINT]) && flow.has(flag::RST[FROM_ENDPOINT]);
        let has_left_time_wait = byte.is_of_orphan && flow.has(flag::RST[FROM_CLIENT]);
        flow.term > 0 && (has_reset_after_fin || has_left_time_wait)
    }

    pub(in crate::engine) fn probe(&mut self, program: &mut Program, inputs: &Inputs) {
        let now = now();
        for _ in 0..AT_ONCE {
            let Some(&(_, slot)) = self.queue.first().filter(|(due, _)| *due <= now) else {
                return;
            };
            self.queue.pop_first();
            let flow = program.kernel.slots.get(slot).map(|cell| cell.read());
            let flow = flow.filter(|flow| is_open(flow) && flow.carrier == number(inputs.config.node));
            let (Some(orphan), Some(flow)) = (self.by_slot.get_mut(&slot), flow) else {
                self.by_slot.remove(&slot);
                continue;
            };
            if !inputs.cluster.holds(flow.mapping.client.destination().ip()) {
                // The answer would pass another node, which would take it for the client's own traffic.
                orphan.due = now + INTERVAL;
                self.queue.insert((orphan.due, slot));
                continue;
            }
            let pause = match orphan.next_step(&flow) {
                Step::Probe => {
                    orphan.probes += 1;
                    let is_last_next = orphan.probes == PROBES && probes(&flow) > PROBES;
                    if is_last_next { AFTER_TIME_WAIT } else { INTERVAL }
                }
                Step::Repeat => {
                    orphan.repeats += 1;
                    INTERVAL << orphan.repeats
                }
                Step::Wait => {
                    self.add(slot, &flow, now + FAILOVER, false);
                    continue;
                }
                Step::Forget => {
                    self.by_slot.remove(&slot);
                    continue;
                }
            };
            program.probe_client(&flow);
            (orphan.probed, orphan.due) = (now, now + pause);
            self.queue.insert((orphan.due, slot));
        }
    }

    fn probed_and_silent(&self, slot: u32, flow: &Flow) -> Option<&Orphan> {
        // An application's abort is no answer to a probe.
        if flow.has(flag::RST[FROM_CLIENT]) && !flow.has(flag::NO_SOCKET) {
            return None;
        }
        (self.by_slot.get(&slot))
            .filter(|orphan| orphan.probes > 0 && now() < orphan.probed + 2 * INTERVAL && orphan.is_silent(flow))
    }

    /// A session that had ended on a node that is only cut off from this one has been logged there. One without counts would be
    /// logged with false ones.
    pub(super) fn last_event(&self, slot: u32, flow: &Flow, reason: Reason, is_silent_takeover: bool) -> Event {
        let is_reset = matches!(reason, Reason::ClientRst | Reason::BackendRst);
        let is_released = match self.probed_and_silent(slot, flow) {
            // This node has ended a connection that was alive, as for a drain or a Rebalance.
            Some(_) if !has_ended_itself(reason) => false,
            Some(orphan) => orphan.is_carrier_alive || orphan.is_unreported,
            None if !is_reset || flow.has(flag::HALF_OPEN) => false,
            // A peer has taken the flow over too, and the reset answers its probe.
            None if is_silent_takeover && self.had_ended_before_reset(slot, flow) => true,
            None => lacks_replies(flow) && !flow.is_handed_over(),
        };
        if is_released {
            Event::Released
        } else {
            Event::Closed(reason)
        }
    }

    /// Whether the sender of the reset no longer had the connection, although this node has seen neither a FIN nor data from the client.
    fn had_ended_before_reset(&self, slot: u32, flow: &Flow) -> bool {
        // An endpoint resets the client's answer from TIME-WAIT, which is one number ahead.
        let answers_probe = flow.has(flag::RST[FROM_CLIENT]) || self.counted_fin(slot, flow).is_some();
        flow.has(flag::NO_SOCKET) && !flow.has(flag::FIN[FROM_CLIENT]) && answers_probe
    }

    /// 1 if the answer to a probe has counted the client's FIN, which only the lost node saw, as a byte.
    pub(super) fn fin_bytes(&self, slot: u32, flow: &Flow, reason: Reason) -> u64 {
        let is_unseen = reason == Reason::ClientFin && !flow.has(flag::FIN[FROM_CLIENT]);
        u64::from(is_unseen && (self.probed_and_silent(slot, flow).is_some() || self.was_probed_by_peer(slot, flow)))
    }

    /// The endpoint's bytes that only the lost node saw. The client's answer from TIME-WAIT acknowledges them, and the endpoint's FIN.
    pub(super) fn missed_reply_bytes(&self, slot: u32, flow: &Flow, reason: Reason) -> u64 {
        if flow.mapping.mode != mode::NAT || lacks_replies(flow) || self.fin_bytes(slot, flow, reason) == 0 {
            return 0;
        }
        // With ECMP the answer may have passed a peer that has not reported it yet. The acknowledgement is then old, or unset.
        let has_answer = self.counted_fin(slot, flow).is_some();
        match flow.ack.wrapping_sub(flow.sequence[FROM_ENDPOINT]) {
            ahead @ 1..UNREPORTED_BYTES if has_answer => u64::from(ahead - 1),
            _ => 0,
        }
    }

    /// The duration of a flow that only a probe has ended.
    pub(super) fn duration(&self, slot: u32, flow: &Flow, reason: Reason) -> Option<Duration> {
        if !has_ended_itself(reason) {
            return None;
        }
        let nanoseconds = self.probed_and_silent(slot, flow)?.seen - flow.created;
        Some(Duration::from_nanos(nanoseconds.try_into().unwrap_or(0)))
    }

    /// A reset that answers a probe comes from the side that closed last.
    pub(super) fn close_reason(&self, slot: u32, flow: &Flow, reason: Reason) -> Reason {
        let orphan = self.probed_and_silent(slot, flow);
        match reason {
            Reason::BackendRst | Reason::ClientRst if self.was_probed_by_peer(slot, flow) => Reason::ClientFin,
            Reason::BackendRst if orphan.is_some() => Reason::ClientFin,
            Reason::ClientRst
                if orphan
                    .is_some_and(|orphan| orphan.was_in_time_wait(flow) || self.counted_fin(slot, flow).is_some()) =>
            {
                Reason::ClientFin
            }
            Reason::ClientRst if orphan.is_some() && !flow.has(flag::HALF_OPEN) => Reason::BackendFin,
            _ => reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_flow_is_logged_only_if_its_replies_were_counted() {
        let event = |flags| {
            let mut flow = Flow {
                flags,
                ..Flow::default()
            };
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
            Orphans::default().last_event(0, &flow, Reason::ClientRst, false)
        };
        assert_eq!(
            [0, flag::KNOWN[FROM_ENDPOINT]].map(event),
            [Event::Released, Event::Closed(Reason::ClientRst)]
        );
    }

    #[test]
    fn silent_takeover_is_not_logged_if_its_connection_had_already_ended() {
        let (client, endpoint) = (flag::RST[FROM_CLIENT], flag::RST[FROM_ENDPOINT]);
        for (flags, bytes, is_silent, is_logged) in [
            (client | flag::NO_SOCKET, 0, true, false),
            (endpoint | flag::NO_SOCKET, 1, true, false),
            (client, 0, true, true),
            (client | flag::NO_SOCKET, 0, false, true),
            (client | flag::NO_SOCKET | flag::FIN[FROM_CLIENT], 0, true, true),
            (endpoint | flag::NO_SOCKET, 64, true, true),
        ] {
            let mut flow = Flow::default();
            (flow.flags, flow.term) = (flags | flag::KNOWN[FROM_ENDPOINT], 1);
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
            let mut orphans = Orphans::default();
            orphans.note_bytes(0, &flow, bytes);
            let event = orphans.last_event(0, &flow, Reason::ClientRst, is_silent);
            assert_eq!(event != Event::Released, is_logged, "{flags:x} {bytes} {is_silent}");
        }
    }

    #[test]
    fn session_that_this_node_closes_during_its_probes_is_logged() {
        let mut flow = Flow::default();
        (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
        let mut orphans = Orphans::default();
        orphans.add(0, &flow, now(), true);
        orphans.by_slot.get_mut(&0).expect("added").probes = 1;
        let event = |reason| orphans.last_event(0, &flow, reason, true);
        assert_eq!(event(Reason::Rebalanced), Event::Closed(Reason::Rebalanced));
        assert_eq!(event(Reason::BackendFin), Event::Released);
        assert_eq!(orphans.duration(0, &flow, Reason::Rebalanced), None);
    }

    #[test]
    fn answer_to_the_probe_of_a_peer_is_no_byte() {
        for (term, expected) in [(0, (Reason::BackendRst, 0)), (1, (Reason::ClientFin, 1))] {
            let flow = Flow {
                flags: flag::FIN[FROM_ENDPOINT] | flag::RST[FROM_ENDPOINT],
                term,
                ..Flow::default()
            };
            let mut orphans = Orphans::default();
            orphans.note_bytes(0, &flow, 1);
            let reason = orphans.close_reason(0, &flow, Reason::BackendRst);
            assert_eq!((reason, orphans.fin_bytes(0, &flow, reason)), expected);
        }
    }

    #[test]
    fn reset_that_answers_a_peer_ends_only_an_orphan_without_its_last_byte() {
        for (is_orphan, expected) in [(false, (Reason::ClientRst, 0)), (true, (Reason::ClientFin, 1))] {
            let mut flow = Flow {
                term: 1,
                ..Flow::default()
            };
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode::DIRECT_RETURN, crate::abi::TCP);
            let mut orphans = Orphans::default();
            if is_orphan {
                orphans.add(0, &flow, now(), false);
            }
            // The ACK from TIME-WAIT and the reset are more packets than this node's own probes explain.
            orphans.note_bytes(0, &flow, 1);
            (flow.packets[FROM_CLIENT], flow.flags) = (2, flag::RST[FROM_CLIENT]);
            let reason = orphans.close_reason(0, &flow, Reason::ClientRst);
            assert_eq!((reason, orphans.fin_bytes(0, &flow, reason)), expected);
        }
    }

    #[test]
    fn answer_to_a_probe_shows_the_replies_that_a_lost_node_did_not_report() {
        let next = u32::MAX - 9;
        for (ack, answer_bytes, expected) in [
            (next.wrapping_add(64 + 1), 1, 64),
            (next, 1, 0),
            (next - 5, 1, 0),
            (1 << 30, 1, 0),
            (0, 0, 0),
        ] {
            let mut flow = Flow {
                flags: flag::KNOWN[FROM_ENDPOINT],
                sequence: [0, next],
                ..Flow::default()
            };
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
            let mut orphans = Orphans::default();
            orphans.add(0, &flow, now(), false);
            orphans.by_slot.get_mut(&0).expect("added").probes = 1;
            orphans.note_bytes(0, &flow, answer_bytes);
            (flow.ack, flow.packets) = (ack, [answer_bytes, 1]);
            let reason = orphans.close_reason(0, &flow, Reason::BackendRst);
            assert_eq!(orphans.missed_reply_bytes(0, &flow, reason), expected);
        }
    }

    #[test]
    fn second_takeover_continues_the_probes_unless_replies_would_show_the_end() {
        let (packet, replies) = (flag::ACTIVE[FROM_CLIENT], flag::KNOWN[FROM_ENDPOINT]);
        for (mode, term, flags, expected) in [
            (mode::NAT, 1, 0, true),
            (mode::NAT, 0, 0, false),
            (mode::NAT, 1, packet | replies, false),
            (mode::DIRECT_RETURN, 1, packet, true),
            (mode::DIRECT_RETURN, 1, 0, false),
        ] {
            let mut flow = Flow::default();
            (flow.flags, flow.term) = (flags, term);
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode, crate::abi::TCP);
            assert_eq!(
                may_be_probed_by_carrier(&flow, flags),
                expected,
                "{mode} {term} {flags:x}"
            );
        }
    }

    #[test]
    fn retransmitted_fin_postpones_the_probes_but_other_traffic_ends_them() {
        let (fin, replies) = (flag::FIN[FROM_CLIENT], flag::SEEN[FROM_ENDPOINT]);
        for (flags, probes, client_packets, expected) in [
            (fin, 0, 0, Step::Probe),
            (fin, 0, 1, Step::Wait),
            (fin, 1, 0, Step::Repeat),
            (fin, 1, 1, Step::Probe),
            (fin | flag::KNOWN[FROM_ENDPOINT], 2, 2, Step::Forget),
            (fin, 2, 3, Step::Wait),
            (fin | replies, 0, 1, Step::Forget),
            (0, 0, 1, Step::Forget),
            (flag::FIN[FROM_ENDPOINT], 0, 1, Step::Wait),
            (0, 2, 2, Step::Probe),
            (0, 3, 3, Step::Forget),
        ] {
            let mut flow = Flow {
                flags,
                ..Flow::default()
            };
            (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
            let orphan = Orphan {
                probes,
                ..Orphan::new(&flow, 0, false)
            };
            flow.packets[FROM_CLIENT] += client_packets;
            assert_eq!(orphan.next_step(&flow), expected, "{flags:x} {probes} {client_packets}");
        }
    }
}
