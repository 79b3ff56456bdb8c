//! The ExposedServices that finalizing stores. An earlier level has only their parts.
//!
//! They are collapsed here, and not in `State::apply`, so that replaying the log does not depend on how a later release does that.

use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, level};
use guideway_state::command::CollapsedService;
use guideway_state::serving::{self, TakenName};
use guideway_state::{Command, State};

use crate::store::record::BODY_LIMIT;

/// The services that finalizing stores, and those that stay plain objects.
#[derive(Default)]
pub(super) struct Services {
    /// The commands that store them. There are several only if one would be too large.
    pub(super) commands: Vec<Command>,
    /// Each service whose parts stay plain objects, with the reason.
    pub(super) plain: Vec<String>,
}

/// The services that raising the cluster to `level` stores.
pub(super) fn collapse(state: &State, level: u32) -> Services {
    let mut services = Services::default();
    if !(state.level() + 1..=level).contains(&level::STORED_SERVICES) {
        return services;
    }
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for key in state.unstored_services(None) {
        let parts = state.parts_of(&key);
        // The rollback at the deadline would restore the parts, and not the service.
        let mut pending = state.history().unconfirmed().pending().map(|pending| &pending.revision);
        let awaited = pending.find(|revision| parts.iter().any(|part| revision.position_of(&part.key()).is_some()));
        if let Some(number) = awaited.map(|revision| revision.number) {
            services
                .plain
                .push(format!("{key}: its change in revision {number} awaits confirmation"));
            continue;
        }
        // A stored service is trusted to have had the permission for its names.
        let gateway = Name::of_key(&key).key(Kind::Gateway);
        let taken = serving::taken_names(state, state, &gateway);
        if let Some(TakenName { name, from }) = taken.first() {
            services
                .plain
                .push(format!("{key}: {name} is under a wildcard of {from}"));
            continue;
        }
        let service = match guideway_expose::collapse_unstored(&key, &parts) {
            Ok(service) => Object::from(Arc::new(service)),
            Err(mismatch) => {
                services.plain.push(format!("{key}: {mismatch}"));
                continue;
            }
        };
        let collapsed = CollapsedService {
            service,
            parts: CollapsedService::versions(&parts),
        };
        bytes += serde_json::to_vec(&collapsed).map_or(0, |json| json.len());
        batch.push(collapsed);
        if bytes > BODY_LIMIT / 2 {
            services
                .commands
                .push(Command::StoreServices(std::mem::take(&mut batch)));
            bytes = 0;
        }
    }
    if !batch.is_empty() {
        services.commands.push(Command::StoreServices(batch));
    }
    services
}
