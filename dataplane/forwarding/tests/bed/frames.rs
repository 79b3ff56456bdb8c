//! Frames with correct checksums, so that comparing bytes checks the program's checksums too.

use std::net::{IpAddr, SocketAddr};

use etherparse::{IpHeaders, NetSlice, PacketBuilder, PacketBuilderStep, SlicedPacket, TransportSlice};

/// The TTL of frames that arrive, and that of translated ones.
pub(crate) const IN: u8 = 64;
pub(crate) const OUT: u8 = 63;

pub(crate) fn ip(from: IpAddr, to: IpAddr, ttl: u8) -> PacketBuilderStep<IpHeaders> {
    let ethernet = PacketBuilder::ethernet2([2, 0, 0, 0, 0, 9], [0; 6]);
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ethernet.ipv4(from.octets(), to.octets(), ttl),
        (IpAddr::V6(from), IpAddr::V6(to)) => ethernet.ipv6(from.octets(), to.octets(), ttl),
        _ => panic!("{from} and {to} are of two families"),
    }
}

/// `flags` has the first letters of SYN, FIN and RST; an acknowledgement sets ACK.
pub(crate) fn tcp(
    (from, to, ttl): (SocketAddr, SocketAddr, u8),
    flags: &str,
    (sequence, ack): (u32, Option<u32>),
    payload: &[u8],
) -> Vec<u8> {
    let mut segment = ip(from.ip(), to.ip(), ttl).tcp(from.port(), to.port(), sequence, 1000);
    for flag in flags.chars() {
        segment = match flag {
            'S' => segment.syn(),
            'F' => segment.fin(),
            _ => segment.rst(),
        };
    }
    if let Some(ack) = ack {
        segment = segment.ack(ack);
    }
    let mut frame = Vec::new();
    segment.write_to_vec(&mut frame, payload).expect("a frame");
    frame
}

pub(crate) fn syn(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    tcp((from, to, IN), "S", (100, None), &[])
}

pub(crate) fn udp((from, to, ttl): (SocketAddr, SocketAddr, u8), payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    (ip(from.ip(), to.ip(), ttl)
        .udp(from.port(), to.port())
        .write_to_vec(&mut frame, payload))
    .expect("a frame");
    frame
}

/// Source and destination of a TCP or UDP frame.
pub(crate) fn ends(frame: &[u8]) -> Option<(SocketAddr, SocketAddr)> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    let (from, to): (IpAddr, IpAddr) = match packet.net? {
        NetSlice::Ipv4(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        NetSlice::Ipv6(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        NetSlice::Arp(_) => return None,
    };
    let (source, destination) = match packet.transport? {
        TransportSlice::Tcp(tcp) => (tcp.source_port(), tcp.destination_port()),
        TransportSlice::Udp(udp) => (udp.source_port(), udp.destination_port()),
        _ => return None,
    };
    Some((SocketAddr::new(from, source), SocketAddr::new(to, destination)))
}
