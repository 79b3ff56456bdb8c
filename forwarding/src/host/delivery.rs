//! Local delivery of second chances: `from all fwmark MARK lookup TABLE`, and a `local` route for each floating address in that table.
//!
//! Unlike an address on an interface, this never makes the node answer ARP or NDP, and no routing daemon exports it. There is no default
//! route, because reverse path filters that honour the mark look up the client in the same table. Rule and routes have the protocol
//! `kernel`, which systemd-networkd leaves alone.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use guideway_netlink::{LOOPBACK, Netlink, family, host_prefix};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::abi::MARK_LOCAL;

const TABLE: u32 = 26_487;
const RULE_PRIORITY: u32 = 25;
const FAMILIES: [AddressFamily; 2] = [AddressFamily::Inet, AddressFamily::Inet6];

/// The rules and routes that this process has asked for.
#[derive(Debug, Default)]
pub(crate) struct LocalDelivery {
    addresses: BTreeSet<IpAddr>,
    /// Why some of them are missing.
    pub(crate) error: Option<String>,
}

impl LocalDelivery {
    pub(crate) fn set_addresses(&mut self, netlink: &Netlink, addresses: BTreeSet<IpAddr>) {
        if addresses == self.addresses {
            return;
        }
        for gone in self.addresses.difference(&addresses) {
            delete(netlink, RouteNetlinkMessage::DelRoute(host_route(*gone)));
        }
        self.addresses = addresses;
        self.restore(netlink);
        // Version 0.2.0 leaves these behind in an in-place upgrade.
        for family in FAMILIES {
            delete(netlink, RouteNetlinkMessage::DelRoute(default_route(family)));
        }
    }

    /// Adds the rules and routes that are missing, and returns their number.
    pub(crate) fn restore(&mut self, netlink: &Netlink) -> u64 {
        let routes = self
            .addresses
            .iter()
            .map(|address| RouteNetlinkMessage::NewRoute(host_route(*address)));
        let used = FAMILIES
            .into_iter()
            .filter(|used| self.addresses.iter().any(|address| family(*address) == *used));
        let rules = used.map(|family| RouteNetlinkMessage::NewRule(rule(family, RouteProtocol::Kernel)));
        let mut added = 0;
        self.error = None;
        for request in routes.chain(rules) {
            match netlink.request(request, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, drop) {
                Ok(()) => added += 1,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => self.error = Some(error.to_string()),
            }
        }
        added
    }

    pub(crate) fn remove(&mut self, netlink: &Netlink) {
        self.set_addresses(netlink, BTreeSet::new());
        for family in FAMILIES {
            // The rule of version 0.2.0 has no protocol.
            for protocol in [RouteProtocol::Kernel, RouteProtocol::Unspec] {
                delete(netlink, RouteNetlinkMessage::DelRule(rule(family, protocol)));
            }
        }
    }
}

fn delete(netlink: &Netlink, request: RouteNetlinkMessage) {
    let _was_absent = netlink.request(request, NLM_F_ACK, drop).is_err();
}

fn default_route(family: AddressFamily) -> RouteMessage {
    let mut route = RouteMessage::default();
    route.header.address_family = family;
    (route.header.kind, route.header.scope) = (RouteType::Local, RouteScope::Host);
    route.attributes = vec![RouteAttribute::Table(TABLE), RouteAttribute::Oif(LOOPBACK)];
    route
}

fn host_route(address: IpAddr) -> RouteMessage {
    let mut route = default_route(family(address));
    route.header.protocol = RouteProtocol::Kernel;
    route.header.destination_prefix_length = host_prefix(address);
    route.attributes.push(RouteAttribute::Destination(address.into()));
    route
}

fn rule(family: AddressFamily, protocol: RouteProtocol) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (family, RuleAction::ToTable);
    rule.attributes = vec![
        RuleAttribute::Priority(RULE_PRIORITY),
        RuleAttribute::FwMark(MARK_LOCAL),
        RuleAttribute::Table(TABLE),
        RuleAttribute::Protocol(protocol),
    ];
    rule
}
