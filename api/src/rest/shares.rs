//! Keeps a namespace from exhausting a limit that the state machine enforces for the whole cluster. Administrators are exempt.
//!
//! The checks see this node's state, so concurrent writes can exceed a share.

use std::collections::BTreeSet;

use guideway_model::history::Unconfirmed;
use guideway_model::resource::Rebalance;
use guideway_model::{Command, Object, State, fair};

use crate::context::{Server, is_administrator};
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;

/// Pending revisions that only administrators can use.
const RESERVED_REVISIONS: usize = 8;

/// A namespace may start a Rebalance while it runs fewer than are free.
pub(crate) fn check_rebalances(
    server: &Server,
    state: &State,
    caller: &Caller,
    commands: &[Command],
) -> Result<(), Status> {
    let mut created: Vec<&str> = Vec::new();
    for command in commands {
        let Command::Create {
            object: Object::Rebalance(rebalance),
            ..
        } = command
        else {
            continue;
        };
        let namespace = rebalance.metadata.namespace.as_str();
        let mut running = created.clone();
        running.extend(state.running_rebalances().map(|one| one.metadata.namespace.as_str()));
        let held = running.iter().filter(|other| **other == namespace).count();
        let free = Rebalance::MAX_RUNNING.saturating_sub(running.len());
        // Without a free one, the state machine's refusal is the accurate one.
        if (1..=held).contains(&free) && !is_administrator(server, caller) {
            return Err(Status::forbidden(format!(
                "namespace {namespace:?} runs {held} Rebalances, and the remaining {free} are reserved for other namespaces; \
                 wait for one to end, or delete one"
            )));
        }
        created.push(namespace);
    }
    Ok(())
}

/// Checks a write with a confirmation deadline. A pending revision counts toward every namespace that it changes.
pub(crate) fn check_pending_revisions<'a>(
    server: &Server,
    state: &State,
    caller: &Caller,
    targets: impl Iterator<Item = &'a Target>,
) -> Result<(), Status> {
    let pending = || state.history().unconfirmed().pending().map(|pending| &pending.revision);
    let namespaces: BTreeSet<&str> = targets
        .map(|target| target.namespace.as_deref().unwrap_or_default())
        .collect();
    let own = pending().filter(|revision| {
        let mut changes = revision.changes.iter();
        changes.any(|change| namespaces.contains(change.key.namespace.as_str()))
    });
    let held = own.count();
    let free = (Unconfirmed::MAX_PENDING - RESERVED_REVISIONS).saturating_sub(pending().count());
    if fair::admits(held, free) || is_administrator(server, caller) {
        return Ok(());
    }
    Err(Status::forbidden(format!(
        "{held} changes in the namespaces of this one await confirmation, and the remaining capacity is reserved for other \
         namespaces and administrators; confirm some or roll them back"
    )))
}
