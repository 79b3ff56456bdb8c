//! The findings for listeners whose clients this node's firewall drops. Its peers do not probe forwarded listeners, and miss
//! a firewall that admits the nodes.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::Plan;
use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::node::Protocol;

use super::finding;
use crate::controllers::port_probes::firewall_rule;

/// `blocked` has a dropped client for each listener.
pub(super) fn findings(plan: &Plan, blocked: &BTreeMap<(SocketAddr, Protocol), IpAddr>) -> Vec<(Subject, Finding)> {
    let mut found = Vec::new();
    for ((address, protocol), client) in blocked {
        let listeners = plan.listeners.iter().filter(|listener| {
            listener.socket.protocol == *protocol
                && listener
                    .socket
                    .address
                    .resolve(None)
                    .is_none_or(|bound| bound == address.ip())
                && listener.ports().contains(&address.port())
        });
        let rule = firewall_rule(*protocol, address.port());
        // The count of 2 selects other words than those of a peer's probe.
        let finding = Finding {
            seen: 2,
            of: 2,
            ..finding(
                Cause::PortBlocked,
                format!("{address} does not answer the client {client}; {rule}"),
            )
        };
        found.extend(listeners.flat_map(|listener| listener.service.names()).map(|name| {
            let (listener, route) = (name.clone(), String::new());
            (Subject { listener, route }, finding.clone())
        }));
    }
    found
}
