//! Decides from single UDP flows that their endpoint is gone. Pure.
//!
//! A flow counts against its endpoint if an ICMP error refuses it, or if its first datagram stays unanswered although the route's
//! endpoints usually answer. Any reply of the endpoint, to any flow, ends the count. Open flows that fall silent do not count, since
//! tunnels and media streams do that by themselves.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::core::time::Micros;

/// How long a first datagram may wait for its reply. Kernel forwarding reports a reply up to a second late.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a flow counts.
const MEMORY: Duration = Duration::from_secs(30);
/// The most flows of one client address that are kept, and the most of all.
const OF_CLIENT: usize = 16;
const FLOWS: usize = 64;

/// The flows that have had no reply since the endpoint's last one, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Evidence(Vec<Suspect>);

#[derive(Clone, Copy, Debug)]
struct Suspect {
    client: SocketAddr,
    since: Micros,
    is_refused: bool,
}

impl Suspect {
    fn is_overdue(&self, now: Micros) -> bool {
        now.since(self.since) >= TIMEOUT
    }
}

impl Evidence {
    /// Notes a flow's first datagram, or its refusal. Returns whether that is the first refusal of the client's address.
    pub(crate) fn add(&mut self, client: SocketAddr, is_refused: bool, needed: u32, now: Micros) -> bool {
        self.0.retain(|suspect| now.since(suspect.since) < MEMORY);
        let own = || self.0.iter().filter(|suspect| suspect.client.ip() == client.ip());
        let (is_first, of_client) = (is_refused && !own().any(|suspect| suspect.is_refused), own().count());
        let has_room = of_client < OF_CLIENT.max(needed as usize) && self.0.len() < FLOWS.max(2 * needed as usize);
        let since = now;
        if let Some(known) = self.0.iter_mut().find(|suspect| suspect.client == client) {
            known.is_refused |= is_refused;
        } else if has_room {
            self.0.push(Suspect {
                client,
                since,
                is_refused,
            });
        } else if let Some(other) = self.0.iter_mut().rfind(|suspect| is_refused && !suspect.is_refused) {
            *other = Suspect {
                client,
                since,
                is_refused,
            };
        }
        is_first
    }

    /// Ends the count. Returns how many flows had waited in vain.
    pub(crate) fn clear(&mut self, now: Micros) -> usize {
        self.0.drain(..).filter(|suspect| suspect.is_overdue(now)).count()
    }

    /// Whether at least `needed` flows count, from more than one client address.
    pub(crate) fn is_conclusive(&self, needed: u32, expects_replies: bool, now: Micros) -> bool {
        let mut clients = self.failed_clients(expects_replies, now);
        let has_enough = clients.clone().count() >= needed as usize;
        has_enough && clients.next().is_some_and(|first| clients.any(|other| other != first))
    }

    /// The client address of `needed` flows that count. Call it if the evidence is not conclusive.
    pub(crate) fn lone_client(&self, needed: u32, expects_replies: bool, now: Micros) -> Option<IpAddr> {
        self.failed_clients(expects_replies, now)
            .nth((needed as usize).saturating_sub(1))
    }

    /// Starts that client's count again. One of its flows stays, so that a second client still makes the evidence conclusive.
    pub(crate) fn keep_newest(&mut self) {
        self.0.drain(..self.0.len().saturating_sub(1));
    }

    /// The client address of each flow that counts.
    fn failed_clients(&self, expects_replies: bool, now: Micros) -> impl Iterator<Item = IpAddr> + Clone {
        let counts = move |suspect: &&Suspect| {
            now.since(suspect.since) < MEMORY && (suspect.is_refused || (expects_replies && suspect.is_overdue(now)))
        };
        self.0.iter().filter(counts).map(|suspect| suspect.client.ip())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// `flows` flows from each of `clients` addresses, at the start.
    fn evidence(clients: u8, flows: u16, is_refused: bool) -> Evidence {
        let mut evidence = Evidence::default();
        for (host, port) in (0..clients).flat_map(|host| (0..flows).map(move |port| (host, port))) {
            evidence.add(([10, 0, 0, host], port).into(), is_refused, 5, Micros(0));
        }
        evidence
    }

    #[test]
    fn several_clients_are_needed_and_silence_counts_only_where_replies_are_usual() {
        for (clients, flows, is_refused, expects_replies, second, expected) in [
            (5, 1, true, false, 0, true),
            (4, 1, true, true, 9, false),
            (2, 500, true, false, 0, true),
            (1, 500, true, true, 9, false),
            (5, 1, false, true, 1, false),
            (5, 1, false, true, 2, true),
            (99, 9, false, false, 9, false),
            (5, 1, true, true, 30, false),
        ] {
            let found = evidence(clients, flows, is_refused).is_conclusive(5, expects_replies, Micros(second * SECOND));
            assert_eq!(
                found, expected,
                "{clients} {flows} {is_refused} {expects_replies} {second}"
            );
        }
    }

    #[test]
    fn refusals_find_room_among_flows_that_expect_no_reply() {
        let mut evidence = evidence(200, 1, false);
        assert!((200..205).all(|host| evidence.add(([10, 0, 0, host], 1).into(), true, 5, Micros(0))));
        assert!(evidence.0.len() == FLOWS && evidence.is_conclusive(5, false, Micros(0)));
        assert_eq!(evidence.clear(Micros(2 * SECOND)), FLOWS);
        assert!(!evidence.is_conclusive(5, true, Micros(2 * SECOND)));
    }
}
