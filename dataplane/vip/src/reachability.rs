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
/// Hosts that are remembered as having replied. At the limit, those that are in no group are forgotten.
const MAX_RESPONSIVE: usize = 4096;

/// The result for a group of hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reachability<T> {
    /// None has ever replied.
    #[default]
    Unknown,
    /// This one replied in the last round.
    Reached(T),
    /// Some have replied before, but none in the last round.
    Lost,
}

/// Selects one host of each group to probe per round, and all of them while that one is silent. Pure.
#[derive(Debug)]
pub struct Groups<T> {
    /// Each group's result, and the number of its rounds.
    groups: BTreeMap<Vec<T>, (Reachability<T>, u32)>,
    /// The hosts that have ever replied, so that a fault is also noticed just after a group has changed.
    responsive: BTreeSet<T>,
}

impl<T> Default for Groups<T> {
    fn default() -> Self {
        Groups {
            groups: BTreeMap::new(),
            responsive: BTreeSet::new(),
        }
    }
}

impl<T: Copy + Ord> Groups<T> {
    /// Evaluates the replies to the last round, if they are complete, and returns the hosts of these groups to probe next.
    pub fn round(&mut self, groups: BTreeSet<Vec<T>>, replies: Option<&BTreeSet<T>>) -> BTreeSet<T> {
        let before = std::mem::take(&mut self.groups);
        if self.responsive.len() > MAX_RESPONSIVE {
            let current: BTreeSet<&T> = groups.iter().flatten().collect();
            self.responsive.retain(|host| current.contains(host));
        }
        if let Some(replies) = replies {
            let replied = groups.iter().flatten().filter(|host| replies.contains(host));
            self.responsive.extend(replied);
        }
        let mut targets = BTreeSet::new();
        for hosts in groups {
            let (mut state, rounds) = before.get(&hosts).copied().unwrap_or_default();
            // The hosts of a new group have not been probed yet.
            let should_reply = rounds > 0 && hosts.iter().any(|host| self.responsive.contains(host));
            state = match replies.map(|replies| hosts.iter().find(|host| replies.contains(host))) {
                Some(Some(host)) => Reachability::Reached(*host),
                Some(None) if should_reply => Reachability::Lost,
                Some(None) | None => state,
            };
            match state {
                Reachability::Reached(host) => targets.extend([host]),
                Reachability::Unknown if !rounds.is_power_of_two() && !rounds.is_multiple_of(MAX_BACKOFF) => {}
                Reachability::Unknown | Reachability::Lost => targets.extend(&hosts),
            }
            self.groups.insert(hosts, (state, rounds.wrapping_add(1)));
        }
        targets
    }

    /// The result of the last round.
    pub fn reachability(&self, hosts: &[T]) -> Reachability<T> {
        self.groups.get(hosts).map(|(state, _)| *state).unwrap_or_default()
    }

    /// Whether the hosts have been probed, and none has ever replied.
    pub fn is_filtered(&self, hosts: &[T]) -> bool {
        matches!(self.groups.get(hosts), Some((Reachability::Unknown, 2..)))
    }
}

/// Pings [`Groups`] of hosts.
#[derive(Debug)]
pub struct Pinger {
    /// Raw sockets. `UdpSocket` only lends them a safe `recv_from`.
    ipv4: UdpSocket,
    ipv6: Option<UdpSocket>,
    groups: Groups<IpAddr>,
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
            groups: Groups::default(),
            was_congested: false,
        })
    }

    /// Evaluates the replies to the last round, and pings these groups. Does not block.
    pub fn round(&mut self, groups: BTreeSet<Vec<IpAddr>>) {
        let replies = self.replies().filter(|_| !self.was_congested);
        let targets = self.groups.round(groups, replies.as_ref());
        self.was_congested = targets.into_iter().any(|host| self.is_buffer_full_after_ping(host));
    }

    /// The results of the last round.
    pub fn groups(&self) -> &Groups<IpAddr> {
        &self.groups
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

#[cfg(test)]
mod tests {
    use super::*;

    fn round(groups: &mut Groups<u8>, hosts: &[u8], replies: &[u8]) -> Reachability<u8> {
        let replies = replies.iter().copied().collect();
        groups.round(BTreeSet::from([hosts.to_vec()]), Some(&replies));
        groups.reachability(hosts)
    }

    #[test]
    fn changed_group_is_lost_if_one_of_its_hosts_has_replied_before() {
        for (changed, expected) in [([2, 4], Reachability::Lost), ([3, 4], Reachability::Unknown)] {
            let groups = &mut Groups::default();
            assert_eq!(round(groups, &[1, 2, 3], &[]), Reachability::Unknown);
            assert_eq!(round(groups, &[1, 2, 3], &[1, 2]), Reachability::Reached(1));
            assert_eq!(round(groups, &changed, &[1]), Reachability::Unknown);
            assert_eq!(round(groups, &changed, &[]), expected);
        }
    }
}
