//! Finds DirectReturn endpoints that lack the listener's address.
//!
//! The node sends a SYN for that address to the endpoint's MAC address. A host that has the address answers, with a SYN-ACK or a reset,
//! whatever the listener's protocol. The result only feeds the diagnosis.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::plan::{Entry, Pool};
use guideway_plan::values::ForwardingMode;

use super::listeners::endpoints;
use super::{Inputs, Program, now, random};
use crate::abi::{self, TCP_SYN};
use crate::lifetime::SECOND;
use crate::packets;

/// Probes sent in one round; the others wait for the next.
const AT_ONCE: usize = 256;
const UNANSWERED_INTERVAL: i64 = SECOND;
const ANSWERED_INTERVAL: i64 = 10 * SECOND;
/// Probes in a row without an answer, the one under way included, after which an endpoint is named.
const MISSES: u8 = 4;

#[derive(Default)]
pub(super) struct Probes {
    /// By the listener's address and the endpoint's.
    all: BTreeMap<(IpAddr, IpAddr), Probe>,
    /// The endpoint of each sequence number.
    by_sequence: BTreeMap<u32, IpAddr>,
    next_round: i64,
}

struct Probe {
    sequence: u32,
    due: i64,
    misses: u8,
    has_answered: bool,
}

fn is_translated(pool: &Pool, entry: u16) -> bool {
    matches!(pool.entries.get(usize::from(entry)), Some(Entry::Endpoint { upstream, .. }) if upstream.settings.is_translated_by_endpoint)
}

impl Probes {
    /// Whether an endpoint has missed its first probe, and has not answered the second yet.
    pub(super) fn has_never_answered(&self, address: IpAddr, endpoint: IpAddr) -> bool {
        let probe = self.all.get(&(address, endpoint));
        probe.is_some_and(|probe| !probe.has_answered && probe.misses >= 2)
    }

    pub(super) fn is_unanswered(&self, address: IpAddr, endpoint: IpAddr) -> bool {
        self.all
            .get(&(address, endpoint))
            .is_some_and(|probe| probe.misses >= MISSES)
    }

    pub(super) fn probe(&mut self, program: &mut Program, inputs: &Inputs) {
        let now = now();
        if now < self.next_round {
            return;
        }
        self.next_round = now + UNANSWERED_INTERVAL;
        let (mut wanted, mut sent) = (BTreeSet::new(), 0);
        for (service, pool) in inputs
            .forwarded()
            .filter(|(service, _)| service.mode == ForwardingMode::DirectReturn)
        {
            let ready = endpoints(service, pool)
                .filter(|(entry, _)| pool.is_ready(*entry) && inputs.cluster.holds(service.address))
                // kube-proxy answers neither for UDP ports nor to sources outside `loadBalancerSourceRanges`.
                .filter(|(entry, _)| !is_translated(pool, *entry));
            for (_, endpoint) in ready.filter(|(_, endpoint)| !inputs.avoided.contains(&(pool.id.clone(), *endpoint))) {
                let path = program.routes.path(endpoint.ip()).filter(|path| path.is_on_link);
                let Some((own, hop)) = path.and_then(|path| Some((path.own?, path.hop))) else {
                    continue;
                };
                let key = (service.address, endpoint.ip());
                wanted.insert(key);
                let probe = self.all.entry(key).or_insert_with(|| Probe {
                    sequence: random(),
                    due: now,
                    misses: 0,
                    has_answered: false,
                });
                if probe.due <= now && sent < AT_ONCE {
                    (probe.due, probe.misses, sent) =
                        (now + UNANSWERED_INTERVAL, probe.misses.saturating_add(1), sent + 1);
                    let (from, to) = (
                        SocketAddr::new(own, inputs.config.port),
                        SocketAddr::new(service.address, service.names.socket.port),
                    );
                    program.kernel.inject(&packets::syn(from, to, probe.sequence), hop);
                }
            }
        }
        self.all.retain(|key, _| wanted.contains(key));
        self.by_sequence = (self.all.iter())
            .map(|((_, endpoint), probe)| (probe.sequence, *endpoint))
            .collect();
    }

    pub(super) fn probe_answered(&mut self, program: &mut Program, answer: &abi::Event) {
        let (address, own) = (answer.tuple.source(), answer.tuple.destination());
        let Some(endpoint) = self.by_sequence.get(&answer.ack.wrapping_sub(1)).copied() else {
            return;
        };
        if let Some(probe) = self.all.get_mut(&(address.ip(), endpoint)) {
            (probe.due, probe.misses, probe.has_answered) = (now() + ANSWERED_INTERVAL, 0, true);
        }
        if let Some(path) = program
            .routes
            .path(endpoint)
            .filter(|_| answer.tcp_flags & TCP_SYN != 0)
        {
            program
                .kernel
                .inject(&packets::reset(own, address, answer.ack, None), path.hop);
        }
    }
}
