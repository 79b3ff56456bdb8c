//! Local delivery of second chances: `from all fwmark MARK lookup TABLE`, and a `local` route for each floating address in that table.
//! Endpoints on the node itself have such a route too.
//!
//! Unlike an address on an interface, this never makes the node answer ARP or NDP, and no routing daemon exports it. There is no default
//! route, because reverse path filters that honour the mark look up the client in the same table. Rule and routes have the protocol
//! `kernel`, which systemd-networkd leaves alone.
//!
//! A rule that is added without a priority, as wg-quick's are, goes ahead of all others and would capture the marked packets. The rule
//! then moves ahead of it.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use guideway_netlink::{LOOPBACK, Netlink, family, host_prefix};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::abi::MARK_LOCAL;

const TABLE: u32 = 26_487;
const RULE_PRIORITY: u32 = 25;
/// Leaves distinct priorities for two more rules that are added without one, whose order matters.
const LOWEST_PRIORITY: u32 = 3;
pub(super) const FAMILIES: [AddressFamily; 2] = [AddressFamily::Inet, AddressFamily::Inet6];

/// The rules and routes that this process has asked for.
#[derive(Debug, Default)]
pub(crate) struct LocalDelivery {
    /// The union of the next two.
    addresses: BTreeSet<IpAddr>,
    floating: BTreeSet<IpAddr>,
    pub(crate) endpoints: BTreeSet<IpAddr>,
    /// Why some of them are missing or have no effect, with the remedy.
    pub(crate) error: Option<String>,
}

impl LocalDelivery {
    pub(crate) fn set_addresses(&mut self, netlink: &Netlink, addresses: BTreeSet<IpAddr>) {
        self.floating = addresses;
        self.update(netlink);
    }

    pub(crate) fn set_endpoints(&mut self, netlink: &Netlink, endpoints: BTreeSet<IpAddr>) {
        self.endpoints = endpoints;
        self.update(netlink);
    }

    fn update(&mut self, netlink: &Netlink) {
        let addresses = &self.floating | &self.endpoints;
        if addresses == self.addresses {
            return;
        }
        for gone in self.addresses.difference(&addresses) {
            delete(netlink, RouteNetlinkMessage::DelRoute(host_route(*gone)));
        }
        self.addresses = addresses;
        self.restore(netlink);
    }

    /// Adds the rules and routes that are missing, and returns their number.
    pub(crate) fn restore(&mut self, netlink: &Netlink) -> u64 {
        let routes = self.addresses.iter();
        let routes = routes.map(|address| add(netlink, RouteNetlinkMessage::NewRoute(host_route(*address))));
        let used = FAMILIES
            .into_iter()
            .filter(|used| self.addresses.iter().any(|address| family(*address) == *used));
        let (mut added, mut error) = (0, None);
        for result in
            routes.chain(used.map(|family| restore_rule(netlink, family, is_own, |priority| rule(family, priority))))
        {
            match result {
                Ok(was_missing) => added += u64::from(was_missing),
                Err(failure) => {
                    error = Some(format!(
                        "failed to add a routing rule: {failure}; the kernel needs policy routing"
                    ));
                }
            }
        }
        self.error = error.or_else(|| self.find_captured(netlink));
        added
    }

    /// Asks the kernel where it routes the marked packets of each address.
    fn find_captured(&self, netlink: &Netlink) -> Option<String> {
        let is_captured = |address: &&IpAddr| {
            let route = netlink.route_with_mark(**address, MARK_LOCAL);
            route.is_some_and(|route| !route.is_local)
        };
        let address = self.addresses.iter().find(is_captured)?;
        Some(format!(
            "another routing rule captures the packets for {address}; find it with `ip rule`, and give it a priority above \
             {RULE_PRIORITY}"
        ))
    }
}

/// Removes the rules and routes of both tables.
pub(crate) fn remove_routing(netlink: &Netlink) -> io::Result<()> {
    let tables = [TABLE, super::transparent::TABLE].map(RouteAttribute::Table);
    let mut routes = Vec::new();
    netlink.request_while(
        RouteNetlinkMessage::GetRoute(RouteMessage::default()),
        NLM_F_DUMP,
        |message| {
            if let RouteNetlinkMessage::NewRoute(route) = message
                && tables.iter().any(|table| route.attributes.contains(table))
            {
                routes.push(route);
            }
            true
        },
    )?;
    for family in FAMILIES {
        for own in rules(netlink, family).into_iter().flatten().filter(is_of_any_table) {
            delete(netlink, RouteNetlinkMessage::DelRule(own));
        }
    }
    for mut route in routes {
        // The kernel refuses a request that has its own flags, such as `linkdown`.
        route.header.flags = RouteFlags::empty();
        delete(netlink, RouteNetlinkMessage::DelRoute(route));
    }
    Ok(())
}

fn is_of_any_table(rule: &RuleMessage) -> bool {
    is_own(rule) || super::transparent::is_own(rule)
}

/// Puts a rule ahead of the others, and removes it from where it was. Returns whether it was missing there.
pub(super) fn restore_rule(
    netlink: &Netlink,
    family: AddressFamily,
    is_own: fn(&RuleMessage) -> bool,
    with_priority: impl FnOnce(u32) -> RuleMessage,
) -> io::Result<bool> {
    let all = rules(netlink, family)?;
    let wanted = leading_priority(&all);
    let was_missing = add(netlink, RouteNetlinkMessage::NewRule(with_priority(wanted)))?;
    for stale in all.into_iter().filter(|rule| is_own(rule) && priority(rule) != wanted) {
        delete(netlink, RouteNetlinkMessage::DelRule(stale));
    }
    Ok(was_missing)
}

/// A priority ahead of the rules that are not Guideway's.
pub(super) fn leading_priority(rules: &[RuleMessage]) -> u32 {
    let others = rules.iter().filter(|rule| !is_of_any_table(rule));
    let ahead = others.filter_map(|other| priority(other).checked_sub(1)).min();
    ahead.unwrap_or(RULE_PRIORITY).clamp(LOWEST_PRIORITY, RULE_PRIORITY)
}

pub(super) fn rules(netlink: &Netlink, family: AddressFamily) -> io::Result<Vec<RuleMessage>> {
    let (mut request, mut rules) = (RuleMessage::default(), Vec::new());
    request.header.family = family;
    netlink.request(RouteNetlinkMessage::GetRule(request), NLM_F_DUMP, |message| {
        if let RouteNetlinkMessage::NewRule(rule) = message {
            rules.push(rule);
        }
    })?;
    Ok(rules)
}

fn is_own(rule: &RuleMessage) -> bool {
    [RuleAttribute::FwMark(MARK_LOCAL), RuleAttribute::Table(TABLE)]
        .iter()
        .all(|attribute| rule.attributes.contains(attribute))
}

fn priority(rule: &RuleMessage) -> u32 {
    let priority = rule.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::Priority(priority) => Some(*priority),
        _ => None,
    });
    priority.unwrap_or(0)
}

/// Returns whether the object was missing.
pub(super) fn add(netlink: &Netlink, request: RouteNetlinkMessage) -> io::Result<bool> {
    match netlink.request(request, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, drop) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        result => result.map(|()| true),
    }
}

pub(super) fn delete(netlink: &Netlink, request: RouteNetlinkMessage) {
    let _was_absent = netlink.request(request, NLM_F_ACK, drop).is_err();
}

pub(super) fn default_route(family: AddressFamily) -> RouteMessage {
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

fn rule(family: AddressFamily, priority: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (family, RuleAction::ToTable);
    rule.attributes = vec![
        RuleAttribute::Priority(priority),
        RuleAttribute::FwMark(MARK_LOCAL),
        RuleAttribute::Table(TABLE),
        RuleAttribute::Protocol(RouteProtocol::Kernel),
    ];
    rule
}
