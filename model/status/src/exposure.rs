//! The parts of a namespace's ExposurePolicies that apply continuously, and not only to writes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::node::NodeInfo;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::Object;
use guideway_resources::resource::{AddressRange, ExposurePolicy};

use crate::view::StateView;

/// The ExposurePolicies of one namespace, or of all.
pub fn policies<'a>(state: &'a dyn StateView, namespace: Option<&'a str>) -> impl Iterator<Item = &'a ExposurePolicy> {
    let objects = state.list(Kind::ExposurePolicy, namespace, None);
    objects.filter_map(|object| match object {
        Object::ExposurePolicy(policy) => Some(&**policy),
        _ => None,
    })
}

/// The addresses of a node's peer port, API and listeners, where they are configured as IP addresses.
pub fn own_addresses(facts: &NodeInfo) -> impl Iterator<Item = IpAddr> {
    let sockets = [
        facts.peer_address.as_str(),
        facts.api_url.trim_start_matches("https://"),
    ];
    let sockets = sockets.into_iter().filter_map(|text| text.parse::<SocketAddr>().ok());
    sockets.map(|socket| socket.ip()).chain(facts.data_address)
}

/// The own addresses of all members, in canonical form.
pub fn node_addresses(state: &dyn StateView) -> BTreeSet<IpAddr> {
    let addresses = state.nodes().flat_map(|(_, node)| own_addresses(&node.facts));
    addresses.map(|address| address.to_canonical()).collect()
}

/// The parts of a pool's range that a namespace may be allocated, ascending by first address.
pub fn allocatable(state: &dyn StateView, namespace: &str, range: &AddressRange) -> Vec<AddressRange> {
    let mut parts = vec![range.clone()];
    for allowed in policies(state, Some(namespace)).filter_map(|policy| policy.spec.addresses.as_ref()) {
        let pairs = parts
            .iter()
            .flat_map(|part| allowed.iter().map(move |other| (part, other)));
        parts = pairs.filter_map(|(part, other)| part.intersection(other)).collect();
        // Overlapping entries would otherwise multiply with each policy.
        parts.sort_by_key(|part| (part.first(), part.last()));
        parts.dedup();
    }
    parts
}

/// Decides which endpoint addresses the objects of one namespace may have.
pub struct EndpointFilter<'a> {
    state: &'a dyn StateView,
    /// The policies that have `endpointAddresses`, each with that list.
    policies: Vec<(&'a ExposurePolicy, &'a [AddressRange])>,
    nodes: BTreeSet<IpAddr>,
}

impl<'a> EndpointFilter<'a> {
    /// `None` if the namespace may have any endpoint.
    pub fn of(state: &'a dyn StateView, namespace: &'a str) -> Option<EndpointFilter<'a>> {
        let all = policies(state, Some(namespace));
        let restricting = all.filter_map(|policy| Some((policy, policy.spec.endpoint_addresses.as_deref()?)));
        let policies: Vec<_> = restricting.collect();
        (!policies.is_empty()).then(|| EndpointFilter {
            state,
            policies,
            nodes: node_addresses(state),
        })
    }

    /// The same for the addresses to which the namespace's health checks send their probes.
    pub fn of_probes(state: &'a dyn StateView, namespace: &'a str) -> Option<EndpointFilter<'a>> {
        EndpointFilter::of(state, namespace).filter(|_| state.level() >= level::FILTERED_PROBES)
    }

    /// The policy that forbids an address, the rule and the remedy; `None` if all allow it.
    pub fn violation(&self, address: IpAddr) -> Option<String> {
        let address = address.to_canonical();
        let leads_to_node = || self.nodes.contains(&address) || self.state.address_pool_of(address).is_some();
        self.policies.iter().find_map(|(policy, allowed)| {
            let rule = if !allowed.iter().any(|range| range.contains(address)) {
                let allowed: Vec<String> = allowed.iter().map(AddressRange::to_string).collect();
                format!("only [{}]; use one of those, or ask an administrator", allowed.join(", "))
            } else if !policy.spec.allow_node_endpoints && leads_to_node() {
                "because it belongs to a node or an IPAddressPool; use another, or ask an administrator for allowNodeEndpoints"
                    .to_owned()
            } else {
                return None;
            };
            Some(format!(
                "ExposurePolicy {:?} does not allow endpoint address {address} in namespace {:?}, {rule}",
                policy.metadata.name, policy.metadata.namespace
            ))
        })
    }
}
