//! The commands that bring an old cluster to [`level::PREVIOUS`]. Besides finalizing, they store the ExposedServices, of which the
//! earlier levels have only the parts.
//!
//! These are collapsed here, and not in `State::apply`, so that replaying the log does not depend on how a later release does that.

use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, ObjectKey, level};
use guideway_state::command::CollapsedService;
use guideway_state::serving::{self, TakenName};
use guideway_state::{Command, Proposal, State};

use crate::store::record::BODY_LIMIT;

/// The migration of one state. It is empty if the state's level is served.
#[derive(Default)]
pub(in crate::backup) struct Migration {
    /// In their order. There are several only if one would be too large.
    pub(in crate::backup) commands: Vec<Command>,
    /// A warning for each service whose parts stay plain objects.
    pub(in crate::backup) plain_services: Vec<String>,
}

impl Migration {
    pub(in crate::backup) fn of(state: &State) -> Migration {
        let mut migration = Migration::default();
        if state.level() >= level::PREVIOUS {
            return migration;
        }
        let finalize = Command::Finalize { level: level::PREVIOUS };
        let mut finalized = state.clone();
        finalized.apply(Proposal {
            time: state.time(),
            command: finalize.clone(),
        });
        let mut services = Vec::new();
        for key in finalized.unstored_services() {
            match collapse(&finalized, &key) {
                Ok(service) => services.push(service),
                Err(reason) => migration.plain_services.push(format!(
                    "{key} keeps serving as plain objects: {reason}. To store it, write it as an ExposedService and apply that"
                )),
            }
        }
        let mut stores = in_batches(services).into_iter().map(Command::StoreServices);
        // The services come with the level, so that no reader finds them missing.
        migration.commands.push(match stores.next() {
            Some(store) => Command::Together(vec![finalize, store]),
            None => finalize,
        });
        migration.commands.extend(stores);
        migration
    }
}

/// The service that has the parts with its label, or the reason why they stay plain objects.
fn collapse(state: &State, key: &ObjectKey) -> Result<CollapsedService, String> {
    let parts = state.parts_of(key);
    // The rollback at the deadline would restore the parts, and not the service.
    let mut pending = state.history().unconfirmed().pending().map(|pending| &pending.revision);
    let awaited = pending.find(|revision| parts.iter().any(|part| revision.position_of(&part.key()).is_some()));
    if let Some(revision) = awaited {
        return Err(format!(
            "its change in revision {} awaits confirmation",
            revision.number
        ));
    }
    // A stored service is trusted to have had the permission for its names.
    let gateway = Name::of_key(key).key(Kind::Gateway);
    if let Some(TakenName { name, from }) = serving::taken_names(state, state, &gateway).first() {
        return Err(format!("{name} is under a wildcard of {from}"));
    }
    let service = guideway_expose::collapse_unstored(key, &parts).map_err(|mismatch| mismatch.to_string())?;
    Ok(CollapsedService {
        service: Object::from(Arc::new(service)),
        parts: CollapsedService::versions(&parts),
    })
}

/// Divides the services into lists that each fit into a log entry.
fn in_batches(services: Vec<CollapsedService>) -> Vec<Vec<CollapsedService>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for service in services {
        bytes += serde_json::to_vec(&service).map_or(0, |json| json.len());
        batch.push(service);
        if bytes > BODY_LIMIT / 2 {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}
