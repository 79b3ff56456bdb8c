//! Protects this controller's entries from writes to the status subresource.

use std::sync::Arc;

use guideway_resources::object::Object;
use guideway_resources::resource::{ListenerStatus, PolicyStatus, RouteStatus};

use crate::condition::keep_owned_conditions;
use crate::view::StateView;
use crate::{backend, class, drain, gateway, listener_set, listener_view, policy, route, service};

/// Restores this controller's part of the status from `stored`, which preserves the transition times for the next
/// derivation.
pub fn keep_owned_status(state: &dyn StateView, stored: &Object, mut written: Object) -> Object {
    let ours = state.index().ours.contains(&stored.key());
    if let (Some(stored), Some(written)) = (stored.as_route(), written.route_status_mut()) {
        keep_parents(stored.status, written);
    }
    if let (Some(stored), Some(written)) = (stored.as_policy(), written.policy_status_mut()) {
        keep_ancestors(stored.status, written);
    }
    match (stored, &mut written) {
        (Object::GatewayClass(stored), Object::GatewayClass(written)) if class::is_ours(stored) => {
            let written = Arc::make_mut(written);
            keep_owned_conditions(
                &stored.status.conditions,
                &class::OWNED_TYPES,
                &mut written.status.conditions,
            );
        }
        (Object::Gateway(stored), Object::Gateway(written)) if ours => {
            let written = &mut Arc::make_mut(written).status;
            keep_owned_conditions(&stored.status.conditions, gateway::own(state), &mut written.conditions);
            keep_listeners(state, &stored.status.listeners, &mut written.listeners);
        }
        (Object::ListenerSet(stored), Object::ListenerSet(written)) if ours => {
            let written = &mut Arc::make_mut(written).status;
            keep_owned_conditions(
                &stored.status.conditions,
                &listener_set::OWNED_TYPES,
                &mut written.conditions,
            );
            keep_listeners(state, &stored.status.listeners, &mut written.listeners);
        }
        (Object::Service(stored), Object::Service(written)) => {
            let written = Arc::make_mut(written);
            keep_owned_conditions(
                &stored.status.conditions,
                service::own(state),
                &mut written.status.conditions,
            );
        }
        (Object::Backend(stored), Object::Backend(written)) => {
            let written = Arc::make_mut(written);
            keep_owned_conditions(
                &stored.status.conditions,
                &backend::OWNED_TYPES,
                &mut written.status.conditions,
            );
            written.status.writer.clone_from(&stored.status.writer);
        }
        (Object::Drain(stored), Object::Drain(written)) => {
            let written = Arc::make_mut(written);
            let mut conditions = std::mem::take(&mut written.status.conditions);
            keep_owned_conditions(&stored.status.conditions, &drain::OWNED_TYPES, &mut conditions);
            // The controller owns all other fields, and reported progress cannot be derived again.
            written.status = stored.status.clone();
            written.status.conditions = conditions;
        }
        _ => {}
    }
    written
}

fn keep_parents(stored: &RouteStatus, written: &mut RouteStatus) {
    written.parents.retain(|entry| !route::is_ours(entry));
    let ours = stored.parents.iter().filter(|entry| route::is_ours(entry));
    written.parents.extend(ours.cloned());
}

fn keep_ancestors(stored: &PolicyStatus, written: &mut PolicyStatus) {
    written.ancestors.retain(|entry| !policy::is_ours(entry));
    let ours = stored.ancestors.iter().filter(|entry| policy::is_ours(entry));
    written.ancestors.extend(ours.cloned());
}

fn keep_listeners(state: &dyn StateView, stored: &[ListenerStatus], written: &mut Vec<ListenerStatus>) {
    for listener in written.iter_mut() {
        let before = stored.iter().find(|before| before.name == listener.name);
        let own = before.map_or(&[][..], |before| before.conditions.as_slice());
        keep_owned_conditions(own, listener_view::own(state), &mut listener.conditions);
    }
    for before in stored {
        if !written.iter().any(|listener| listener.name == before.name) {
            let mut kept = ListenerStatus {
                conditions: Vec::new(),
                ..before.clone()
            };
            keep_owned_conditions(&before.conditions, listener_view::own(state), &mut kept.conditions);
            written.push(kept);
        }
    }
}
