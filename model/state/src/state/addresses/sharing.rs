//! Lets a Gateway share an address with others that use different ports, and gives a restored Gateway its address back.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AddressUserKind, GatewayAddress, Listener};
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use crate::state::State;
use crate::state::batch::Batch;

/// What a listener takes of its address.
struct PortUse<'a> {
    is_udp: bool,
    ports: RangeInclusive<u16>,
    /// Set if it shares its port with listeners of other hostnames.
    hostname: Option<&'a str>,
}

impl PortUse<'_> {
    fn excludes(&self, other: &PortUse<'_>) -> bool {
        let overlaps = self.ports.start() <= other.ports.end() && other.ports.start() <= self.ports.end();
        let are_distinct = self.hostname.zip(other.hostname).is_some_and(|(one, other)| {
            // A wildcard would take clients from the other Gateway, or lose some to it.
            let covers = |one: &str, other: &str| one.strip_prefix('*').is_some_and(|suffix| other.ends_with(suffix));
            one != other && !covers(one, other) && !covers(other, one)
        });
        self.is_udp == other.is_udp && overlaps && !are_distinct
    }
}

/// The ports that a Gateway needs on an address.
pub(super) struct WantedPorts<'a> {
    state: &'a State,
    uses: Vec<PortUse<'a>>,
    is_site: bool,
    /// The namespaces and names of the Gateways that may use one of these ports. An address can have thousands of others.
    rivals: BTreeSet<(&'a str, &'a str)>,
}

impl WantedPorts<'_> {
    /// Whether they are free on an allocated address.
    pub(super) fn are_free_on(&self, address: IpAddr) -> bool {
        let state = self.state;
        let Some(floating) = state.floating_address(address) else {
            return false;
        };
        floating.status.users.iter().all(|user| {
            let taken = match user.kind {
                AddressUserKind::Gateway if !self.rivals.contains(&(&user.namespace, &user.name)) => return true,
                // Sites share their ports. If two cannot, the write is refused, which is better than another address.
                AddressUserKind::Gateway if self.is_site && state.is_site(&user.key()) => return true,
                AddressUserKind::Gateway => state.port_uses(&user.key()),
                AddressUserKind::Api => state.api_port_uses(),
                _ => return false,
            };
            !taken
                .iter()
                .any(|taken| self.uses.iter().any(|own| own.excludes(taken)))
        })
    }
}

impl State {
    /// Whether a Gateway's ports are free on an allocated address.
    pub(super) fn has_free_ports(&self, gateway: &ObjectKey, address: IpAddr) -> bool {
        self.wanted_ports(gateway)
            .is_some_and(|ports| ports.are_free_on(address))
    }

    /// `None` for a user that does not share by port. Services share only by their own key.
    pub(super) fn wanted_ports(&self, gateway: &ObjectKey) -> Option<WantedPorts<'_>> {
        if self.level < level::SHARED_ADDRESSES || gateway.kind != Kind::Gateway {
            return None;
        }
        let uses = self.port_uses(gateway);
        let on_same_ports = uses.iter().flat_map(|own| {
            let owners = self.index.owners_of_port.from(*own.ports.start());
            owners
                .take_while(|(port, _)| own.ports.contains(port))
                .map(|(_, owner)| owner)
        });
        let with_ranges = self.index.port_ranges.verdicts.keys().map(|point| &point.owner);
        let gateway_of = |owner: &'_ ObjectKey| match self.get(owner)? {
            Object::ListenerSet(set) => {
                let parent = &set.spec.parent_ref;
                Some((parent.namespace_or(&set.metadata.namespace), parent.name.as_str()))
            }
            gateway => Some((gateway.meta().namespace.as_str(), gateway.meta().name.as_str())),
        };
        Some(WantedPorts {
            state: self,
            is_site: self.is_site(gateway),
            rivals: on_same_ports.chain(with_ranges).filter_map(gateway_of).collect(),
            uses,
        })
    }

    /// The port uses of a Gateway and its ListenerSets. They come from the objects, because the index follows the allocation.
    fn port_uses(&self, gateway: &ObjectKey) -> Vec<PortUse<'_>> {
        let sets = self.index.sets_of_gateway.iter_of(&Name::of_key(gateway));
        let keys = sets.map(|set| set.key(Kind::ListenerSet)).chain([gateway.clone()]);
        let is_http = |listener: &Listener| listener.is_http() && self.level >= level::SHARED_SITES;
        let mut uses = Vec::new();
        for owner in keys.filter_map(|key| Owner::of(self, &key)) {
            uses.extend(owner.listeners.iter().map(|listener: &Listener| {
                let range = StateView::port_range(self, &owner.point(&listener.name));
                let last = range
                    .and_then(|range| range.as_ref().ok())
                    .map_or(listener.port, |range| range.end);
                PortUse {
                    is_udp: listener.protocol == "UDP" || listener.is_quic(),
                    ports: listener.port..=last,
                    hostname: (listener.hostname.as_deref())
                        .filter(|_| listener.protocol == "TLS" || listener.is_quic() || is_http(listener)),
                }
            }));
        }
        uses
    }

    fn api_port_uses(&self) -> Vec<PortUse<'_>> {
        let port = |url: &str| url.rsplit_once(':')?.1.trim_end_matches('/').parse().ok();
        let ports = self.nodes().filter_map(|(_, node)| port(&node.facts.api_url));
        Vec::from_iter(ports.map(|port| PortUse {
            is_udp: false,
            ports: port..=port,
            hostname: None,
        }))
    }

    /// The floating addresses that a Gateway had before it was deleted or its `spec.addresses` changed, for the history.
    pub(in crate::state) fn addresses_to_remember(
        &self,
        before: Option<&Object>,
        after: Option<&Object>,
    ) -> Vec<IpAddr> {
        match before {
            Some(Object::Gateway(gateway))
                if self.level >= level::SHARED_ADDRESSES && requested(before) != requested(after) =>
            {
                let addresses = gateway
                    .status
                    .addresses
                    .iter()
                    .filter_map(|address| address.value.parse().ok());
                addresses
                    .filter(|address| self.address_pool_of(*address).is_some())
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// The addresses that a Gateway of this name had when it last had the same `spec.addresses`.
    pub(super) fn remembered_addresses(&self, user: &ObjectKey) -> &[IpAddr] {
        if self.level < level::SHARED_ADDRESSES || user.kind != Kind::Gateway {
            return &[];
        }
        let revisions = self.history.revisions().rev();
        let mut changes = revisions.filter_map(|revision| revision.changes.get(revision.position_of(user)?));
        let now = requested(self.get(user));
        (changes.find(|change| !change.addresses.is_empty() && requested(change.before.as_ref()) == now))
            .map_or(&[], |change| &change.addresses)
    }

    /// The addresses to which a Gateway returns because a batch has undone an edit of its `spec.addresses`; none unless all are available.
    pub(super) fn restored_addresses(&self, batch: &Batch, user: &ObjectKey) -> Option<&[IpAddr]> {
        let before = batch.original(user)?;
        if requested(Some(before)) == requested(self.get(user)) {
            return None;
        }
        let is_available = |address: &IpAddr| {
            self.address_pool_of(*address).is_some()
                && (!self.index.allocations.all.contains(address) || self.has_free_ports(user, *address))
        };
        Some(self.remembered_addresses(user)).filter(|all| !all.is_empty() && all.iter().all(is_available))
    }
}

/// `spec.addresses` of a Gateway.
fn requested(object: Option<&Object>) -> Option<&[GatewayAddress]> {
    match object? {
        Object::Gateway(gateway) => Some(&gateway.spec.addresses),
        _ => None,
    }
}
