//! The state machine of one Backend's writer.
//!
//! ```text
//!            the writer is no longer eligible,             every lease is released
//!            or a switchover fences                        or has expired
//!   Open ───────────────────────────────────▶ Fencing ───────────────────────────▶ Vacant
//!     ▲                                                                              │
//!     └─────────── an endpoint is eligible, and no switchover holds it back ─────────┘
//! ```

use std::net::SocketAddr;

use guideway_compiler::desired::Candidates;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{SwitchoverPhase, WriterPhase, WriterStatus};

pub(super) struct Inputs<'a> {
    /// One for each route.
    pub(super) candidates: &'a [Candidates],
    /// The IDs of all members.
    pub(super) members: Vec<u64>,
    pub(super) lease_ms: u64,
    pub(super) now: Timestamp,
}

/// Takes every transition that is due. `before` is `None` for a Backend that has just got `singleWriter`.
pub(super) fn advance(before: Option<WriterStatus>, inputs: &Inputs<'_>) -> WriterStatus {
    let is_new = before.is_none();
    let mut writer = before.unwrap_or_default();
    let eligible = inputs.eligible();
    if is_new || (writer.epoch == 0 && writer.eligible.is_empty() && !eligible.is_empty()) {
        writer.since = inputs.now;
    }
    writer.eligible = eligible;
    writer.switchover.take_if(|switchover| switchover.expires <= inputs.now);
    loop {
        match writer.phase {
            WriterPhase::Open => {
                let is_eligible = writer
                    .endpoint
                    .is_some_and(|endpoint| writer.eligible.contains(&endpoint));
                if is_eligible
                    && (writer.switchover.iter()).all(|switchover| switchover.phase == SwitchoverPhase::Holding)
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
            WriterPhase::Fencing if writer.lease_holders.is_empty() => writer.phase = WriterPhase::Vacant,
            WriterPhase::Fencing => return writer,
            WriterPhase::Vacant => {
                let Some(next) = successor(&writer, inputs, is_new) else {
                    return writer;
                };
                (writer.phase, writer.since, writer.endpoint) = (WriterPhase::Open, inputs.now, Some(next));
                writer.epoch = writer.epoch.saturating_add(1);
                (writer.switchover, writer.longest_lease_milliseconds) = (None, 0);
            }
        }
    }
}

/// The writer of the next epoch, if that may open.
fn successor(writer: &WriterStatus, inputs: &Inputs<'_>, is_new: bool) -> Option<SocketAddr> {
    let find =
        |wanted: &dyn Fn(Option<SocketAddr>) -> bool| (writer.eligible.iter().copied()).find(|one| wanted(Some(*one)));
    let preferred = inputs.candidates.first().and_then(|candidates| candidates.preferred);
    let awaits_preferred = !is_new && preferred.is_some() && writer.first_endpoint_deadline() > Some(inputs.now);
    match &writer.switchover {
        Some(switchover) if switchover.phase != SwitchoverPhase::Selecting => None,
        Some(switchover) if switchover.to.is_some() => find(&|one| one == switchover.to),
        // The previous writer may not have failed its check yet.
        Some(_) => find(&|one| one != writer.previous),
        None if awaits_preferred => find(&|one| one == preferred),
        None => find(&|one| one == writer.previous).or(writer.eligible.first().copied()),
    }
}

impl Inputs<'_> {
    /// The endpoints that every route finds eligible.
    fn eligible(&self) -> Vec<SocketAddr> {
        let mut routes = self
            .candidates
            .iter()
            .filter_map(|candidates| candidates.eligible.as_ref());
        let mut eligible = routes.next().cloned().unwrap_or_default();
        for other in routes {
            eligible.retain(|endpoint| other.contains(endpoint));
        }
        eligible
    }
}
