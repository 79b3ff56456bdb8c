//! The user-space side of the flow table: what this node knows of each flow, reports about it and replicates.

mod close;
mod commands;
mod handover;
mod idle_close;
mod import;
pub(super) mod listing;
mod merge;
pub(super) mod quic;
mod retirement;
mod sweep;
mod takeovers;
mod timing;
pub(super) mod tracked;
mod visit;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) use self::commands::Pass;
pub(crate) use self::handover::{Handovers, Readmit};
pub(super) use self::import::{Import, import_new};
pub(crate) use self::sweep::Sweep;
use self::tracked::Tracked;
use super::affinity::AffinityPins;
use super::services::Names;
use super::stream_source::StreamSource;
use super::{Floods, Inputs, Program};
use crate::abi::{self, Flow};
use crate::lifecycle::Command;
use crate::session::Report;
use crate::turnover::Turnover;

pub(crate) struct FlowTable {
    /// By slot.
    tracked: Vec<Tracked>,
    /// Older flows may have been lost with an earlier table.
    pub(super) created: i64,
    /// When the node last got or gave up a floating address.
    pub(super) addresses_changed: i64,
    carried: u64,
    /// The slots in use, as of the last sweep.
    occupied: u32,
    needs_full_sweep: bool,
    /// Whether the table is nearly full.
    is_nearly_full: bool,
    pub(super) turnover: Turnover,
    /// The [longest linger](Turnover::longest_linger), as of the last sweep.
    pub(super) longest_linger: Option<i64>,
    /// The endpoints that have stopped answering probes.
    pub(super) lost_endpoints: BTreeSet<SocketAddr>,
    idle_closes: idle_close::IdleCloses,
    /// The times and slots of [`Command::SetTimer`].
    timers: BTreeSet<(i64, u32)>,
    /// An empty buffer, which each step uses.
    commands: Vec<Command>,
    replaced: merge::Replaced,
    pub(super) takeovers: takeovers::Takeovers,
    pub(super) stream: StreamSource,
    pub(super) floods: Floods,
    pub(crate) affinity_pins: AffinityPins,
    pub(crate) handovers: Handovers,
    pub(crate) reports: Vec<Report>,
    /// Whether the last report is of the step that is under way.
    has_step_reported: bool,
}

impl FlowTable {
    pub(super) fn new(slots: u32) -> FlowTable {
        FlowTable {
            tracked: Tracked::table(slots),
            created: super::now(),
            addresses_changed: 0,
            carried: 0,
            occupied: 0,
            needs_full_sweep: true,
            is_nearly_full: false,
            turnover: Turnover::default(),
            longest_linger: None,
            lost_endpoints: BTreeSet::new(),
            idle_closes: idle_close::IdleCloses::default(),
            timers: BTreeSet::new(),
            commands: Vec::new(),
            replaced: merge::Replaced::default(),
            takeovers: takeovers::Takeovers::default(),
            stream: StreamSource::new(),
            floods: Floods::default(),
            affinity_pins: AffinityPins::default(),
            handovers: Handovers::default(),
            reports: Vec::new(),
            has_step_reported: false,
        }
    }

    /// Sessions that this node carries.
    pub(crate) fn carried(&self) -> u64 {
        self.carried
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.turnover.is_busy()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.occupied == 0
    }

    /// Drops the changes and reports that nothing needs any more.
    pub(super) fn expire(&mut self, now: i64) {
        self.stream.log.trim(now);
        self.takeovers.expire(now);
        self.replaced.expire(now);
    }

    /// Has the next sweep judge every flow again.
    pub(super) fn request_full_sweep(&mut self) {
        self.needs_full_sweep = true;
    }

    pub(super) fn is_full_sweep_due(&self) -> bool {
        self.needs_full_sweep || self.floods.needs_full_sweep
    }

    /// A flow keeps the names that it began with, even if its listener has another route by now.
    pub(super) fn traced_names(&self, program: &Program, inputs: &Inputs, raw: &abi::TraceEvent) -> Option<Arc<Names>> {
        let flow = Flow {
            mapping: raw.mapping,
            ..Flow::default()
        };
        if flow.is_handed_over() {
            return self.handovers.labels(&flow).map(|labels| Arc::new(Names::of(labels)));
        }
        let slot = program.kernel.slots.get(raw.slot);
        let is_in_slot = raw.has_flow() && slot.is_some_and(|slot| slot.read().mapping.id == raw.mapping.id);
        let tracked = self.tracked.get(raw.slot as usize).filter(|_| is_in_slot);
        (tracked.and_then(|tracked| tracked.names.clone()))
            .or_else(|| Some(Arc::clone(&inputs.service(&raw.mapping.client)?.names)))
    }
}
