//! `spec.forwarding` and `spec.returnPaths` of a Pool.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::plan::{EndpointPhase, Entry, Pool};
use guideway_resources::resource::{ForwardingMode, PortRange};

use crate::resources::types::pool::{PoolForwarding, ReturnPath};

/// `None` for a proxied pool. An endpoint that is leaving may still have the settings of an older policy, and does not
/// count.
pub(super) fn of(pool: &Pool, addresses: &BTreeSet<IpAddr>, sources: &[IpAddr]) -> Option<PoolForwarding> {
    let mut modes = pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint {
            upstream,
            standing: state,
            ..
        } if *state != EndpointPhase::Leaving => Some(upstream.settings.forwarding),
        Entry::Endpoint { .. } | Entry::Reject { .. } => None,
    });
    let mode = modes.find(|mode| *mode != ForwardingMode::Proxy)?;
    // A listener's address is the source in a family without source addresses.
    let own = addresses
        .iter()
        .filter(|address| sources.iter().all(|source| source.is_ipv4() != address.is_ipv4()));
    Some(PoolForwarding {
        mode,
        source_addresses: match mode {
            ForwardingMode::DirectReturn => Vec::new(),
            _ => sources.iter().chain(own).copied().collect(),
        },
        addresses: addresses.iter().copied().collect(),
    })
}

/// `listeners` are preferred to `sources`, because their owner has the proxied connections.
pub(super) fn return_paths(
    pool: &Pool,
    range: Option<PortRange>,
    listeners: &BTreeSet<IpAddr>,
    sources: &[IpAddr],
) -> Vec<ReturnPath> {
    let entries = (0..).take(pool.entries.len());
    let endpoints = entries
        .filter(|entry| pool.preserves_client_address(*entry))
        .filter_map(|entry| pool.address(entry));
    let paths = endpoints.map(|endpoint| {
        let ports = range.map_or(endpoint.port()..=endpoint.port(), PortRange::ports);
        let gateways = listeners.iter().chain(sources).copied();
        ReturnPath {
            address: endpoint.ip(),
            port: *ports.start(),
            end_port: *ports.end(),
            gateways: gateways
                .filter(|gateway| gateway.is_ipv4() == endpoint.is_ipv4())
                .collect(),
        }
    });
    // No client reaches an endpoint of another address family than the listeners'.
    paths
        .filter(|path| {
            listeners
                .iter()
                .any(|listener| listener.is_ipv4() == path.address.is_ipv4())
        })
        .collect()
}
