//! Deletes entries of netfilter's connection tracking, with ctnetlink.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use rustix::net::AddressFamily;

use crate::netfilter::{self, Header, attribute, message, nested};

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_DELETE`
const DELETE: u16 = 1 << 8 | 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const IPPROTO_TCP: u8 = 6;

/// Deletes the entries of TCP connections, each given by its source and destination. Needs `CAP_NET_ADMIN`. Missing ones are no error.
pub fn forget_connections(connections: &[(SocketAddr, SocketAddr)]) -> io::Result<()> {
    // A request would load the module.
    if connections.is_empty() || !Path::new("/sys/module/nf_conntrack").exists() {
        return Ok(());
    }
    let socket = netfilter::open()?;
    for (source, destination) in connections {
        netfilter::send(&socket, &request(*source, *destination))?;
    }
    Ok(())
}

fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let (family, first) = match source {
        SocketAddr::V4(_) => (AddressFamily::INET, CTA_IP_V4_SRC),
        SocketAddr::V6(_) => (AddressFamily::INET6, CTA_IP_V6_SRC),
    };
    let address = |kind, address: SocketAddr| match address.ip() {
        IpAddr::V4(address) => attribute(kind, &address.octets()),
        IpAddr::V6(address) => attribute(kind, &address.octets()),
    };
    let ports = [
        attribute(CTA_PROTO_NUM, &[IPPROTO_TCP]),
        attribute(CTA_PROTO_SRC_PORT, &source.port().to_be_bytes()),
        attribute(CTA_PROTO_DST_PORT, &destination.port().to_be_bytes()),
    ];
    let addresses = [address(first, source), address(first + 1, destination)];
    let tuple = [nested(CTA_TUPLE_IP, &addresses), nested(CTA_TUPLE_PROTO, &ports)];
    let header = Header {
        kind: DELETE,
        flags: 0,
        family,
        resource: 0,
    };
    // Without this attribute the request would flush the whole table.
    message(&header, &nested(CTA_TUPLE_ORIG, &tuple))
}
