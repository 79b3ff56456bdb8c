//! Keeps a new route or listener from inheriting the statistics of a deleted one with its name.

use std::collections::BTreeSet;

use guideway_dataplane::DataPlane;
use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::Key;
use guideway_resources::Kind;
use guideway_state::State;
use guideway_state::serving::{created_between, route_name};

/// Must run before the data plane gets the plan of `after`, so that no traffic of the new objects is lost.
pub(super) fn reset_created(data_plane: &DataPlane, before: &State, after: &State) {
    let (owners, routes): (Vec<_>, Vec<_>) = (created_between(before, after).into_iter())
        .partition(|key| matches!(key.kind, Kind::Gateway | Kind::ListenerSet));
    if owners.is_empty() && routes.is_empty() {
        return;
    }
    let routes = BTreeSet::from_iter(routes.iter().map(route_name));
    let owners = Vec::from_iter(owners.iter().map(|owner| ListenerName::of(owner, "")));
    let owners = BTreeSet::from_iter(owners.iter().map(|name| (&name.namespace, &name.gateway)));
    data_plane.accounting().reset_statistics(|key| match key {
        Key::Route(route) | Key::Endpoint(route, _) => routes.contains(route),
        Key::Listener(name) => owners.contains(&(&name.namespace, &name.gateway)),
        Key::Cluster | Key::Namespace(_) => false,
    });
}
