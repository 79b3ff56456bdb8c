//! The route toward the source of the firewall probes: `to SOURCE lookup TABLE`, a host route in that table, and a neighbour entry.
//!
//! With it, reverse path filters accept a probe on the interface toward the clients, whatever the default route is. Every answer takes
//! that interface too, without ARP or NDP, and the egress program drops it there (`bpf/firewall.h`).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use guideway_netlink::{Netlink, family, host_prefix};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::delivery::{delete, restore_rule};

pub(super) const TABLE: u32 = 26_489;

/// Addresses that are neither private nor any client's: of the deprecated 6to4 relays (RFC 7526), and for benchmarks (RFC 5180).
const SOURCES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 88, 99, 119)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, 0x6777)),
];

/// A locally administered MAC address that no host has.
const NOBODY: [u8; 6] = [2, 0, 0, 0, 0x67, 0x77];

/// The source of the probes of an address.
pub(crate) fn source_for(address: IpAddr) -> IpAddr {
    SOURCES[usize::from(address.is_ipv6())]
}

/// Routes a source through an interface, unless it is already.
pub(crate) fn install(netlink: &Netlink, source: IpAddr, interface: u32) -> io::Result<()> {
    let replace = |request| netlink.request(request, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, drop);
    let is_routed =
        || (netlink.route(source)).is_some_and(|route| route.interface == interface && route.gateway.is_none());
    replace(RouteNetlinkMessage::NewNeighbour(neighbour(source, interface)))?;
    if !is_routed() {
        let mut route = route(source);
        route.attributes.push(RouteAttribute::Oif(interface));
        replace(RouteNetlinkMessage::NewRoute(route))?;
        restore_rule(netlink, family(source), is_own, |priority| rule(source, priority))?;
    }
    match is_routed() {
        true => Ok(()),
        false => Err(io::Error::other(format!("another routing rule captures {source}"))),
    }
}

pub(crate) fn remove_neighbours(netlink: &Netlink, interfaces: &[u32]) {
    for source in SOURCES {
        for interface in interfaces {
            delete(
                netlink,
                RouteNetlinkMessage::DelNeighbour(neighbour(source, *interface)),
            );
        }
    }
}

pub(super) fn is_own(rule: &RuleMessage) -> bool {
    rule.attributes.contains(&RuleAttribute::Table(TABLE))
}

fn rule(source: IpAddr, priority: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (family(source), RuleAction::ToTable);
    rule.header.dst_len = host_prefix(source);
    rule.attributes = vec![
        RuleAttribute::Priority(priority),
        RuleAttribute::Destination(source),
        RuleAttribute::Table(TABLE),
        RuleAttribute::Protocol(RouteProtocol::Kernel),
    ];
    rule
}

fn route(source: IpAddr) -> RouteMessage {
    let mut route = RouteMessage::default();
    (route.header.address_family, route.header.protocol) = (family(source), RouteProtocol::Kernel);
    (route.header.kind, route.header.scope) = (RouteType::Unicast, RouteScope::Link);
    route.header.destination_prefix_length = host_prefix(source);
    route.attributes = vec![RouteAttribute::Table(TABLE), RouteAttribute::Destination(source.into())];
    route
}

fn neighbour(source: IpAddr, interface: u32) -> NeighbourMessage {
    let mut entry = NeighbourMessage::default();
    (entry.header.family, entry.header.ifindex) = (family(source), interface);
    entry.header.state = NeighbourState::Permanent;
    let destination = match source {
        IpAddr::V4(address) => NeighbourAddress::Inet(address),
        IpAddr::V6(address) => NeighbourAddress::Inet6(address),
    };
    entry.attributes = vec![
        NeighbourAttribute::Destination(destination),
        NeighbourAttribute::LinkLayerAddress(NOBODY.to_vec()),
    ];
    entry
}
