//! The neighbors that the kernel is resolving by ARP or NDP, read from its neighbor table (rtnetlink(7),
//! `RTM_GETNEIGH`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

use crate::core::time::Micros;
use crate::io::clock::Clock;

/// After a dump, the next one waits this many times as long as it took: a thread spends 5 % of its time on dumps at
/// most.
const PAUSE_FACTOR: u32 = 20;
/// A dump comes in parts of this size. More parts than these, some 25 000 neighbors, are not read.
const PART_BYTES: usize = 32 << 10;
const PARTS: usize = 64;
/// `nlmsghdr` and `ndmsg`.
const HEADERS: usize = 16 + 12;
/// Offset of `ndm_state`.
const STATE: usize = 16 + 8;

/// Neighbors in the state `INCOMPLETE` at the last dump. The kernel queues packets for them.
#[derive(Debug, Default)]
pub(crate) struct Unresolved {
    addresses: BTreeSet<IpAddr>,
    next_dump: Micros,
}

impl Unresolved {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Reads the table again, unless it was just read. Where `AF_NETLINK` is forbidden, no neighbor counts as
    /// unresolved.
    pub(crate) fn refresh(&mut self, clock: &Clock) {
        let start = clock.now();
        if start >= self.next_dump {
            self.addresses = dump().unwrap_or_default();
            let end = clock.now();
            self.next_dump = end.after(end.since(start) * PAUSE_FACTOR);
        }
    }
}

/// Does not block: the kernel produces each part within the call before.
fn dump() -> Result<BTreeSet<IpAddr>, Errno> {
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let mut request = [0; HEADERS];
    let flags = u16::try_from(libc::NLM_F_REQUEST | libc::NLM_F_DUMP).map_err(|_| Errno::INVAL)?;
    request[..4].copy_from_slice(&u32::try_from(HEADERS).map_err(|_| Errno::INVAL)?.to_ne_bytes());
    request[4..6].copy_from_slice(&libc::RTM_GETNEIGH.to_ne_bytes());
    request[6..8].copy_from_slice(&flags.to_ne_bytes());
    rustix::net::sendto(&socket, &request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
    let mut addresses = BTreeSet::new();
    let mut part = vec![0; PART_BYTES];
    for _ in 0..PARTS {
        let Ok((length, _)) = rustix::net::recv(&socket, part.as_mut_slice(), RecvFlags::DONTWAIT) else {
            break;
        };
        let length_of = |message: &[u8]| Some(u32::from_ne_bytes(*message.first_chunk()?) as usize);
        addresses.extend(records(&part[..length], length_of).filter_map(incomplete));
    }
    Ok(addresses)
}

/// The address in a message that describes an incomplete neighbor.
fn incomplete(message: &[u8]) -> Option<IpAddr> {
    if u16_at(message, 4)? != libc::RTM_NEWNEIGH || u16_at(message, STATE)? & libc::NUD_INCOMPLETE == 0 {
        return None;
    }
    let mut attributes = records(message.get(HEADERS..)?, |rest| u16_at(rest, 0).map(usize::from));
    let octets = attributes.find(|attribute| u16_at(attribute, 2) == Some(libc::NDA_DST))?;
    let octets = octets.get(4..)?;
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Splits messages or attributes: each starts with its length, and is padded to four bytes.
fn records(mut rest: &[u8], length_of: impl Fn(&[u8]) -> Option<usize>) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = length_of(rest).filter(|length| *length > 0)?;
        let record = rest.get(..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(record)
    })
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}
