//! The frames that the node sends itself: resets, ICMP errors and probes. The kernel fills in the MAC addresses.

use std::net::{IpAddr, SocketAddr};

use etherparse::icmpv4::DestUnreachableHeader;
use etherparse::{Icmpv4Type, Icmpv6Type, IpHeaders, PacketBuilder, PacketBuilderStep, TcpOptionElement};

use crate::abi;

const TTL: u8 = 64;

fn ip(source: IpAddr, destination: IpAddr) -> PacketBuilderStep<IpHeaders> {
    let ethernet = PacketBuilder::ethernet2([0; 6], [0; 6]);
    match (source, destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => ethernet.ipv4(source.octets(), destination.octets(), TTL),
        _ => ethernet.ipv6(abi::address(source), abi::address(destination), TTL),
    }
}

/// A TCP reset. The one that answers a SYN acknowledges it.
pub(crate) fn reset(from: SocketAddr, to: SocketAddr, sequence: u32, ack: Option<u32>) -> Vec<u8> {
    let segment = ip(from.ip(), to.ip()).tcp(from.port(), to.port(), sequence, 0).rst();
    let segment = match ack {
        Some(ack) => segment.ack(ack),
        None => segment,
    };
    let mut frame = Vec::new();
    segment.write_to_vec(&mut frame, &[]).map_or(Vec::new(), |()| frame)
}

/// A segment just before `sequence`, which the receiver answers with an ACK (RFC 9293, section 3.8.4).
pub(crate) fn keepalive(from: SocketAddr, to: SocketAddr, sequence: u32, ack: u32) -> Vec<u8> {
    let segment = ip(from.ip(), to.ip()).tcp(from.port(), to.port(), sequence.wrapping_sub(1), 0);
    let mut frame = Vec::new();
    (segment.ack(ack).write_to_vec(&mut frame, &[])).map_or(Vec::new(), |()| frame)
}

/// An ACK, with or without a FIN. Its window is open, so that a client that sends more gets a reset.
pub(crate) fn ack(from: SocketAddr, to: SocketAddr, (sequence, ack): (u32, u32), has_fin: bool) -> Vec<u8> {
    let segment = ip(from.ip(), to.ip())
        .tcp(from.port(), to.port(), sequence, 1024)
        .ack(ack);
    let segment = if has_fin { segment.fin() } else { segment };
    let mut frame = Vec::new();
    segment.write_to_vec(&mut frame, &[]).map_or(Vec::new(), |()| frame)
}

pub(crate) fn syn(from: SocketAddr, to: SocketAddr, sequence: u32) -> Vec<u8> {
    syn_with(from, to, sequence, &[])
}

pub(crate) fn syn_with(from: SocketAddr, to: SocketAddr, sequence: u32, options: &[TcpOptionElement]) -> Vec<u8> {
    let segment = ip(from.ip(), to.ip()).tcp(from.port(), to.port(), sequence, 1024).syn();
    let Ok(segment) = segment.options(options) else {
        return Vec::new();
    };
    let mut frame = Vec::new();
    segment.write_to_vec(&mut frame, &[]).map_or(Vec::new(), |()| frame)
}

pub(crate) fn datagram(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Vec<u8> {
    let datagram = ip(from.ip(), to.ip()).udp(from.port(), to.port());
    let mut frame = Vec::new();
    datagram
        .write_to_vec(&mut frame, payload)
        .map_or(Vec::new(), |()| frame)
}

/// ICMP "fragmentation needed" or ICMPv6 "packet too big", quoting the start of the packet.
pub(crate) fn too_big(from: IpAddr, to: IpAddr, mtu: u32, quote: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    let written = if from.is_ipv4() {
        let next_hop_mtu = u16::try_from(mtu).unwrap_or(u16::MAX);
        let error = Icmpv4Type::DestinationUnreachable(DestUnreachableHeader::FragmentationNeeded { next_hop_mtu });
        ip(from, to).icmpv4(error).write_to_vec(&mut frame, quote)
    } else {
        ip(from, to)
            .icmpv6(Icmpv6Type::PacketTooBig { mtu })
            .write_to_vec(&mut frame, quote)
    };
    written.map_or(Vec::new(), |()| frame)
}
