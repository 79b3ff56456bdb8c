//! The routing tables.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::route::{RouteAttribute, RouteHeader, RouteMessage, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::{Netlink, ip, share_prefix};

/// A unicast route, or one next hop of a multipath route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteEntry {
    /// The first address of the prefix.
    pub destination: IpAddr,
    /// The length of the prefix.
    pub prefix: u8,
    /// The index of the outgoing interface.
    pub interface: u32,
    /// Among routes for one prefix, the lowest wins.
    pub metric: u32,
    /// Whether it is in the main table.
    pub is_main: bool,
}

impl RouteEntry {
    /// Whether its prefix contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        share_prefix(self.destination, address, self.prefix)
    }
}

impl Netlink {
    /// The unicast routes of all tables. `None` if there are more than `limit`, or if one does not name its interface, as with
    /// `nexthop_compat_mode=0`. Consumes the socket, because the dump may be abandoned.
    pub fn into_routes(self, limit: usize) -> io::Result<Option<Vec<RouteEntry>>> {
        let (mut routes, mut is_complete) = (Vec::new(), true);
        self.request_while(
            RouteNetlinkMessage::GetRoute(RouteMessage::default()),
            NLM_F_DUMP,
            |message| {
                if let RouteNetlinkMessage::NewRoute(message) = message
                    && let Some(entries) = parse(message)
                {
                    is_complete = !entries.is_empty() && routes.len() + entries.len() <= limit;
                    routes.extend(entries);
                }
                is_complete
            },
        )?;
        Ok(is_complete.then_some(routes))
    }
}

fn parse(message: RouteMessage) -> Option<Vec<RouteEntry>> {
    let header = message.header;
    let mut destination: IpAddr = match (header.kind, header.address_family) {
        (RouteType::Unicast, AddressFamily::Inet) => Ipv4Addr::UNSPECIFIED.into(),
        (RouteType::Unicast, AddressFamily::Inet6) => Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let (mut interfaces, mut metric) = (Vec::new(), 0);
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(&address)?,
            RouteAttribute::Oif(interface) => interfaces.push(interface),
            RouteAttribute::MultiPath(hops) => interfaces.extend(hops.iter().map(|hop| hop.interface_index)),
            RouteAttribute::Priority(priority) => metric = priority,
            _ => {}
        }
    }
    let (prefix, is_main) = (
        header.destination_prefix_length,
        header.table == RouteHeader::RT_TABLE_MAIN,
    );
    Some(
        interfaces
            .into_iter()
            .map(|interface| RouteEntry {
                destination,
                prefix,
                interface,
                metric,
                is_main,
            })
            .collect(),
    )
}
