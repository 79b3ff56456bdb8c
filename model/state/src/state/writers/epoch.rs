//! The state machine of one Backend's writer.
//!
//! ```text
//!            the writer is no longer eligible,             every lease is released
//!            or a switchover fences                        or has expired
//!   Open ───────────────────────────────────▶ Fencing ───────────────────────────▶ Vacant
//!     ▲                                                                              │
//!     └─────────── an endpoint is eligible, and no switchover holds it back ─────────┘
//! ```
//!
//! A Backend also counts as Fencing while it waits for leases that nodes hold on its servers through another Backend.

use std::net::SocketAddr;

use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{SwitchoverPhase, WriterPhase, WriterStatus};

pub(super) struct Inputs {
    /// In order of preference.
    pub(super) eligible: Vec<SocketAddr>,
    /// The endpoint that would be first if all were up.
    pub(super) preferred: Option<SocketAddr>,
    /// Whether the health checks let the current writer stay.
    pub(super) is_supported: bool,
    pub(super) role: Role,
    /// The IDs of all members.
    pub(super) members: Vec<u64>,
    pub(super) lease_ms: u64,
    pub(super) now: Timestamp,
    /// Whether the state's time ends a switchover.
    pub(super) expires_switchover: bool,
}

/// A Backend's part among those that share its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It chooses the writer.
    Elector {
        /// Whether nodes may hold leases on its servers through other Backends.
        awaits_leases: bool,
        /// Whether the edit is complete. Until then the checks neither open nor end an epoch.
        may_elect: bool,
    },
    /// It has the elector's writer, or none.
    Follower(Option<SocketAddr>),
}

/// Takes every transition that is due. `before` is `None` for a Backend that has just got `singleWriter`.
pub(super) fn advance(before: Option<WriterStatus>, mut inputs: Inputs) -> WriterStatus {
    let is_new = before.is_none();
    let mut writer = before.unwrap_or_default();
    let (mut may_stay, awaits_leases, may_open) = match inputs.role {
        Role::Elector {
            awaits_leases,
            may_elect,
        } => (inputs.is_supported || !may_elect, awaits_leases, may_elect),
        Role::Follower(elected) => (elected == writer.endpoint, false, true),
    };
    if inputs.role == Role::Follower(None) {
        inputs.eligible.clear();
    }
    if is_new || (writer.epoch == 0 && writer.eligible.is_empty() && !inputs.eligible.is_empty()) {
        writer.since = inputs.now;
    }
    writer.eligible = std::mem::take(&mut inputs.eligible);
    (writer.switchover).take_if(|switchover| inputs.expires_switchover && switchover.expires <= inputs.now);
    loop {
        match writer.phase {
            WriterPhase::Open => {
                if may_stay && (writer.switchover.iter()).all(|switchover| switchover.phase == SwitchoverPhase::Holding)
                {
                    // A removed member stays, because its lease outlasts its membership.
                    writer.lease_holders.extend(&inputs.members);
                    writer.lease_holders.sort_unstable();
                    writer.lease_holders.dedup();
                    writer.longest_lease_milliseconds = writer.longest_lease_milliseconds.max(inputs.lease_ms);
                    return writer;
                }
                (writer.phase, writer.since) = (WriterPhase::Fencing, inputs.now);
                writer.previous = writer.endpoint.take();
            }
            WriterPhase::Fencing if writer.lease_holders.is_empty() && !awaits_leases => {
                writer.phase = WriterPhase::Vacant
            }
            WriterPhase::Fencing => return writer,
            WriterPhase::Vacant if awaits_leases => writer.phase = WriterPhase::Fencing,
            WriterPhase::Vacant => {
                let Some(next) = successor(&writer, &inputs, is_new).filter(|_| may_open) else {
                    return writer;
                };
                (writer.phase, writer.since, writer.endpoint) = (WriterPhase::Open, inputs.now, Some(next));
                writer.epoch = writer.epoch.saturating_add(1);
                (writer.switchover, writer.longest_lease_milliseconds, may_stay) = (None, 0, true);
            }
        }
    }
}

/// The writer of the next epoch, if that may open.
fn successor(writer: &WriterStatus, inputs: &Inputs, is_new: bool) -> Option<SocketAddr> {
    if let Role::Follower(elected) = inputs.role {
        return elected;
    }
    let find =
        |wanted: &dyn Fn(Option<SocketAddr>) -> bool| (writer.eligible.iter().copied()).find(|one| wanted(Some(*one)));
    let awaits_preferred = !is_new && inputs.preferred.is_some() && writer.first_endpoint_deadline() > Some(inputs.now);
    match &writer.switchover {
        Some(switchover) if switchover.phase != SwitchoverPhase::Selecting => None,
        Some(switchover) if switchover.to.is_some() => find(&|one| one == switchover.to),
        // The previous writer may not have failed its check yet.
        Some(_) => find(&|one| one != writer.previous),
        None if awaits_preferred => find(&|one| one == inputs.preferred),
        None => find(&|one| one == writer.previous).or(writer.eligible.first().copied()),
    }
}
