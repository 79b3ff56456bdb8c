//! Orders the writes of a rollback. Each is admitted against the state that the earlier ones leave, so a pool can be
//! deleted only after its Gateways, and a quota may have to be raised first.

use guideway_resources::meta::Timestamp;
use guideway_state::history::rollback_rank;
use guideway_state::{Command, Outcome, Proposal, State};

use super::plan::{Role, Step};

/// Maximum passes over rejected steps. Any that remain go last, and fail the rollback with their own errors.
const PASSES: usize = 4;

/// The steps in an order that the state admits, found by applying them to a copy and deferring those that it refuses.
pub(super) fn admissible(state: &State, mut pending: Vec<Step>) -> Vec<Step> {
    let mut ordered = Vec::from_iter(pending.extract_if(.., |step| !step.is_proposed));
    pending.sort_by_cached_key(|step| (rollback_rank(step.key().kind, step.written().is_none()), created(step)));
    let mut copy = state.clone();
    for _ in 0..PASSES {
        for step in std::mem::take(&mut pending) {
            let mut command = step.command.clone();
            // Applied one by one, the steps raise each other's versions; applied together, they do not.
            if let Command::Replace { expected, .. } | Command::Delete { expected, .. } = &mut command {
                *expected = None;
            }
            let time = copy.time();
            match copy.apply(Proposal { time, command }) {
                Outcome::Refused(_) => pending.push(step),
                _ => ordered.push(step),
            }
        }
    }
    ordered.append(&mut pending);
    ordered
}

/// When a restored object, or its service, was first created. The older of two rivals for a port returns first, and so gets it again.
fn created(step: &Step) -> Option<Timestamp> {
    let written = step.written()?;
    match &step.role {
        Role::Part(service) => service.metadata.creation_timestamp,
        Role::Requested | Role::Leftover => written.meta().creation_timestamp,
    }
}
