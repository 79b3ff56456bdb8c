//! Removes [`ANCHOR`] without the loss of routes that it prevents.

use std::cmp::Reverse;
use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteNextHopFlags, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::{ANCHOR, Netlink};

impl Netlink {
    /// Removes [`ANCHOR`] from all interfaces, and adds the IPv4 routes again that Linux deletes with it.
    pub fn remove_anchors(&self) -> io::Result<()> {
        let mut anchors = Vec::new();
        self.request(
            RouteNetlinkMessage::GetAddress(AddressMessage::default()),
            NLM_F_DUMP,
            |message| {
                if let RouteNetlinkMessage::NewAddress(address) = message
                    && address.attributes.contains(&AddressAttribute::Local(ANCHOR.into()))
                {
                    anchors.push(address);
                }
            },
        )?;
        for anchor in anchors {
            let routes = self.ipv4_routes_through(anchor.header.index)?;
            // The lease of a killed node would take the routes with it when it expires.
            for lease in self
                .addresses()?
                .iter()
                .filter(|own| own.interface == anchor.header.index && own.is_lease && own.address.is_ipv4())
            {
                let mut message = AddressMessage::default();
                message.header = anchor.header.clone();
                message.attributes.push(AddressAttribute::Local(lease.address));
                let _has_expired = self
                    .request(RouteNetlinkMessage::DelAddress(message), NLM_F_ACK, drop)
                    .is_err();
            }
            self.request(RouteNetlinkMessage::DelAddress(anchor), NLM_F_ACK, drop)?;
            for route in routes {
                let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_APPEND;
                // If the interface has another address, the route is still there.
                let _exists = self.request(RouteNetlinkMessage::NewRoute(route), flags, drop).is_err();
            }
        }
        Ok(())
    }

    /// The routes as requests, each after those that lead to its gateway.
    fn ipv4_routes_through(&self, interface: u32) -> io::Result<Vec<RouteMessage>> {
        let uses_interface = |attribute: &RouteAttribute| match attribute {
            RouteAttribute::Oif(index) => *index == interface,
            RouteAttribute::MultiPath(hops) => hops.iter().any(|hop| hop.interface_index == interface),
            _ => false,
        };
        let (mut request, mut routes) = (RouteMessage::default(), Vec::new());
        request.header.address_family = AddressFamily::Inet;
        self.request_while(RouteNetlinkMessage::GetRoute(request), NLM_F_DUMP, |message| {
            if let RouteNetlinkMessage::NewRoute(route) = message
                && route.header.kind == RouteType::Unicast
                && route.attributes.iter().any(uses_interface)
            {
                routes.push(route);
            }
            true
        })?;
        for route in &mut routes {
            // The other flags are the kernel's own, and it refuses a request that has them.
            route.header.flags &= RouteFlags::OnLink;
            for attribute in &mut route.attributes {
                if let RouteAttribute::MultiPath(hops) = attribute {
                    hops.iter_mut().for_each(|hop| hop.flags &= RouteNextHopFlags::OnLink);
                }
            }
        }
        routes.sort_by_key(|route| Reverse(u8::from(route.header.scope)));
        Ok(routes)
    }
}
