//! Finds out which TCP flows have ended unnoticed: on a lost node, with a FIN that only a lost node saw, or with a reset that the program
//! ignored.
//!
//! A flow that stays silent after its takeover, or after its carrier's restart, gets keepalive probes toward its client. A client without
//! the connection resets it. One in TIME-WAIT answers with an ACK, which the endpoint resets. A live connection only exchanges ACKs.

use std::collections::{BTreeMap, BTreeSet};

use super::ending::{Evidence, Probes, lacks_replies};
use super::tracked::{Tracked, state};
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::engine::peers::is_open;
use crate::engine::{Inputs, Program, now, number};
use crate::lifetime::SECOND;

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
    /// The IDs of the flows whose client's count last grew by one.
    single_bytes: BTreeMap<u32, u64>,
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
            1 => drop(self.single_bytes.insert(slot, flow.mapping.id)),
            _ => drop(self.single_bytes.remove(&slot)),
        }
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

    /// Returns the probe results of a flow that is being closed, and whether its last count was a single byte.
    pub(super) fn evidence(&mut self, slot: u32, flow: &Flow) -> Evidence {
        let probes = self.probed_and_silent(slot, flow).map(|orphan| Probes {
            last_packet: orphan.seen,
            was_in_time_wait: orphan.was_in_time_wait(flow),
            is_carrier_alive: orphan.is_carrier_alive,
            is_unreported: orphan.is_unreported,
        });
        Evidence {
            probes,
            ends_with_single_byte: self.single_bytes.remove(&slot) == Some(flow.mapping.id),
            ..Evidence::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
