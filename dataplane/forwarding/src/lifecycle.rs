//! A flow's life on one node, as a pure state machine: a flow, an [`Event`] and the time give the changed flow and [`Command`]s.
//!
//! ```text
//!           a client's packet, or its address has come here            every peer has answered
//!  Replica ─────────────────────────────────────────────────▶ Claimant ────────────────────────▶ Carrier
//!     ▲                                                          │  ◀── a reset, which may have ──  │
//!     └───────────────── a peer's higher claim ──────────────────┴───── overtaken some counts ──────┘
//! ```
//!
//! The node that creates a flow is its carrier. Only a carrier closes a flow, and whoever closes one logs it. A claimant first waits until
//! each peer has merged its claim, and it has merged that peer's changes up to then (`receipts.rs`). An earlier carrier has then either
//! closed the flow, or given it up and sent its counts. So a session is logged once, unless a peer stays silent.
//!
//! `lifetime.rs` has the timeouts, and `engine/flow_table/commands.rs` carries the commands out.

mod close;
mod counts;
mod doubt;
mod log;
mod merge;
mod rate;
mod receipts;
#[cfg(test)]
mod simulation;
mod visit;

use std::time::Duration;

use guideway_plan::session::RateMeter;

use self::doubt::Doubt;
pub(crate) use self::doubt::Reset;
pub(crate) use self::log::Log;
pub(crate) use self::merge::{Origin, belongs_in_snapshot, latest};
pub(crate) use self::receipts::{Arrival, Progress, Receipt, Receipts};
use crate::abi::{Code, Flow, flag};
use crate::lifetime::{FlowSettings, SECOND, Situation};
use crate::session::{self, Reason};
use crate::term::Intent;

/// The longest wait for the peers' answers. It is longer than a silent peer needs to count as lost.
const ANSWER_TIMEOUT: i64 = 5 * SECOND;
/// A packet on another CPU may still use an unlinked slot, but not for this long.
const GRACE: i64 = SECOND / 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Replica,
    /// It lists the session, and waits for the peers' answers before it closes the flow.
    Claimant,
    Carrier,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node has not looked at the slot since it came into use.
    #[default]
    Unseen,
    Open,
    HalfClosed,
    /// A reset has ended the connection, and the peers are asked for their counts.
    Ending,
    /// It is closed and counted, so its slot need not be read before it is due.
    Lingering,
    /// It has left the index, and its slot is freed when it is due.
    Unlinked,
}

/// Whether the node's observer knows the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Listing {
    #[default]
    Unlisted,
    /// This node has created it, and counts it as opened once its handshake is complete.
    New,
    Listed,
}

/// A node's own state of one flow. Times are in tenths of a second, to keep it small.
#[derive(Clone, Debug, Default)]
pub(crate) struct Life {
    /// The bytes that some node's metrics include.
    accounted: [u64; 2],
    doubt: Option<Box<Doubt>>,
    meter: Option<Box<RateMeter>>,
    /// The time of the next visit.
    due: u32,
    /// When the peers were last told of it; of a closed flow, when it was closed. 0 for never.
    published: u32,
    /// When a claimant asked the peers.
    asked: u32,
    role: Role,
    phase: Phase,
    listing: Listing,
    /// The reason for which it closes once the peers have answered.
    order: Option<Reason>,
    /// The number of the last gap in the peers' reports after which it was checked.
    checked_gap: u8,
    /// Whether its next packet makes it due.
    is_quiet: bool,
    /// Whether it has had packets that the peers have not been told of.
    has_news: bool,
    /// Whether this node has passed it on after the loss of its carrier.
    is_relayed: bool,
    /// Whether a peer has counted replies that this node has not.
    has_replies_elsewhere: bool,
    /// Whether its record came from a peer that had already fallen silent. A node that is cut off still forwards for a while.
    began_on_lost_peer: bool,
    /// Whether it is a DirectReturn connection that this node closes after some silence, because its client has.
    ends_by_silence: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event<'a> {
    /// The sweep finds it changed or due. `before` has its flags since the last visit.
    Visit {
        before: u32,
        settings: &'a FlowSettings,
        situation: &'a Situation,
    },
    /// The same for a flow that [is over](Life::is_over), which needs no settings.
    Linger { longest: Option<i64> },
    /// Another copy of it has arrived. `was_in_snapshot` says that a peer has just read this node's table.
    Report { remote: &'a Flow, was_in_snapshot: bool },
    /// The program has forwarded a reset whose number it could not verify.
    Reset(Reset),
    /// The time of a [`Command::SetTimer`] has come.
    Timer,
    /// A user, a Drain or the proxy closes it.
    Close(Reason),
    /// The last node stops.
    Shutdown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Adds the flow to the log of changes.
    Publish,
    Operate(Code),
    Report(session::Event),
    /// This node has taken the flow over.
    NoteTakeover,
    /// Sets the time of the flow's last packet in the table to now. The published copy keeps the real one.
    StartLinger,
    ResetBothSides,
    /// Sends the client a keepalive.
    Probe,
    SetTimer(i64),
    Log(End),
}

/// The end of a flow, as this node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) reason: Reason,
    /// False for a handshake that never became a session.
    pub(crate) was_listed: bool,
    /// Set if it had ended before now.
    pub(crate) duration: Option<Duration>,
    pub(crate) bytes: [u64; 2],
}

/// The node's knowledge of its peers and of the addresses.
pub(crate) trait Peers {
    /// This node's number.
    fn own(&self) -> u32;
    fn receipts(&self) -> &Receipts;
    /// All peers that answer have merged this node's changes before this time, and it has merged theirs since.
    fn confirmed(&self) -> i64;
    fn is_lost(&self, node: u32) -> bool;
    /// Whether the client's packets can reach this node.
    fn holds(&self, flow: &Flow) -> bool;
    /// Whether this node should take the flow over without waiting for a packet.
    fn adopts(&self, flow: &Flow) -> bool;
    /// Whether some of the flow's packets may have passed another node.
    fn is_shared(&self, flow: &Flow) -> bool;
    /// Whether its replies may pass a node whose reports are missing.
    fn may_miss_replies(&self, flow: &Flow) -> bool;
}

/// The handling of one event.
struct Step<'a, P> {
    life: &'a mut Life,
    flow: &'a mut Flow,
    now: i64,
    peers: &'a P,
    commands: &'a mut Vec<Command>,
}

#[inline]
pub(crate) fn tenths(time: i64) -> u32 {
    u32::try_from(time.max(0) / (SECOND / 10)).unwrap_or(u32::MAX)
}

fn from_tenths(time: u32) -> i64 {
    i64::from(time) * (SECOND / 10)
}

impl Life {
    /// The caller writes the changes of `flow` to the table, and then carries out the commands.
    pub(crate) fn step(
        &mut self,
        flow: &mut Flow,
        event: Event<'_>,
        now: i64,
        peers: &impl Peers,
        commands: &mut Vec<Command>,
    ) {
        let mut step = Step {
            life: self,
            flow,
            now,
            peers,
            commands,
        };
        step.begin();
        match event {
            Event::Visit {
                before,
                settings,
                situation,
            } => step.visit(before, settings, situation),
            Event::Linger { longest } => step.linger(longest),
            Event::Report {
                remote,
                was_in_snapshot,
            } => step.merge(remote, was_in_snapshot),
            Event::Reset(reset) => step.note_reset(reset),
            Event::Timer => step.probe(),
            Event::Close(reason) => step.close_on_request(reason),
            Event::Shutdown => step.log_at_shutdown(),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.listing == Listing::Listed
    }

    /// Whether a request to close it waits for the peers.
    pub(crate) fn is_closing(&self) -> bool {
        self.order.is_some()
    }

    /// Whether a request to close it would not have to wait.
    pub(crate) fn may_close(&self, now: i64, peers: &impl Peers) -> bool {
        let asked = from_tenths(self.asked);
        match self.role {
            Role::Replica => false,
            Role::Claimant => peers.confirmed() >= asked || now >= asked + ANSWER_TIMEOUT,
            Role::Carrier => true,
        }
    }

    pub(crate) fn was_visited(&self) -> bool {
        self.due != 0
    }

    /// `now` is in [`tenths`].
    #[inline]
    pub(crate) fn is_due(&self, now: u32) -> bool {
        now >= self.due
    }

    /// Whether it only waits for late packets, and has done so since this time in [`tenths`].
    #[inline]
    pub(crate) fn has_lingered_since(&self, time: u32) -> bool {
        (self.phase == Phase::Lingering || self.ends_by_silence) && self.published <= time
    }

    /// Whether these flags of its slot call for a visit before it is due.
    pub(crate) fn is_woken_by(&self, flags: u32) -> bool {
        flags & flag::CHANGED != 0 || (self.is_quiet && flags & flag::ANY_ACTIVE != 0)
    }

    /// Brings the next visit forward.
    pub(crate) fn visit_by(&mut self, time: i64) {
        self.due = self.due.min(tenths(time).saturating_add(1));
    }

    /// Whether it is closed, and the node has nothing left to count of it.
    pub(crate) fn is_over(&self, flow: &Flow) -> bool {
        let is_counted = self
            .accounted
            .iter()
            .zip(flow.bytes)
            .all(|(accounted, bytes)| *accounted >= bytes);
        let is_unlisted =
            self.listing == Listing::Unlisted || (self.listing == Listing::New && flow.has(flag::HALF_OPEN));
        flow.has(flag::CLOSED) && is_counted && is_unlisted
    }

    /// Notes the bytes that the proxy has counted before a handover.
    pub(crate) fn skip_bytes(&mut self, bytes: [u64; 2]) {
        self.accounted = bytes;
    }

    pub(crate) fn free_soon(&mut self, now: i64) {
        (self.phase, self.due) = (Phase::Unlinked, tenths(now + GRACE) + 1);
        self.ends_by_silence = false;
    }
}

impl<P: Peers> Step<'_, P> {
    fn begin(&mut self) {
        if self.life.phase != Phase::Unseen {
            return;
        }
        self.life.phase = Phase::Open;
        // A copy from another table has no carrier until it is merged.
        if self.flow.carrier == self.peers.own() {
            self.life.role = Role::Carrier;
            if !self.flow.is_handed_over() {
                self.life.listing = Listing::New;
            }
        } else if self.flow.carrier != 0 {
            self.life.began_on_lost_peer = self.peers.is_lost(self.flow.carrier);
        }
    }

    /// Whether this replica may take the flow over. It leaves one to a peer that is about to close it, unless its own request has waited
    /// too long.
    fn may_claim(&self) -> bool {
        let (carrier, receipts) = (self.flow.carrier, self.peers.receipts());
        let is_closing = self.flow.term.unpack().intent() == Intent::Close;
        let is_reserved = is_closing && !self.peers.is_lost(carrier) && !receipts.is_peer_retiring(carrier);
        let is_overdue = self.life.order.is_some() && self.now >= from_tenths(self.life.asked) + ANSWER_TIMEOUT;
        self.life.role == Role::Replica && !receipts.is_retiring && (!is_reserved || is_overdue)
    }

    fn claim(&mut self) {
        let is_carrier_lost = self.peers.is_lost(self.flow.carrier);
        let intent = if self.life.order.is_some() {
            Intent::Close
        } else {
            Intent::Carry
        };
        self.flow.carrier = self.peers.own();
        self.flow.term = self.flow.term.unpack().next(intent).pack();
        self.commands
            .extend((self.life.role == Role::Replica).then_some(Command::NoteTakeover));
        self.await_answers();
        self.publish();
        if is_carrier_lost {
            self.doubt_after_gap();
        }
    }

    fn await_answers(&mut self) {
        (self.life.role, self.life.asked) = (Role::Claimant, tenths(self.now) + 1);
    }

    fn publish(&mut self) {
        if !self.flow.has(flag::UNREPLICATED) {
            (self.life.published, self.life.has_news) = (tenths(self.now), false);
            if !self.commands.contains(&Command::Publish) {
                self.commands.push(Command::Publish);
            }
        }
    }

    fn report(&mut self, event: session::Event) {
        self.commands.push(Command::Report(event));
    }

    fn operate(&mut self, code: Code) {
        self.commands.push(Command::Operate(code));
    }

    fn visit_at(&mut self, time: i64) {
        self.life.due = tenths(time).saturating_add(1);
    }
}
