//! Network interfaces, how they are stacked, and their tc filters.

use std::io;

use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkInfo, LinkLayerType, LinkMessage};

use crate::Netlink;

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// Its index.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Its MTU in bytes.
    pub mtu: u32,
    /// Whether its frames have Ethernet headers.
    pub is_ethernet: bool,
    /// Whether it is up and has a carrier.
    pub has_carrier: bool,
    /// The type of a virtual device, such as `bond` or `vlan`. A NIC has none.
    pub kind: Option<String>,
    /// The bond, bridge or VRF of which it is a port.
    pub controller: Option<u32>,
    /// The device below a VLAN or macvlan, if that is in the same network namespace.
    pub parent: Option<u32>,
}

impl Link {
    /// Whether it is a VRF device.
    pub fn is_vrf(&self) -> bool {
        self.kind.as_deref() == Some("vrf")
    }

    fn parse(message: LinkMessage) -> Link {
        let mut link = Link {
            index: message.header.index,
            is_ethernet: message.header.link_layer_type == LinkLayerType::Ether,
            has_carrier: message.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
            ..Link::default()
        };
        let mut is_parent_elsewhere = false;
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::Link(index) => link.parent = Some(index),
                LinkAttribute::LinkNetNsId(_) => is_parent_elsewhere = true,
                LinkAttribute::LinkInfo(infos) => {
                    link.kind = infos.iter().find_map(|info| match info {
                        LinkInfo::Kind(kind) => Some(kind.to_string()),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        link.parent.take_if(|_| is_parent_elsewhere);
        link
    }
}

impl Netlink {
    /// All interfaces.
    pub fn links(&self) -> io::Result<Vec<Link>> {
        let mut links = Vec::new();
        self.request(
            RouteNetlinkMessage::GetLink(LinkMessage::default()),
            NLM_F_DUMP,
            |message| {
                if let RouteNetlinkMessage::NewLink(message) = message {
                    links.push(Link::parse(message));
                }
            },
        )?;
        Ok(links)
    }
}
