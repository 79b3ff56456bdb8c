//! The ports, addresses, hostnames and forwarding modes that all ExposurePolicies of a namespace allow together.

use std::ops::RangeInclusive;

use guideway_resources::resource::{AddressRange, port_range};
use guideway_resources::settings::ForwardingMode;
use guideway_status::exposure::policies;
use guideway_status::host::HostKey;

use crate::state::State;

/// A list that is `None` allows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed {
    /// The ports of listeners.
    pub ports: Option<Vec<RangeInclusive<u16>>>,
    /// The addresses of listeners.
    pub addresses: Option<Vec<AddressRange>>,
    /// The IPAddressPools that have one of these addresses for the namespace.
    pub address_pools: Vec<String>,
    /// Whether a Gateway must name an address or a pool.
    pub needs_address: bool,
    /// Hostnames and wildcards.
    pub hostnames: Option<Vec<String>>,
    /// The addresses of endpoints.
    pub endpoint_addresses: Option<Vec<AddressRange>>,
    /// The values of `forwarding.mode`.
    pub forwarding_modes: Option<Vec<ForwardingMode>>,
}

impl State {
    /// `None` if the namespace has no ExposurePolicy.
    pub fn allowed_in(&self, namespace: &str) -> Option<Allowed> {
        let specs = Vec::from_iter(policies(self, Some(namespace)).map(|policy| &policy.spec));
        if specs.is_empty() {
            return None;
        }
        let specs = || specs.iter();
        let ports = specs().filter_map(|spec| Some(spec.ports.as_ref()?.iter().filter_map(port_range).collect()));
        let modes = specs().filter_map(|spec| spec.forwarding_modes.clone());
        let mut forwarding_modes = common(modes, |one, other| (one == other).then_some(*one));
        if let Some(modes) = forwarding_modes
            .as_mut()
            .filter(|modes| modes.contains(&ForwardingMode::Nat))
        {
            modes.push(ForwardingMode::Auto);
        }
        Some(Allowed {
            ports: common(ports, common_ports),
            addresses: common(
                specs().filter_map(|spec| spec.addresses.clone()),
                AddressRange::intersection,
            ),
            address_pools: self.assignable_pools(namespace),
            needs_address: specs().any(|spec| spec.addresses.is_some() && !spec.allow_node_addresses),
            hostnames: common(specs().filter_map(|spec| spec.hostnames.clone()), |one, other| {
                narrower_name(one, other)
            }),
            endpoint_addresses: common(
                specs().filter_map(|spec| spec.endpoint_addresses.clone()),
                AddressRange::intersection,
            ),
            forwarding_modes,
        })
    }
}

/// The intersection of lists, given that of two entries; `None` without a list.
fn common<T: PartialEq>(
    lists: impl Iterator<Item = Vec<T>>,
    intersect: impl Fn(&T, &T) -> Option<T>,
) -> Option<Vec<T>> {
    lists.reduce(|ones, others| {
        let mut both = Vec::new();
        for one in &ones {
            for entry in others.iter().filter_map(|other| intersect(one, other)) {
                if !both.contains(&entry) {
                    both.push(entry);
                }
            }
        }
        both
    })
}

fn common_ports(one: &RangeInclusive<u16>, other: &RangeInclusive<u16>) -> Option<RangeInclusive<u16>> {
    let ports = *one.start().max(other.start())..=*one.end().min(other.end());
    (!ports.is_empty()).then_some(ports)
}

fn narrower_name(one: &str, other: &str) -> Option<String> {
    let covers = |wider, name| HostKey::of(Some(wider)).covers(&HostKey::of(Some(name)));
    let narrower = [(one, other), (other, one)]
        .into_iter()
        .find(|(wider, name)| covers(wider, name));
    narrower.map(|(_, name)| name.to_owned())
}
