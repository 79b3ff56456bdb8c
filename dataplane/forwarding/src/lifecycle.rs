//! A flow's life on one node, as a pure state machine: a flow, an [`Event`] and the time give the changed flow and [`Command`]s.
//!
//! ```text
//!                       this node, a peer or the program closes it          it is counted
//!  Unseen ───▶ Open ───────────────────────────────────────────▶ Closed ───────────────▶ Lingering
//!                │                                                  │                        │
//!                └──────────────────── it has left the index ───────┴────────────────────────┴───▶ Unlinked
//! ```
//!
//! Each stage has only the state that applies to it (`stage.rs`). While a flow is open, the node has a role in it (`role.rs`):
//!
//! ```text
//!           a client's packet, or its address has come here            a reset, which may have
//!  Replica ─────────────────────────────────────────────────▶ Claimant ◀── overtaken some counts ── Creator
//!     ▲                                                          │                                     │
//!     └───────────────── a peer's higher claim ──────────────────┴─────────────────────────────────────┘
//! ```
//!
//! A flow's carrier is its creator or its latest claimant. Only a carrier closes a flow, and then logs it. A claimant first waits until
//! each peer has merged its claim, and it has merged that peer's changes up to then (`receipts.rs`). An earlier carrier has then either
//! closed the flow, or given it up and sent its counts. So a session is logged once, unless a peer stays silent.
//!
//! `lifetime.rs` has the timeouts, and `engine/flow_table/commands.rs` carries the commands out.

mod close;
mod counts;
mod doubt;
mod linger;
mod log;
mod merge;
mod rate;
mod receipts;
mod role;
#[cfg(test)]
mod simulation;
mod stage;
mod step;
mod visit;

use std::time::Duration;

pub(crate) use self::doubt::Reset;
pub(crate) use self::log::Log;
pub(crate) use self::merge::{Origin, belongs_in_snapshot, latest};
pub(crate) use self::receipts::{Arrival, Progress, Receipt, Receipts};
use self::stage::{ClosedOutcome, Listing, Open, OpenOutcome, Stage};
use self::step::Step;
use crate::abi::{Code, Flow, flag};
use crate::lifetime::{FlowSettings, SECOND, Situation};
use crate::session::{self, Reason};

/// A packet on another CPU may still use an unlinked slot, but not for this long.
const GRACE: i64 = SECOND / 10;

/// A node's own state of one flow. Times are in [`tenths`] of a second, to keep it small.
#[derive(Clone, Debug, Default)]
pub(crate) struct Life {
    /// The bytes that some node's metrics include.
    accounted: [u64; 2],
    stage: Stage,
}

// Every slot has one, and each sweep reads them all.
const _: () = assert!(size_of::<Life>() <= 56);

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

#[inline]
pub(crate) fn tenths(time: i64) -> u32 {
    u32::try_from(time.max(0) / (SECOND / 10)).unwrap_or(u32::MAX)
}

/// The first time in [`tenths`] that is after `time`.
fn next_tenth(time: i64) -> u32 {
    tenths(time).saturating_add(1)
}

fn from_tenths(time: u32) -> i64 {
    i64::from(time) * (SECOND / 10)
}

/// The bytes that no node's metrics include yet.
fn new_bytes(flow: &Flow, accounted: [u64; 2]) -> [u64; 2] {
    [0, 1].map(|side| flow.bytes[side].saturating_sub(accounted[side]))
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
        self.catch_up(flow, now, peers);
        match &mut self.stage {
            Stage::Open(open) => {
                let outcome = Step::new(open, &mut self.accounted, flow, now, peers, commands).handle(event);
                match outcome {
                    OpenOutcome::Open => {}
                    OpenOutcome::Closed => self.stage = Stage::Closed(open.closed_at(now)),
                    OpenOutcome::Unlinked => self.free_soon(now),
                }
            }
            Stage::Closed(closed) | Stage::Lingering(closed) => {
                let outcome = Step::new(closed, &mut self.accounted, flow, now, peers, commands).handle(event);
                match outcome {
                    ClosedOutcome::Unchanged => {}
                    ClosedOutcome::Lingering => self.stage = Stage::Lingering(*closed),
                    ClosedOutcome::Unlinked => self.free_soon(now),
                }
            }
            Stage::Unseen | Stage::Unlinked { .. } => {}
        }
    }

    /// Follows the program, which creates flows, and closes one that has lost the last place under a limit.
    fn catch_up(&mut self, flow: &Flow, now: i64, peers: &impl Peers) {
        if matches!(self.stage, Stage::Unseen) {
            self.stage = Stage::Open(Open::new(flow, peers));
        }
        if let Stage::Open(open) = &self.stage
            && flow.has(flag::CLOSED)
        {
            self.stage = Stage::Closed(open.closed_at(now));
        }
    }

    /// Whether it is closed and counted, so that its slot need not be read before it is due.
    pub(crate) fn is_lingering(&self) -> bool {
        matches!(self.stage, Stage::Lingering(_))
    }

    /// Whether its slot is freed when it is due.
    pub(crate) fn is_unlinked(&self) -> bool {
        matches!(self.stage, Stage::Unlinked { .. })
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.stage.listing() == Listing::Listed
    }

    /// Whether a request to close it waits for the peers.
    pub(crate) fn is_closing(&self) -> bool {
        self.stage.open().is_some_and(|open| open.role.order().is_some())
    }

    /// Whether a request to close it would not have to wait.
    pub(crate) fn may_close(&self, now: i64, peers: &impl Peers) -> bool {
        self.stage.open().is_some_and(|open| open.role.may_close(now, peers))
    }

    pub(crate) fn was_visited(&self) -> bool {
        self.stage.due() != 0
    }

    /// `now` is in [`tenths`].
    #[inline]
    pub(crate) fn is_due(&self, now: u32) -> bool {
        now >= self.stage.due()
    }

    /// Whether it only waits for late packets, and has done so since this time in [`tenths`].
    #[inline]
    pub(crate) fn has_lingered_since(&self, time: u32) -> bool {
        match &self.stage {
            Stage::Open(open) => open.role.ends_by_silence() && open.published <= time,
            Stage::Lingering(closed) => closed.since <= time,
            Stage::Unseen | Stage::Closed(_) | Stage::Unlinked { .. } => false,
        }
    }

    /// Whether these flags of its slot call for a visit before it is due.
    pub(crate) fn is_woken_by(&self, flags: u32) -> bool {
        let is_quiet = match &self.stage {
            Stage::Open(open) => open.is_quiet,
            Stage::Closed(closed) | Stage::Lingering(closed) => closed.is_quiet,
            Stage::Unseen | Stage::Unlinked { .. } => false,
        };
        flags & flag::CHANGED != 0 || (is_quiet && flags & flag::ANY_ACTIVE != 0)
    }

    /// Brings the next visit of an open flow forward.
    pub(crate) fn visit_by(&mut self, time: i64) {
        if let Stage::Open(open) = &mut self.stage {
            open.due = open.due.min(next_tenth(time));
        }
    }

    /// Whether it is closed, and the node has nothing left to count of it.
    pub(crate) fn is_over(&self, flow: &Flow) -> bool {
        let is_unlisted = match self.stage.listing() {
            Listing::Unlisted => true,
            Listing::New => flow.has(flag::HALF_OPEN),
            Listing::Listed => false,
        };
        flow.has(flag::CLOSED) && is_unlisted && new_bytes(flow, self.accounted) == [0; 2]
    }

    /// Notes the bytes that the proxy has counted before a handover.
    pub(crate) fn skip_bytes(&mut self, bytes: [u64; 2]) {
        self.accounted = bytes;
    }

    pub(crate) fn free_soon(&mut self, now: i64) {
        let due = next_tenth(now + GRACE);
        self.stage = Stage::Unlinked { due };
    }
}
