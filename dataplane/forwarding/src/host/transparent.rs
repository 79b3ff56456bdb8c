//! Local delivery to the proxy's transparent sockets: a `local` default route in a table of its own, and rules that select it.
//!
//! Each rule names an incoming interface. A reverse path filter that honours marks looks its route up from loopback, and would otherwise
//! find the endpoint to be local. UDP has further rules by port, because VPN clients such as wg-quick overwrite the mark of datagrams.

use std::collections::BTreeSet;
use std::io;

use guideway_netlink::{LOOPBACK, Netlink};
use guideway_plan::plan::BackendSettings;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use netlink_packet_route::{AddressFamily, IpProtocol, RouteNetlinkMessage};

use super::delivery::{FAMILIES, add, default_route, delete, leading_priority, rules};
use crate::abi::MARK_TRANSPARENT;

pub(super) const TABLE: u32 = 26_488;

/// The packets that one rule delivers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selector {
    pub(crate) is_ipv4: bool,
    pub(crate) interface: String,
    /// The first and last source port of datagrams; `None` selects by the mark.
    pub(crate) udp_ports: Option<(u16, u16)>,
}

/// The rules that this process has asked for.
#[derive(Debug, Default)]
pub(crate) struct TransparentDelivery {
    /// `None` until the rules of an earlier process have been checked.
    selectors: Option<BTreeSet<Selector>>,
    /// Why some of them are missing.
    pub(crate) error: Option<String>,
}

impl TransparentDelivery {
    pub(crate) fn set(&mut self, netlink: &Netlink, selectors: BTreeSet<Selector>) {
        if self.selectors.as_ref() != Some(&selectors) {
            self.selectors = Some(selectors);
            self.reconcile(netlink);
        }
    }

    /// Adds the rules and routes that are missing, and returns their number.
    pub(crate) fn restore(&mut self, netlink: &Netlink) -> u64 {
        match self.selectors.iter().flatten().next() {
            Some(_) => self.reconcile(netlink),
            None => 0,
        }
    }

    fn reconcile(&mut self, netlink: &Netlink) -> u64 {
        let (mut added, mut error) = (0, None);
        for family in FAMILIES {
            let all = self.selectors.iter().flatten();
            let selectors = Vec::from_iter(all.filter(|selector| selector.is_ipv4 == (family == AddressFamily::Inet)));
            match reconcile_family(netlink, family, &selectors) {
                Ok(missing) => added += missing,
                Err(_) if selectors.is_empty() => {}
                Err(failure) => {
                    error = Some(format!(
                        "failed to add a routing rule: {failure}; the kernel needs policy routing"
                    ));
                }
            }
        }
        self.error = error;
        added
    }
}

pub(super) fn is_own(rule: &RuleMessage) -> bool {
    rule.attributes.contains(&RuleAttribute::Table(TABLE))
}

fn reconcile_family(netlink: &Netlink, family: AddressFamily, selectors: &[&Selector]) -> io::Result<u64> {
    let existing = rules(netlink, family)?;
    let priority = leading_priority(&existing);
    let wanted = Vec::from_iter(selectors.iter().map(|selector| rule(family, priority, selector)));
    let is_same = |found: &RuleMessage, wanted: &RuleMessage| {
        (wanted.attributes.iter()).all(|attribute| found.attributes.contains(attribute))
    };
    let mut added = 0;
    if wanted.is_empty() {
        delete(netlink, RouteNetlinkMessage::DelRoute(route(family)));
    } else {
        added += u64::from(add(netlink, RouteNetlinkMessage::NewRoute(route(family)))?);
    }
    for missing in (wanted.iter()).filter(|wanted| !existing.iter().any(|found| is_same(found, wanted))) {
        added += u64::from(add(netlink, RouteNetlinkMessage::NewRule(missing.clone()))?);
    }
    for found in existing.into_iter().filter(is_own) {
        if !wanted.iter().any(|wanted| is_same(&found, wanted)) {
            delete(netlink, RouteNetlinkMessage::DelRule(found));
        }
    }
    Ok(added)
}

fn route(family: AddressFamily) -> RouteMessage {
    let mut route = default_route(family);
    route.header.protocol = RouteProtocol::Kernel;
    route.attributes = vec![RouteAttribute::Table(TABLE), RouteAttribute::Oif(LOOPBACK)];
    route
}

fn rule(family: AddressFamily, priority: u32, selector: &Selector) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (family, RuleAction::ToTable);
    rule.attributes = vec![
        RuleAttribute::Priority(priority),
        RuleAttribute::IifName(selector.interface.clone()),
        RuleAttribute::Table(TABLE),
        RuleAttribute::Protocol(RouteProtocol::Kernel),
    ];
    // The kernel takes no range that includes port 65535.
    let range = |start: u16, end: u16| RulePortRange::new(start.min(u16::MAX - 1), end.min(u16::MAX - 1));
    let own = BackendSettings::TRANSPARENT_UDP_PORTS;
    rule.attributes.extend(match selector.udp_ports {
        None => vec![RuleAttribute::FwMark(MARK_TRANSPARENT)],
        Some((first, last)) => vec![
            RuleAttribute::IpProtocol(IpProtocol::Udp),
            RuleAttribute::SourcePortRange(range(first, last)),
            RuleAttribute::DestinationPortRange(range(*own.start(), *own.end())),
        ],
    });
    rule
}
