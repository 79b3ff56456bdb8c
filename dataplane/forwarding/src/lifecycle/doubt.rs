//! Frees the TCP flows whose end no node has seen.
//!
//! A connection may end on a node that is lost before it reports that, or with a reset that the program cannot verify. If such a flow stays
//! silent, its client gets keepalive probes. A client without the connection resets it. One in TIME-WAIT answers with an ACK, which the
//! endpoint resets. A live connection only exchanges ACKs. The answers show that the connection has ended, and not how.

use super::stage::{Listing, Open, Teardown};
use super::step::Step;
use super::{Command, Life, Peers};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::lifetime::{self, SECOND};
use crate::session::Reason;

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
/// With ECMP, the answers to two peers' probes can reach this node too.
const ANSWERS_TO_PEERS: u64 = 4;

/// A reset that has passed this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reset {
    pub(crate) direction: usize,
    pub(crate) sequence: u32,
    pub(crate) has_ack: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Doubt {
    /// Whether a peer's reports are missing.
    follows_gap: bool,
    /// The first reset that could not be verified.
    reset: Option<Reset>,
    /// The counts before the probes.
    packets: [u64; 2],
    /// The connection has lasted at least until then.
    last_known: i64,
    /// Whether the flow has had packets of its own since the doubt began.
    had_traffic: bool,
    probes: u8,
    /// The probes that were repeated because nothing has answered. The answers may have gone to a node that is paused or cut off.
    repeats: u8,
    due: i64,
}

/// The next action for a flow whose timer has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Probe,
    /// Sends the last probe again.
    Repeat,
    /// Starts over, in case the flow's packets were its last.
    Wait,
    Forget,
}

impl Doubt {
    fn new(flow: &Flow, now: i64) -> Doubt {
        Doubt {
            follows_gap: false,
            reset: None,
            packets: flow.packets,
            last_known: flow.seen,
            had_traffic: false,
            probes: 0,
            repeats: 0,
            due: now + INTERVAL,
        }
    }

    fn next_action(&self, flow: &Flow) -> Action {
        if self.probes > 0 && self.packets == flow.packets && self.repeats < REPEATS {
            Action::Repeat
        } else if self.has_only_answers(flow, 0) {
            match self.probes < PROBES + u8::from(needs_last_probe(flow)) {
                true => Action::Probe,
                false => Action::Forget,
            }
        } else if !self.had_traffic || is_half_closed(flow) {
            // The packets may be retransmissions of one side's FIN, which say nothing about the other side.
            Action::Wait
        } else {
            Action::Forget
        }
    }

    fn has_only_answers(&self, flow: &Flow, further: u64) -> bool {
        let mut counts = self.packets.iter().zip(flow.packets);
        counts.all(|(before, now)| now <= before + u64::from(self.probes) + further)
    }
}

fn needs_last_probe(flow: &Flow) -> bool {
    flow.mapping.mode == mode::DIRECT_RETURN || !flow.has(flag::KNOWN[FROM_ENDPOINT]) || is_half_closed(flow)
}

fn is_half_closed(flow: &Flow) -> bool {
    flow.has(flag::FIN[FROM_CLIENT] | flag::FIN[FROM_ENDPOINT])
}

/// Whether it is a connection that its client can be asked about. With DirectReturn, the client's FIN is all the end that a node sees.
fn can_be_probed(flow: &Flow) -> bool {
    let has_ended = flow.mapping.mode == mode::DIRECT_RETURN && flow.has(flag::FIN[FROM_CLIENT]);
    flow.is_tcp() && flow.is_session() && !flow.is_pending() && !has_ended
}

/// Whether some of a flow's packets may have passed a node whose reports are missing.
pub(super) fn lacks_reports(flow: &Flow, began_on_lost_peer: bool, peers: &impl Peers) -> bool {
    let gap = peers.receipts().gap();
    let is_in_gap = gap.is_some_and(|gap| began_on_lost_peer || flow.created < gap.noticed);
    is_in_gap && peers.is_shared(flow)
}

impl Life {
    /// Whether the flow's latest packets may have passed a lost node, because none has come since.
    pub(crate) fn may_lack_latest_packets(&self, flow: &Flow) -> bool {
        let doubt = self.stage.open().and_then(|open| open.doubt.as_ref());
        doubt.is_some_and(|doubt| doubt.follows_gap && doubt.packets == flow.packets)
    }
}

impl<P: Peers> Step<'_, Open, P> {
    pub(super) fn lacks_reports(&self) -> bool {
        lacks_reports(self.flow, self.state.began_on_lost_peer, self.peers)
    }

    /// Doubts a flow once after each gap in the reports, and again when one side closes.
    pub(super) fn check_for_gaps(&mut self) {
        let is_own_handshake = self.state.listing == Listing::New;
        if !self.state.role.is_carrier() || is_own_handshake || !can_be_probed(self.flow) {
            return;
        }
        let gap = self.peers.receipts().gap_number();
        let is_new_gap = std::mem::replace(&mut self.state.checked_gap, gap) != gap;
        let has_half_closed = self.state.teardown == Teardown::NotBegun
            && is_half_closed(self.flow)
            && lifetime::ending(self.flow).is_none();
        if has_half_closed {
            self.state.teardown = Teardown::HalfClosed;
        }
        let may_miss_fin = || self.flow.has(flag::FIN[FROM_CLIENT]) && self.peers.may_miss_replies(self.flow);
        if ((is_new_gap || has_half_closed) && self.lacks_reports()) || (has_half_closed && may_miss_fin()) {
            self.doubt_after_gap();
        }
    }

    pub(super) fn doubt_after_gap(&mut self) {
        if !can_be_probed(self.flow) {
            return;
        }
        let mut doubt = Doubt::new(self.flow, self.now);
        // A peer would have reported an earlier end.
        doubt.last_known = doubt
            .last_known
            .max(self.peers.receipts().gap().map_or(i64::MIN, |gap| gap.began));
        if let Some(earlier) = self
            .state
            .doubt
            .as_ref()
            .filter(|earlier| earlier.has_only_answers(self.flow, ANSWERS_TO_PEERS))
        {
            (doubt.last_known, doubt.reset) = (earlier.last_known, earlier.reset);
        }
        doubt.follows_gap = true;
        self.set_doubt(doubt);
    }

    fn is_own_handshake(&self) -> bool {
        self.state.listing == Listing::New && self.flow.has(flag::HALF_OPEN)
    }

    fn set_doubt(&mut self, doubt: Doubt) {
        self.emit(Command::SetTimer(doubt.due));
        self.state.doubt = Some(Box::new(doubt));
    }

    pub(super) fn note_reset(&mut self, reset: Reset) {
        if !self.flow.is_open()
            || !can_be_probed(self.flow)
            || lifetime::ending(self.flow).is_some()
            || self.is_own_handshake() && !self.flow.has(flag::UNVERIFIED_ACK)
        {
            return;
        }
        if self.state.doubt.is_none() {
            self.set_doubt(Doubt::new(self.flow, self.now));
        }
        if let Some(doubt) = &mut self.state.doubt {
            doubt.reset.get_or_insert(reset);
        }
        self.verify_reset();
        // The carrier answers a claim with its sequence numbers.
        if self.may_claim() {
            self.claim();
            self.flow.flags |= flag::CHANGED;
        }
    }

    /// A late report has raised the counts from these. Its packets are no sign of life.
    pub(super) fn ignore_earlier_packets(&mut self, before: [u64; 2]) {
        if let Some(doubt) = &mut self.state.doubt {
            doubt.packets =
                [0, 1].map(|side| doubt.packets[side] + self.flow.packets[side].saturating_sub(before[side]));
        }
    }

    /// Accepts a reset whose number a peer has reported since.
    pub(super) fn verify_reset(&mut self) {
        let Some(Reset {
            direction,
            sequence,
            has_ack,
        }) = self.state.doubt.as_ref().and_then(|doubt| doubt.reset)
        else {
            return;
        };
        let flow = &mut *self.flow;
        let is_reported = flow.has(flag::KNOWN[direction]) && !flow.has(flag::SEEN[direction] | flag::GAP);
        let is_acknowledged = direction == FROM_ENDPOINT && flow.ack == sequence && !flow.has(flag::HALF_OPEN);
        if !((is_reported && flow.sequence[direction] == sequence) || is_acknowledged) || flow.has(flag::RST[direction])
        {
            return;
        }
        flow.flags |= flag::RST[direction] | flag::CHANGED | if has_ack { 0 } else { flag::NO_SOCKET };
        if direction == FROM_ENDPOINT && !flow.has(flag::FIN[FROM_CLIENT]) {
            flow.flags |= flag::ENDPOINT_FIRST;
        }
        self.operate(Code::Release);
        self.publish();
    }

    pub(super) fn probe(&mut self) {
        let (flow, now, is_unverified) = (*self.flow, self.now, self.is_own_handshake());
        let Some(doubt) = self.state.doubt.as_mut().filter(|doubt| doubt.due <= now) else {
            return;
        };
        if lifetime::ending(&flow).is_some() || !flow.is_open() {
            return;
        }
        let action = if !self.state.role.is_carrier() {
            // The check starts over if the flow returns.
            self.state.checked_gap = 0;
            Action::Forget
        } else if !can_be_probed(&flow) {
            Action::Forget
        } else if is_unverified || !self.peers.holds(&flow) {
            // The client's address may be forged. Or the answer would pass another node, which would take it for the client's own traffic.
            doubt.due = now + INTERVAL;
            return self.emit(Command::SetTimer(now + INTERVAL));
        } else {
            doubt.next_action(&flow)
        };
        let pause = match action {
            Action::Probe => {
                doubt.probes += 1;
                if doubt.probes == PROBES && needs_last_probe(&flow) {
                    AFTER_TIME_WAIT
                } else {
                    INTERVAL
                }
            }
            Action::Repeat => {
                doubt.repeats += 1;
                INTERVAL << doubt.repeats
            }
            Action::Wait => {
                (doubt.packets, doubt.last_known, doubt.had_traffic) = (flow.packets, flow.seen, true);
                (doubt.probes, doubt.repeats) = (0, 0);
                if is_half_closed(&flow) { FAILOVER } else { INTERVAL }
            }
            Action::Forget => {
                self.state.doubt = None;
                return;
            }
        };
        doubt.due = now + pause;
        if action != Action::Wait {
            self.emit(Command::Probe);
        }
        self.emit(Command::SetTimer(now + pause));
    }

    /// If the flow's reset only shows that the connection had ended before: the reason, and a time at which it still existed.
    pub(super) fn explain_reset(&self, reason: Reason) -> Option<(Reason, i64)> {
        let flow = &*self.flow;
        // With DirectReturn the client's FIN is the end, and a reset without a socket may answer another node's probe.
        let has_closed = flow.mapping.mode == mode::DIRECT_RETURN && flow.has(flag::FIN[FROM_CLIENT]);
        if has_closed && reason == Reason::ClientRst && flow.has(flag::NO_SOCKET) && self.peers.is_shared(flow) {
            return Some((
                Reason::ClientFin,
                self.state.doubt.as_ref().map_or(flow.seen, |doubt| doubt.last_known),
            ));
        }
        let is_reset = matches!(reason, Reason::ClientRst | Reason::BackendRst | Reason::ConnectFailed);
        if !is_reset || !flow.has(flag::NO_SOCKET) {
            return None;
        }
        let Some(doubt) = &self.state.doubt else {
            // It may answer the probe of a node that this one does not hear.
            let gap = self
                .peers
                .receipts()
                .gap()
                .filter(|_| self.peers.may_miss_replies(flow))?;
            return Some((
                Reason::EndNotSeen,
                gap.began.clamp(flow.created, flow.seen.max(flow.created)),
            ));
        };
        let reason = match doubt.reset {
            _ if !doubt.has_only_answers(self.flow, ANSWERS_TO_PEERS) => return None,
            _ if doubt.follows_gap => Reason::EndNotSeen,
            Some(reset) if doubt.probes > 0 => [Reason::ClientRst, Reason::BackendRst][reset.direction],
            _ => return None,
        };
        Some((reason, doubt.last_known))
    }
}
