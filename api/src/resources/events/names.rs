//! Events about changes in DNS resolution.

use std::net::IpAddr;

use guideway_resources::meta::UnixMillis;
use guideway_state::State;
use guideway_state::state::Renaming;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

/// Maximum addresses listed in an Event. The rest are counted.
const MAX_LISTED: usize = 8;

/// One Event per Backend that uses the name, because a user may not be allowed to see the other Backends.
pub(super) fn changed(state: &State, time: UnixMillis, renaming: &Renaming) -> Vec<Value> {
    let name = &renaming.name;
    let joined = match renaming.joined.as_slice() {
        [] => None,
        joined => Some(format!("{name} now resolves to {}", list(joined))),
    };
    let left = match renaming.left.as_slice() {
        [] => None,
        left => Some(format!(
            "{name} no longer resolves to {}: new sessions use other endpoints, and existing sessions stay open",
            list(left)
        )),
    };
    let message: Vec<String> = joined.into_iter().chain(left).collect();
    let message = message.join("; ");
    let backends = renaming.backends.iter().filter_map(|backend| state.get(backend));
    let events = backends.map(|backend| {
        let about = about(backend);
        let id = format!("addresses-{name}-{}", time.0);
        let uid = format!("event-{}-{id}", about.uid.0);
        encode(
            (&id, &uid),
            &about,
            (EventType::Normal, "AddressesChanged", &message),
            (1, [time; 2]),
        )
    });
    events.collect()
}

fn list(addresses: &[IpAddr]) -> String {
    let named: Vec<String> = addresses.iter().take(MAX_LISTED).map(IpAddr::to_string).collect();
    let more = match addresses.len().saturating_sub(MAX_LISTED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{}{more}", named.join(", "))
}
