//! Frames that any host on the segment can send to a node with floating addresses: ARP, ICMPv6 and forged heartbeats.

use std::net::{IpAddr, Ipv6Addr};

use guideway_vip::wire::{self, HeartbeatKey};

/// No input authenticates as a heartbeat without the key, and a parsed sender round-trips through an announcement.
pub(crate) fn check(bytes: &[u8]) {
    assert_eq!(HeartbeatKey::new(b"not in the corpus").open(bytes), None);
    let (own, source) = ([2; 6], Ipv6Addr::LOCALHOST);
    for read in wire::parse_arp(bytes, own)
        .into_iter()
        .chain(wire::parse_icmp6(bytes, source))
    {
        let again = match read.address {
            IpAddr::V4(address) => wire::parse_arp(&wire::arp_request(read.mac, address, address), own),
            IpAddr::V6(address) => wire::parse_icmp6(&wire::advertisement(read.mac, address), source),
        };
        assert_eq!(
            again.map(|again| (again.address, again.mac)),
            Some((read.address, read.mac))
        );
    }
}
