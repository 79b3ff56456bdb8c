//! Port ranges in the data plane: each port has its own socket group, so a range grows and shrinks without closing the
//! other ports. Outside the data plane a range is one listener with one bind result.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_plan::Plan;
use guideway_plan::node::{BindResult, SocketKey};
use guideway_plan::plan::Listener;

use crate::listener::service::opaque_listener;

/// Whether some listener has a range.
pub(super) fn are_in(plan: &Plan) -> bool {
    plan.listeners.iter().any(|listener| listener.port_range().is_some())
}

/// The plan with a listener for each port of each range. It stays ordered, because no other listener is inside a range.
pub(super) fn expand(mut plan: Arc<Plan>) -> Arc<Plan> {
    let listeners = &mut Arc::make_mut(&mut plan).listeners;
    for first in std::mem::take(listeners) {
        listeners.push(Arc::clone(&first));
        for port in first.ports().skip(1) {
            let mut next = Listener::clone(&first);
            next.socket.port = port;
            listeners.push(Arc::new(next));
        }
    }
    plan
}

/// One result per listener, from one per socket group of the expanded `plan`. A range has its first failure, if any.
pub(super) fn fold(plan: Option<&Plan>, results: &BTreeMap<SocketKey, BindResult>) -> BTreeMap<SocketKey, BindResult> {
    let mut folded = BTreeMap::new();
    for (key, result) in results {
        let range = plan.and_then(|plan| opaque_listener(plan, *key)?.settings.port_range);
        let port = range.map_or(key.port, |range| range.start);
        let known = folded.entry(SocketKey { port, ..*key }).or_insert(BindResult::Bound);
        if *known == BindResult::Bound {
            known.clone_from(result);
        }
    }
    folded
}
