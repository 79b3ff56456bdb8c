//! Tests by ICMP echo whether this node reaches the hosts of a route. Unlike a health check it needs no configuration, and the server on
//! the host sees nothing of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};

use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

/// Type, code, checksum, identifier and sequence number. The kernel fills in the checksum of ICMPv6.
const REQUEST_V4: [u8; 8] = [8, 0, 0x90, 0x87, b'g', b'w', 0, 1];
const REQUEST_V6: [u8; 8] = [128, 0, 0, 0, b'g', b'w', 0, 1];
const REPLY_V4: u8 = 0;
const REPLY_V6: u8 = 129;

/// A raw socket gets all ICMP. A round with this many packets may have lost replies, and is not evaluated.
const MAX_PACKETS: usize = 400;
const BUFFER_BYTES: usize = 1 << 20;
/// Hosts that have never replied probably filter pings, and are asked at least once in this many rounds.
const MAX_BACKOFF: u32 = 64;

/// The result for a group of hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reachability {
    /// None has ever replied.
    #[default]
    Unknown,
    /// This one replied in the last round.
    Reached(IpAddr),
    /// Some have replied before, but none in the last round.
    Lost,
}

/// Pings one host of each group per round, and all of them while that one is silent.
#[derive(Debug)]
pub struct Pinger {
    /// Raw sockets. `UdpSocket` only lends them a safe `recv_from`.
    ipv4: UdpSocket,
    ipv6: Option<UdpSocket>,
    /// Each with the number of rounds since it was added.
    groups: BTreeMap<Vec<IpAddr>, (Reachability, u32)>,
    was_congested: bool,
}

impl Pinger {
    /// Opens the sockets.
    ///
    /// # Errors
    /// The process lacks `CAP_NET_RAW`, or is out of file descriptors.
    pub fn open() -> io::Result<Pinger> {
        let open = |domain, protocol| -> io::Result<UdpSocket> {
            let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
            socket.set_recv_buffer_size(BUFFER_BYTES)?;
            socket.set_send_buffer_size(BUFFER_BYTES)?;
            Ok(socket.into())
        };
        Ok(Pinger {
            ipv4: open(Domain::IPV4, Protocol::ICMPV4)?,
            ipv6: open(Domain::IPV6, Protocol::ICMPV6).ok(),
            groups: BTreeMap::new(),
            was_congested: false,
        })
    }

    /// Evaluates the replies to the last round, and pings these groups. Does not block.
    pub fn round(&mut self, groups: BTreeSet<Vec<IpAddr>>) {
        let replies = self.replies().filter(|_| !self.was_congested);
        let before = std::mem::take(&mut self.groups);
        let mut targets = BTreeSet::new();
        for hosts in groups {
            let (mut state, rounds) = before.get(&hosts).copied().unwrap_or_default();
            state = match replies
                .as_ref()
                .map(|replies| hosts.iter().find(|host| replies.contains(host)))
            {
                Some(Some(host)) => Reachability::Reached(*host),
                Some(None) if state != Reachability::Unknown => Reachability::Lost,
                Some(None) | None => state,
            };
            match state {
                Reachability::Reached(host) => targets.extend([host]),
                Reachability::Unknown if !rounds.is_power_of_two() && !rounds.is_multiple_of(MAX_BACKOFF) => {}
                Reachability::Unknown | Reachability::Lost => targets.extend(&hosts),
            }
            self.groups.insert(hosts, (state, rounds.wrapping_add(1)));
        }
        self.was_congested = targets.into_iter().any(|host| self.is_buffer_full_after_ping(host));
    }

    /// The result of the last round.
    pub fn reachability(&self, hosts: &[IpAddr]) -> Reachability {
        self.groups.get(hosts).map(|(state, _)| *state).unwrap_or_default()
    }

    /// Other errors, such as a missing route, show as a missing reply.
    fn is_buffer_full_after_ping(&self, host: IpAddr) -> bool {
        let sent = match (host, &self.ipv6) {
            (IpAddr::V4(_), _) => self.ipv4.send_to(&REQUEST_V4, (host, 0)),
            (IpAddr::V6(_), Some(socket)) => socket.send_to(&REQUEST_V6, (host, 0)),
            (IpAddr::V6(_), None) => return false,
        };
        sent.is_err_and(|error| {
            error.kind() == ErrorKind::WouldBlock || Errno::from_io_error(&error) == Some(Errno::NOBUFS)
        })
    }

    fn replies(&self) -> Option<BTreeSet<IpAddr>> {
        let (mut hosts, mut packets, mut buffer) = (BTreeSet::new(), 0, [0; 68]);
        for socket in [&self.ipv4].into_iter().chain(&self.ipv6) {
            while packets < 10 * MAX_PACKETS
                && let Ok((length, sender)) = socket.recv_from(&mut buffer)
            {
                packets += 1;
                // Only IPv4 includes the IP header.
                let (start, reply) = if sender.is_ipv4() {
                    (usize::from(buffer[0] & 15) * 4, REPLY_V4)
                } else {
                    (0, REPLY_V6)
                };
                if length >= start + 8 && buffer[start] == reply && buffer[start + 4..start + 8] == REQUEST_V4[4..] {
                    hosts.insert(sender.ip());
                }
            }
        }
        (packets < MAX_PACKETS).then_some(hosts)
    }
}
