//! Deletes entries of netfilter's connection tracking, with ctnetlink.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use netlink_packet_core::NLM_F_REQUEST;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType};

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_DELETE`
const DELETE: u16 = 1 << 8 | 2;
const NESTED: u16 = 1 << 15;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const IPPROTO_TCP: u8 = 6;
/// The sizes of `nlmsghdr` and `nfgenmsg`.
const HEADER_BYTES: usize = 20;

/// Deletes the entries of TCP connections, each given by its source and destination. Needs `CAP_NET_ADMIN`. Missing ones are no error.
pub fn forget_connections(connections: &[(SocketAddr, SocketAddr)]) -> io::Result<()> {
    // A request would load the module.
    if connections.is_empty() || !Path::new("/sys/module/nf_conntrack").exists() {
        return Ok(());
    }
    let protocol = Some(netlink::NETFILTER);
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    for (source, destination) in connections {
        let request = request(*source, *destination);
        rustix::net::sendto(&socket, &request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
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
    let tuple = [
        attribute(CTA_TUPLE_IP | NESTED, &addresses.concat()),
        attribute(CTA_TUPLE_PROTO | NESTED, &ports.concat()),
    ];
    // Without this attribute the request would flush the whole table.
    let tuple = attribute(CTA_TUPLE_ORIG | NESTED, &tuple.concat());
    let length = u32::try_from(HEADER_BYTES + tuple.len()).unwrap_or(0);
    [
        &length.to_ne_bytes()[..],
        &DELETE.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        &[family.as_raw().to_le_bytes()[0], 0, 0, 0],
        &tuple,
    ]
    .concat()
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(0);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}
