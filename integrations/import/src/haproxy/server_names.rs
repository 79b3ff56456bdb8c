//! HAProxy's server names belong to one backend, and Guideway's to a whole namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::is_server_name;

use crate::service::{Endpoint, Service};

/// Changes the names that stand for several machines, since one drain would take out all of them. They get the backend's name
/// as a prefix, and are dropped if that is not enough.
pub(super) fn make_unambiguous(services: &mut [Service]) {
    rename_ambiguous(services, |backend, server| {
        Some(format!("{backend}-{server}")).filter(|name| is_server_name(name))
    });
    rename_ambiguous(services, |_, _| None);
}

fn rename_ambiguous(services: &mut [Service], rename: impl Fn(&str, &str) -> Option<String>) {
    // One machine may have an IPv4 address, an IPv6 address and a hostname.
    let mut hosts: BTreeMap<(String, Option<bool>), BTreeSet<String>> = BTreeMap::new();
    for_each_named(services, |_, server, endpoint| {
        let family = endpoint.host.parse().ok().map(|address: IpAddr| address.is_ipv4());
        hosts.entry((server, family)).or_default().insert(endpoint.host.clone());
    });
    let several = hosts.into_iter().filter(|(_, hosts)| hosts.len() > 1);
    let ambiguous: BTreeSet<String> = several.map(|((server, _), _)| server).collect();
    for_each_named(services, |backend, server, endpoint| {
        if ambiguous.contains(&server) {
            endpoint.server = rename(backend, &server);
        }
    });
}

/// Visits each endpoint that has a server name, with the names of its backend and its server.
fn for_each_named(services: &mut [Service], mut visit: impl FnMut(&str, String, &mut Endpoint)) {
    let mut pending = Vec::from_iter(services.iter_mut().flat_map(|service| service.backends.values_mut()));
    while let Some(backend) = pending.pop() {
        for endpoint in &mut backend.endpoints {
            if let Some(server) = endpoint.server.clone() {
                visit(&backend.name, server, endpoint);
            }
        }
        pending.extend(&mut backend.voters);
    }
}
