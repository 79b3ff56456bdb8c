//! Finds the listeners whose clients the host's firewall drops, from the first packets that the program samples: the SYNs for the proxy
//! (`bpf/proxied.h`), and the SYNs and datagrams that would open a flow in mode Auto (`bpf/firewall.h`).
//!
//! A firewall may be meant to admit only some clients. So a listener that has had clients is named only if one of those is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::node::Protocol;

use super::{Engine, Floods, Inputs, now};
use crate::abi::{self, Key, listener_flag};
use crate::kernel::Kernel;
use crate::lifetime::SECOND;

/// So many samples in a row, over so long, must be unanswered.
const MISSES: u32 = 3;
const SPAN: i64 = 2 * SECOND;
/// How long a listener is named after its last unanswered SYN.
const MEMORY: i64 = 30 * SECOND;
/// The clients of a listener that are remembered, and the listeners; further ones are not watched.
const CLIENTS: usize = 8;
const MAX_LISTENERS: usize = 16_384;

/// A listener whose samples are unanswered.
pub(crate) struct UnansweredListener {
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
    /// One of the clients.
    pub(crate) client: IpAddr,
    /// Whether the program has waited for its packets, which then only the firewall can have kept.
    pub(crate) is_forwarded: bool,
}

/// The latest distinct clients of a listener.
#[derive(Default)]
pub(super) struct RecentClients(VecDeque<IpAddr>);

impl RecentClients {
    pub(super) fn add(&mut self, client: IpAddr) {
        if self.0.front() != Some(&client) {
            self.0.retain(|other| *other != client);
            self.0.truncate(CLIENTS - 1);
            self.0.push_front(client);
        }
    }
}

#[derive(Default)]
pub(super) struct SynSamples(BTreeMap<(SocketAddr, Protocol), Samples>);

#[derive(Default)]
struct Samples {
    /// The clients that the host has answered.
    answered: RecentClients,
    unanswered: Option<Unanswered>,
}

#[derive(Clone, Copy)]
struct Unanswered {
    count: u32,
    first: i64,
    last: i64,
    /// The first of the clients that was answered before, or any if none ever was.
    client: Option<IpAddr>,
}

impl Samples {
    /// `forwarded` has the clients of a forwarded listener's flows, which other nodes may have admitted.
    fn sampled(&mut self, client: IpAddr, forwarded: Option<&RecentClients>, now: i64) {
        let before = self.unanswered.filter(|before| now < before.last + MEMORY);
        let lists = [Some(&self.answered), forwarded].into_iter().flatten();
        let mut known = lists.flat_map(|clients| &clients.0).peekable();
        let is_expected = known.peek().is_none() || known.any(|other| *other == client);
        self.unanswered = Some(Unanswered {
            count: before.map_or(1, |before| before.count.saturating_add(1)),
            first: before.map_or(now, |before| before.first),
            last: now,
            client: (before.and_then(|before| before.client)).or(is_expected.then_some(client)),
        });
    }

    fn answered(&mut self, client: IpAddr) {
        self.unanswered = None;
        self.answered.add(client);
    }

    /// A client that is dropped.
    fn dropped(&self, now: i64) -> Option<IpAddr> {
        let is_lasting =
            |run: &Unanswered| run.count >= MISSES && run.last >= run.first + SPAN && now < run.last + MEMORY;
        self.unanswered.filter(is_lasting)?.client
    }
}

/// The ID of a listener whose first packets the program passes through the firewall.
fn forwarded_listener(kernel: &Kernel, (address, protocol): (SocketAddr, Protocol)) -> Option<u32> {
    let listener = kernel
        .listeners
        .get(&Key::new(address, abi::protocol_number(protocol)))?;
    (listener.flags & listener_flag::BEHIND_FIREWALL != 0).then_some(listener.id)
}

impl SynSamples {
    pub(super) fn note(&mut self, (kernel, floods): (&Kernel, &Floods), inputs: &Inputs, event: &abi::Event) {
        let (client, listener) = (event.tuple.source().ip(), event.tuple.destination());
        let key = (listener, event.tuple.protocol());
        let is_full = self.0.len() >= MAX_LISTENERS && !self.0.contains_key(&key);
        // The nodes probe each other's listeners.
        if is_full || !inputs.listens_on(listener) || inputs.peer_addresses().contains(&client) {
            return;
        }
        let forwarded = forwarded_listener(kernel, key).and_then(|id| floods.recent_clients(id));
        let samples = self.0.entry(key).or_default();
        match event.kind {
            abi::event::SYN => samples.sampled(client, forwarded, now()),
            _ => samples.answered(client),
        }
    }
}

impl Inputs {
    fn listens_on(&self, socket: SocketAddr) -> bool {
        let mut ports = self.services.iter().flat_map(|services| services.ports(socket.ip()));
        self.cluster.held.contains(&socket.ip()) && ports.any(|ports| ports.contains(&socket.port()))
    }
}

impl Engine {
    pub(crate) fn unanswered_listeners(&mut self) -> Vec<UnansweredListener> {
        let Some(running) = &mut self.running else {
            return Vec::new();
        };
        let (all, kernel) = (&mut running.syn_samples.0, &running.program.kernel);
        all.retain(|(listener, _), _| self.inputs.listens_on(*listener));
        let mut unanswered = Vec::new();
        for (&(address, protocol), samples) in all.iter() {
            let Some(client) = samples.dropped(now()) else {
                continue;
            };
            unanswered.push(UnansweredListener {
                address,
                protocol,
                client,
                is_forwarded: forwarded_listener(kernel, (address, protocol)).is_some(),
            });
        }
        unanswered
    }

    /// Starts the count of a proxied listener again, whose SYNs are unanswered for another reason.
    pub(crate) fn clear_unanswered(&mut self, listener: &UnansweredListener) {
        let samples = self
            .running
            .as_mut()
            .and_then(|running| running.syn_samples.0.get_mut(&(listener.address, listener.protocol)));
        samples.into_iter().for_each(|samples| samples.unanswered = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_is_named_if_it_answers_nobody_or_drops_a_known_client() {
        let [known, unknown] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let mut samples = Samples::default();
        let run = |samples: &mut Samples, client, seconds: std::ops::Range<i64>| {
            seconds
                .clone()
                .for_each(|second| samples.sampled(client, None, second * SECOND));
            samples.dropped(seconds.end * SECOND)
        };
        assert_eq!(run(&mut samples, known, 0..2), None);
        assert_eq!(run(&mut samples, known, 2..3), Some(known));
        assert_eq!(samples.dropped(3 * SECOND + MEMORY), None);
        samples.answered(known);
        assert_eq!(run(&mut samples, unknown, 4..9), None);
        assert_eq!(run(&mut samples, known, 9..10), Some(known));
    }

    #[test]
    fn node_that_takes_over_knows_the_clients_of_the_flows() {
        let [known, unknown] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let mut forwarded = RecentClients::default();
        forwarded.add(known);
        for (client, expected) in [(unknown, None), (known, Some(known))] {
            let mut samples = Samples::default();
            (0..3).for_each(|second| samples.sampled(client, Some(&forwarded), second * SECOND));
            assert_eq!(samples.dropped(3 * SECOND), expected);
        }
    }
}
