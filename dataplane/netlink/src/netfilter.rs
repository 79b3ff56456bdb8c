//! The framing that the requests to netfilter's subsystems share.

use std::io;
use std::os::fd::OwnedFd;

use netlink_packet_core::NLM_F_REQUEST;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType};

const NESTED: u16 = 1 << 15;
/// The sizes of `nlmsghdr` and `nfgenmsg`.
pub(crate) const HEADER_BYTES: usize = 20;

/// The fields of `nlmsghdr` and `nfgenmsg` that a request chooses.
pub(crate) struct Header {
    /// The subsystem in the high byte, and its message type in the low byte.
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) family: AddressFamily,
    /// A batch has its subsystem here.
    pub(crate) resource: u16,
}

pub(crate) fn open() -> io::Result<OwnedFd> {
    let protocol = Some(netlink::NETFILTER);
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    Ok(socket)
}

/// The kernel has handled the messages when this returns.
pub(crate) fn send(socket: &OwnedFd, messages: &[u8]) -> io::Result<()> {
    rustix::net::sendto(socket, messages, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
    Ok(())
}

pub(crate) fn message(header: &Header, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + attributes.len()).unwrap_or(0);
    let [family, _] = header.family.as_raw().to_le_bytes();
    let (sequence_and_port, version) = ([0; 8], 0);
    [
        &length.to_ne_bytes()[..],
        &header.kind.to_ne_bytes(),
        &(NLM_F_REQUEST | header.flags).to_ne_bytes(),
        &sequence_and_port,
        &[family, version],
        &header.resource.to_be_bytes(),
        attributes,
    ]
    .concat()
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(0);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(crate) fn nested(kind: u16, attributes: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NESTED, &attributes.concat())
}
