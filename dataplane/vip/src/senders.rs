//! Finds the neighbours that send frames for an address to this host, as one with a stale ARP or NDP entry does after a move.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use guideway_netlink::Netlink;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage};
use nix::sys::socket::{LinkAddr, recvfrom};
use socket2::{Domain, SockFilter, Socket, Type};

/// Addresses in one filter; further ones are not watched.
const MAX_ADDRESSES: usize = 512;
/// Frames that one [`SenderCapture::read`] takes, and senders that a capture keeps. The socket drops what is not read.
const BATCH: usize = 64;
const MAX_SENDERS: usize = 4096;
const ETH_P_ALL: u16 = 3;
const IPV6_HEADER: usize = 40;

/// A neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The source of its frames.
    pub mac: [u8; 6],
    /// The addresses that this host's neighbour table has for it.
    pub addresses: BTreeSet<IpAddr>,
}

/// A packet socket on all interfaces. It sees frames before tc and the firewall do, and needs `CAP_NET_RAW`.
#[derive(Debug)]
pub struct SenderCapture {
    socket: Socket,
    addresses: BTreeSet<IpAddr>,
    seen: BTreeSet<(IpAddr, [u8; 6])>,
}

impl SenderCapture {
    /// Starts to capture.
    ///
    /// # Errors
    /// The process lacks the capability.
    pub fn start(addresses: BTreeSet<IpAddr>) -> io::Result<SenderCapture> {
        let socket = Socket::new(
            Domain::PACKET,
            Type::DGRAM.nonblocking(),
            Some(i32::from(ETH_P_ALL.to_be()).into()),
        )?;
        socket.attach_filter(&filter(&addresses))?;
        let mut capture = SenderCapture {
            socket,
            addresses,
            seen: BTreeSet::new(),
        };
        // These came before the filter.
        capture.read();
        capture.seen.clear();
        Ok(capture)
    }

    /// Takes some of the frames that have arrived. Does not block.
    pub fn read(&mut self) {
        let mut header = [0; IPV6_HEADER];
        for _ in 0..BATCH {
            let Ok((_, link)) = recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut header) else {
                return;
            };
            let destination = match header[0] >> 4 {
                4 => header[16..].first_chunk::<4>().map(|bytes| IpAddr::from(*bytes)),
                _ => header.last_chunk::<16>().map(|bytes| IpAddr::from(*bytes)),
            };
            // Loopback has no MAC address.
            let mac = link.and_then(|link| link.addr()).filter(|mac| *mac != [0; 6]);
            let frame = destination.filter(|address| self.addresses.contains(address)).zip(mac);
            self.seen.extend(frame.filter(|_| self.seen.len() < MAX_SENDERS));
        }
    }

    /// The senders for each address that has any.
    ///
    /// # Errors
    /// The neighbour table cannot be read.
    pub fn finish(self) -> io::Result<BTreeMap<IpAddr, Vec<Sender>>> {
        let (neighbors, mut senders) = (neighbors()?, BTreeMap::<IpAddr, Vec<Sender>>::new());
        for (address, mac) in self.seen {
            let addresses = neighbors.get(&mac[..]).cloned().unwrap_or_default();
            senders.entry(address).or_default().push(Sender { mac, addresses });
        }
        Ok(senders)
    }
}

/// Accepts the frames for this host whose IPv4 destination, or the last four bytes of whose IPv6 destination, match an address.
fn filter(addresses: &BTreeSet<IpAddr>) -> Vec<SockFilter> {
    const LOAD_WORD: u16 = 0x20;
    const JUMP: u16 = 0x05;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    /// `SKF_AD_OFF` with `SKF_AD_PROTOCOL` and `SKF_AD_PKTTYPE`.
    const PROTOCOL: u32 = 0xffff_f000;
    const PACKET_TYPE: u32 = PROTOCOL + 4;
    let mut program = vec![
        SockFilter::new(LOAD_WORD, 0, 0, PACKET_TYPE),
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, 0),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(LOAD_WORD, 0, 0, PROTOCOL),
        SockFilter::new(JUMP_IF_EQUAL, 0, 2, 0x0800),
        SockFilter::new(LOAD_WORD, 0, 0, 16),
        SockFilter::new(JUMP, 0, 0, 1),
        SockFilter::new(LOAD_WORD, 0, 0, 36),
    ];
    for address in addresses.iter().take(MAX_ADDRESSES) {
        let last_word = match address {
            IpAddr::V4(address) => address.to_bits(),
            IpAddr::V6(address) => u32::try_from(address.to_bits() & u128::from(u32::MAX)).unwrap_or_default(),
        };
        program.push(SockFilter::new(JUMP_IF_EQUAL, 0, 1, last_word));
        program.push(SockFilter::new(RETURN, 0, 0, 64));
    }
    program.push(SockFilter::new(RETURN, 0, 0, 0));
    program
}

/// The host's neighbour table, by link-layer address.
fn neighbors() -> io::Result<BTreeMap<Vec<u8>, BTreeSet<IpAddr>>> {
    let (mut table, request) = (
        BTreeMap::<_, BTreeSet<_>>::new(),
        RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default()),
    );
    Netlink::open()?.request(request, NLM_F_DUMP, |message| {
        let RouteNetlinkMessage::NewNeighbour(entry) = message else {
            return;
        };
        let (mut mac, mut address) = (None, None);
        for attribute in entry.attributes {
            match attribute {
                NeighbourAttribute::LinkLayerAddress(bytes) => mac = Some(bytes),
                NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => address = Some(IpAddr::from(ip)),
                NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => address = Some(IpAddr::from(ip)),
                _ => {}
            }
        }
        mac.into_iter()
            .for_each(|mac| table.entry(mac).or_default().extend(address));
    })?;
    Ok(table)
}
