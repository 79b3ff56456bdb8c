//! A Gateway's requested and reachable addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindResult, SocketKey};
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::{Gateway, GatewayAddress, GatewayStatusAddress};
use guideway_resources::{generated, level};

use crate::condition::enumerate;
use crate::view::StateView;
use crate::wording;

/// Maximum addresses in a status.
const ADDRESSES: usize = 16;

/// Describes the entries of `spec.addresses` with an unsupported type.
pub(crate) fn unsupported(state: &dyn StateView, gateway: &Gateway) -> Option<String> {
    let has_pools = state.level() >= level::FLOATING_ADDRESSES;
    let names_pool = |address: &GatewayAddress| {
        has_pools && address.address_type == GatewayAddress::NAMED_ADDRESS && address.value.is_some()
    };
    let unsupported = named(gateway, |address| !is_supported(address) && !names_pool(address));
    let pools = if has_pools {
        ", or NamedAddress with the name of an IPAddressPool,"
    } else {
        ""
    };
    (!unsupported.is_empty()).then(|| {
        format!(
            "only addresses of type IPAddress{pools} can be bound, not {}",
            enumerate(&unsupported, ", ")
        )
    })
}

/// Describes the entries of `spec.addresses` on which no host could listen.
pub(crate) fn unusable(state: &dyn StateView, gateway: &Gateway) -> Option<String> {
    let unusable = named(gateway, |address| value(address).is_some_and(|ip| !is_usable(ip)));
    (!unusable.is_empty()).then(|| format!("{} {}", wording::NOT_UNICAST.at(state), enumerate(&unusable, ", ")))
}

/// Where the listeners bind. Without addresses, and for an address without a value, that is the nodes' data address, unless the
/// Gateway takes from a pool. An address of a pool is bound only while it is allocated to the Gateway or to its Service.
pub(crate) fn bind_addresses(state: &dyn StateView, gateway: &Gateway) -> BTreeSet<BindAddress> {
    let key = gateway_key(gateway);
    let entries = &gateway.spec.addresses;
    let is_generated = generated::generator(&gateway.metadata).is_some();
    let named = entries
        .iter()
        .filter(|entry| entry.address_type == GatewayAddress::IP_ADDRESS);
    let named = named.filter_map(usable_value);
    let unmanaged = named.filter(|address| is_generated || state.address_pool_of(*address).is_none());
    let exact = unmanaged.chain(state.addresses_of_user(&key));
    let is_open = entries.is_empty() || entries.iter().any(|entry| entry.value.is_none());
    let default = (is_open && !state.is_auto_assigned(&key)).then_some(BindAddress::NodeDefault);
    exact.map(BindAddress::Exactly).chain(default).collect()
}

/// The addresses that clients should connect to: the Gateway's floating addresses, and any other that a live node has
/// and on which some socket in `held` is bound.
pub(crate) fn reachable_addresses(
    state: &dyn StateView,
    gateway: &Gateway,
    held: &BTreeSet<SocketKey>,
) -> Vec<GatewayStatusAddress> {
    let mut addresses = BTreeSet::new();
    for (_, node) in state.serving_nodes().filter(|(_, node)| node.live) {
        for socket in held {
            if node.binds.get(socket) == Some(&BindResult::Bound) {
                addresses.extend(reached_at(socket.address, node));
            }
        }
    }
    addresses.retain(|address| !state.is_on_no_node(*address));
    let user = generated::generator(&gateway.metadata).unwrap_or_else(|| gateway_key(gateway));
    addresses.extend(state.addresses_of_user(&user));
    addresses
        .into_iter()
        .take(ADDRESSES)
        .map(|address| GatewayStatusAddress {
            address_type: GatewayAddress::IP_ADDRESS.to_owned(),
            value: address.to_string(),
        })
        .collect()
}

/// An entry's value, if it is a usable listen address.
pub fn usable_value(address: &GatewayAddress) -> Option<IpAddr> {
    value(address).filter(|ip| is_usable(*ip))
}

fn named(gateway: &Gateway, wanted: impl Fn(&GatewayAddress) -> bool) -> Vec<String> {
    let addresses = gateway.spec.addresses.iter().enumerate();
    addresses
        .filter(|(_, address)| wanted(address))
        .map(|(position, address)| {
            let value = address.value.as_deref().unwrap_or_default();
            format!("spec.addresses[{position}] {} {value:?}", address.address_type)
        })
        .collect()
}

fn is_supported(address: &GatewayAddress) -> bool {
    address.address_type == GatewayAddress::IP_ADDRESS && (address.value.is_none() || value(address).is_some())
}

fn value(address: &GatewayAddress) -> Option<IpAddr> {
    let ip: IpAddr = address.value.as_deref()?.parse().ok()?;
    Some(ip.to_canonical())
}

pub(crate) fn is_usable(ip: IpAddr) -> bool {
    let broadcast = match ip {
        IpAddr::V4(v4) => v4.is_broadcast(),
        IpAddr::V6(_) => false,
    };
    !ip.is_unspecified() && !ip.is_multicast() && !broadcast
}

/// The address at which clients reach a node's socket. For a wildcard bind it is the node's peer address, if that is an
/// IP address.
fn reached_at(address: BindAddress, node: &NodeRecord) -> Option<IpAddr> {
    address.resolve(node.facts.data_address).or_else(|| {
        let peer: std::net::SocketAddr = node.facts.peer_address.parse().ok()?;
        Some(peer.ip())
    })
}

/// The key of a Gateway.
pub(crate) fn gateway_key(gateway: &Gateway) -> ObjectKey {
    Name::of(&gateway.metadata).key(Kind::Gateway)
}
