//! Keeps a namespace from exhausting a limit that the state machine enforces for the whole cluster. Administrators are exempt.
//!
//! The checks see this node's state, so concurrent writes can exceed a share.

use std::collections::BTreeSet;
use std::time::Duration;

use guideway_plan::fair;
use guideway_resources::resource::Rebalance;
use guideway_resources::{Object, ObjectKey};
use guideway_state::command::Part;
use guideway_state::history::{History, Revision, Unconfirmed, is_recorded};
use guideway_state::{Command, State};

use crate::context::{Server, is_administrator};
use crate::http::clock::now;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;

/// Pending revisions that only administrators can use.
const RESERVED_REVISIONS: usize = 8;

/// How long a revision is safe from being displaced by a tenant.
const PROTECTED_SECONDS: u64 = 3600;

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

/// A tenant that has filled more than half of the history may not push another's recent revision out of it. The history has no gaps, so
/// it cannot drop the tenant's own instead.
pub(crate) fn check_history(server: &Server, state: &State, caller: &Caller, command: &Command) -> Result<(), Status> {
    if caller.tenant().is_none() || is_administrator(server, caller) {
        return Ok(());
    }
    let (history, keys) = (state.history(), recorded_keys(command));
    let stored = keys
        .iter()
        .filter_map(|key| state.get(key))
        .filter(|object| is_recorded(object));
    let added: usize = stored
        .map(|object| serde_json::to_vec(object).map_or(0, |json| json.len()))
        .sum();
    let namespaces: BTreeSet<&String> = keys.iter().map(|key| &key.namespace).collect();
    let is_own =
        |revision: &Revision| (revision.changes.iter()).all(|change| namespaces.contains(&change.key.namespace));
    let (mut count, mut bytes) = (history.revisions().count() + 1, history.bytes() + added);
    let dropped = history.revisions().take_while(|revision| {
        let is_dropped = count > History::REVISIONS_KEPT || bytes > History::BYTES_KEPT;
        (count, bytes) = (count - 1, bytes.saturating_sub(revision.bytes()));
        is_dropped
    });
    let newest = dropped.filter(|revision| !is_own(revision)).last();
    let now = u64::try_from(now().unix_seconds).unwrap_or_default();
    let wait = newest.map_or(0, |revision| {
        (revision.time.0 / 1000 + PROTECTED_SECONDS).saturating_sub(now)
    });
    if keys.is_empty() || wait == 0 {
        return Ok(());
    }
    let own = history.revisions().filter(|revision| is_own(revision));
    let (count, bytes) = own.fold((1, added), |(count, bytes), revision| {
        (count + 1, bytes + revision.bytes())
    });
    if count <= History::REVISIONS_KEPT / 2 && bytes <= History::BYTES_KEPT / 2 {
        return Ok(());
    }
    let status = Status::too_many_requests(format!(
        "the namespace's changes fill more than half of the configuration history, and this one would displace another's \
         revision of the last hour; try again in {wait} s, or ask an administrator to make it"
    ));
    Err(status.retry_after(Duration::from_secs(wait)))
}

/// The objects whose previous versions a command may add to the history.
fn recorded_keys(command: &Command) -> BTreeSet<ObjectKey> {
    match command {
        Command::Replace { part: Part::Status, .. } => BTreeSet::new(),
        Command::Create { object, .. } | Command::Replace { object, .. } => {
            is_recorded(object).then(|| object.key()).into_iter().collect()
        }
        Command::Delete { key, .. } => [key.clone()].into(),
        Command::Together(commands) => commands.iter().flat_map(recorded_keys).collect(),
        _ => BTreeSet::new(),
    }
}
