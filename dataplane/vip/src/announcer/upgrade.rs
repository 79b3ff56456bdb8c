//! The announcer's state in an in-place upgrade, handed over so that peers notice nothing and no address leaves its interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use guideway_plan::floating::AddressReport;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::{Lease, View};
use crate::core::Snapshot;

/// The version of [`HandoverState`].
pub const HANDOVER_FORMAT: u32 = 1;

/// The state and the sockets of an announcer.
#[derive(Debug)]
pub struct Handover {
    /// Needs a self-describing encoding, such as JSON.
    pub state: HandoverState,
    /// The heartbeat sockets, in the order that the state expects.
    pub sockets: Vec<UdpSocket>,
}

/// The serializable part of a [`Handover`].
#[derive(Debug, Serialize, Deserialize)]
pub struct HandoverState {
    /// When the cores' clock began, on `CLOCK_MONOTONIC`. Peers ignore heartbeats of one incarnation whose time goes back.
    pub(super) origin: Duration,
    pub(super) reports: BTreeMap<IpAddr, AddressReport>,
    pub(super) installed: BTreeSet<Lease>,
    /// The addresses whose listeners were bound.
    pub(super) listening: BTreeSet<IpAddr>,
    pub(super) links: Vec<LinkState>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LinkState {
    pub(super) key: (u32, bool),
    pub(super) has_socket: bool,
    pub(super) core: Snapshot,
}

impl Handover {
    /// The last view of the old announcer. The new one publishes only views that differ from it.
    pub fn view(&self) -> View {
        View {
            reports: self.state.reports.clone(),
            ..View::default()
        }
    }

    pub(super) fn origin(&self) -> Instant {
        let now = Instant::now();
        now.checked_sub(monotonic().saturating_sub(self.state.origin))
            .unwrap_or(now)
    }
}

/// The clock behind `Instant`, which is the same in every process.
pub(super) fn monotonic() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    Duration::from_secs(now.tv_sec.cast_unsigned()) + Duration::from_nanos(now.tv_nsec.cast_unsigned())
}
