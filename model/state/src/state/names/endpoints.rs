//! Expands the entries of a Backend's `spec.endpoints` into addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_resources::resource::{Backend, BackendEndpoint, PreferredFamily, SrvPriority};
use guideway_resources::srv::{self, SrvGroup};

use super::Names;

/// One address of an entry.
pub(in crate::state) struct Expanded {
    pub(in crate::state) address: SocketAddr,
    pub(in crate::state) weight: u32,
    is_standby: bool,
}

impl Names {
    /// The current addresses of an entry. Those of SRV records are in order of priority.
    pub(in crate::state) fn expand(&self, endpoint: &BackendEndpoint) -> Vec<Expanded> {
        let key = endpoint.lookup_key();
        if let Some((srv, key)) = endpoint.srv.as_ref().zip(key.as_deref()) {
            return self.expand_srv(endpoint, key, srv.priority);
        }
        let resolved = key.and_then(|name| self.resolved.get(&name));
        let resolved = resolved.into_iter().flat_map(|addresses| addresses.iter().copied());
        let is_preferred = |ip: &IpAddr| {
            (endpoint.preferred_family)
                .is_none_or(|family| (family == PreferredFamily::IPv4) == ip.to_canonical().is_ipv4())
        };
        let has_preferred = resolved.clone().any(|ip| is_preferred(&ip));
        let addresses = (endpoint.ip.into_iter()).chain(resolved.filter(|ip| !has_preferred || is_preferred(ip)));
        let expanded = addresses.map(|ip| Expanded {
            address: SocketAddr::new(ip.to_canonical(), endpoint.port),
            weight: endpoint.weight,
            is_standby: endpoint.backup,
        });
        expanded.collect()
    }

    fn expand_srv(&self, endpoint: &BackendEndpoint, key: &str, priority: SrvPriority) -> Vec<Expanded> {
        let groups = self.resolved.range(srv::groups_of(key));
        let groups = groups.filter_map(|(key, addresses)| Some((SrvGroup::of(key)?, addresses)));
        let records = groups.flat_map(|(group, addresses)| addresses.iter().map(move |ip| (group, *ip)));
        let mut records: Vec<(SrvGroup, IpAddr)> = records.collect();
        records.sort_unstable();
        // While the nodes learn of a new weight or priority, an endpoint is in two groups.
        let mut seen = BTreeSet::new();
        records.retain(|(group, ip)| seen.insert((*ip, group.port)));
        let lowest = records.first().map(|(group, _)| group.priority);
        let expanded = records.into_iter().map(|(group, ip)| Expanded {
            address: SocketAddr::new(ip, group.port),
            // A weight of 0 means a very small share, not none (RFC 2782).
            weight: endpoint.weight.saturating_mul(u32::from(group.weight.max(1))),
            is_standby: endpoint.backup || (priority == SrvPriority::Standby && Some(group.priority) != lowest),
        });
        expanded.collect()
    }

    pub(in crate::state) fn standby_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr> {
        let endpoints = backend.spec.endpoints.iter();
        let candidates = endpoints.filter(|endpoint| endpoint.backup || endpoint.srv.is_some());
        let expanded = candidates.flat_map(|endpoint| self.expand(endpoint));
        expanded
            .filter(|found| found.is_standby)
            .map(|found| found.address)
            .collect()
    }

    pub(in crate::state) fn departed_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr> {
        let endpoints = backend.spec.endpoints.iter();
        endpoints.flat_map(|endpoint| self.departed_of(endpoint)).collect()
    }

    /// The addresses that recently left an entry.
    pub(in crate::state) fn departed_of(&self, endpoint: &BackendEndpoint) -> Vec<SocketAddr> {
        let Some(key) = endpoint.lookup_key() else {
            return Vec::new();
        };
        let groups = self.records.range(srv::groups_of(&key));
        let groups = groups.filter_map(|(key, _)| Some((key, SrvGroup::of(key)?.port)));
        let mut departed = Vec::new();
        for (key, port) in groups.chain([(&key, endpoint.port)]) {
            departed.extend(self.departed_addresses(key).map(|ip| SocketAddr::new(ip, port)));
        }
        departed
    }

    /// The addresses that recently left a hostname or an SRV group.
    pub(in crate::state) fn departed_addresses(&self, key: &str) -> impl Iterator<Item = IpAddr> + use<'_> {
        let departed = self.records.get(key).into_iter().flat_map(|record| &record.departed);
        departed.map(|departed| departed.address)
    }
}
