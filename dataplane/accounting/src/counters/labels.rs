//! The labels of per-session metrics. The node's recorder ends a series with the object that they name.

use std::net::SocketAddr;

use metrics::Label;

use crate::counters::Names;

pub(crate) fn listener_labels(names: &Names) -> Vec<Label> {
    let name = &*names.listener;
    vec![
        Label::new("namespace", name.namespace.clone()),
        Label::new("gateway", name.gateway.clone()),
        Label::new("listener", name.listener.clone()),
        Label::new("route", names.route.to_string()),
    ]
}

/// The labels `route` and `endpoint`. `route` is a `namespace/name`.
pub fn endpoint_labels(route: &str, endpoint: SocketAddr) -> Vec<Label> {
    vec![
        Label::new("route", route.to_owned()),
        Label::new("endpoint", endpoint.to_string()),
    ]
}
