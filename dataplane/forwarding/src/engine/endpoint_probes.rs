//! Probes endpoints with TCP SYNs, from the node's own address and from its NAT source addresses.
//!
//! A SYN-ACK is an answer, whatever the route's protocol. So is a reset, if the node's own address gets one too. The handshake
//! is never completed, so the server sees nothing.
//!
//! New connections may wait for the first result, so until then an endpoint is probed five times as often, and from each of its source
//! addresses in turn.
//!
//! A node that holds the source address keeps the answers of its own endpoints, so it probes those for its peers too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::plan::Pool;
use guideway_plan::values::ForwardingMode;

use super::listeners::endpoints;
use super::services::Service;
use super::source_choice::SourceChoice;
use super::{Inputs, Program, now, random};
use crate::abi::{self, FIRST_PORT, TCP_SYN};
use crate::lifetime::SECOND;
use crate::packets;

/// Endpoints probed from source addresses in one round; the others wait for the next.
const AT_ONCE: usize = 512;
pub(super) const UNANSWERED_INTERVAL: i64 = SECOND;
const ANSWERED_INTERVAL: i64 = 10 * SECOND;
/// A host has about this many of its ports probed in that interval, but each port at least every [`LONGEST_INTERVAL`]. When one is
/// missed, all are probed.
const PORTS_PER_INTERVAL: usize = 10;
const LONGEST_INTERVAL: i64 = 120 * SECOND;
/// The time between the probes of an endpoint that has no result yet; less than a tick.
const FIRST_INTERVAL: i64 = SECOND / 8;
/// An endpoint that has answered no address for this long after its first probe is not waited for.
const FIRST_SILENCE: i64 = SECOND;
/// Probes in a row without an answer, while the endpoint answers the node's own address, after which a source counts as blocked.
pub(super) const MISSES: u32 = 4;
/// The same for each node, if ECMP spreads the answers over all of them.
const MISSES_PER_NODE: u32 = 12;

/// An endpoint, with the listener's address if that is the source.
type ProbeKey = (SocketAddr, Option<IpAddr>);

/// The result of probing from a NAT source address. The greatest of a listener's endpoints is that of the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// The endpoint answers no address.
    Silent,
    Answered,
    /// It is too early to tell, or this node does not hold the source address.
    Pending,
    /// The endpoint answers the node's own address, but not this source.
    Blocked(SocketAddr, IpAddr),
}

#[derive(Default)]
pub(crate) struct EndpointProbes {
    nat: BTreeMap<ProbeKey, SourceProbe>,
    next_round: i64,
    /// Where the last round reached [`AT_ONCE`]. The next begins there, so that silent endpoints keep no other waiting.
    resume_at: Option<ProbeKey>,
    /// Whether the plan or the addresses have changed since the last round.
    is_outdated: bool,
    /// Whether a probe has no result yet.
    has_pending: bool,
    /// Whether a probe has got another result since [`EndpointProbes::take_news`].
    has_news: bool,
    /// The endpoints of the last [`Running::probe_endpoints`], and whether each has answered.
    requested: BTreeMap<SocketAddr, bool>,
}

struct SourceProbe {
    /// Selects one of the node's source addresses. It advances with each answer.
    turn: usize,
    /// Its port is below those that NAT allocates. It is kept while it gets answers, since with ECMP it decides where they arrive.
    from: SocketAddr,
    due: i64,
    /// The longest pause after an answer.
    longest_pause: i64,
    /// When it was last sent.
    sent: i64,
    /// When the endpoint counts as silent; `None` once it has answered any address.
    silent_at: Option<i64>,
    is_pending: bool,
    /// Whether the node's own address got an answer beside the pending probe.
    is_reachable: bool,
    /// Whether the node's own address, and whether the source address, got a reset for the pending probe.
    is_own_reset: bool,
    is_source_reset: bool,
    misses: u32,
    /// Probes since the last answer.
    unanswered: u32,
    is_blocked: bool,
    /// Unlike `is_blocked`, it outlasts a time in which the endpoint answers nobody.
    evidence: Evidence,
    /// Whether a listener without a fallback depends on it.
    is_required: bool,
}

impl EndpointProbes {
    pub(super) fn answered(&self) -> impl Iterator<Item = SocketAddr> {
        let answered = self.requested.iter().filter(|(_, has_answered)| **has_answered);
        answered.map(|(endpoint, _)| *endpoint)
    }

    /// The endpoints that answer the node's own address but not its address from a source pool, each with that address. Another
    /// node has another one, whereas moving a listener's address would not help.
    pub(super) fn blocked(&self) -> impl Iterator<Item = (SocketAddr, IpAddr)> {
        let blocked = self
            .nat
            .iter()
            .filter(|((_, listener), probe)| listener.is_none() && probe.is_required && probe.is_blocked);
        blocked.map(|((endpoint, _), probe)| (*endpoint, probe.from.ip()))
    }

    /// The endpoints that have answered, and now answer no address of the node.
    pub(super) fn lost(&self) -> impl Iterator<Item = SocketAddr> {
        let is_lost = |probe: &SourceProbe| {
            probe.evidence == Evidence::Answered && probe.unanswered >= MISSES && probe.misses == 0
        };
        (self.nat.iter()).filter_map(move |((endpoint, _), probe)| is_lost(probe).then_some(*endpoint))
    }

    /// The endpoints whose probes have a result, and whether they answer the source address.
    pub(super) fn results(&self) -> impl Iterator<Item = (SocketAddr, bool)> {
        self.nat
            .iter()
            .filter_map(|((endpoint, _), probe)| match probe.evidence {
                Evidence::Answered => Some((*endpoint, true)),
                Evidence::Blocked(..) => Some((*endpoint, false)),
                Evidence::Pending | Evidence::Silent => None,
            })
    }

    pub(super) fn evidence(&self, inputs: &Inputs, service: &Service, pool: &Pool) -> Evidence {
        let each =
            keys(inputs, service, pool).map(|key| self.nat.get(&key).map_or(Evidence::Pending, |probe| probe.evidence));
        each.max().unwrap_or(Evidence::Silent)
    }

    /// Sends a SYN to each endpoint from the node's own address.
    pub(crate) fn probe_endpoints(&mut self, program: &mut Program, inputs: &Inputs, endpoints: &BTreeSet<SocketAddr>) {
        let is_local = |endpoint: &SocketAddr| program.routes.host.addresses.contains(&endpoint.ip());
        self.requested = endpoints
            .iter()
            .map(|endpoint| (*endpoint, is_local(endpoint)))
            .collect();
        endpoints
            .iter()
            .for_each(|endpoint| program.send_syn(inputs, None, *endpoint));
    }

    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Has the next [`EndpointProbes::probe_from_sources`] look for new endpoints and source addresses.
    pub(super) fn expect_changes(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn probe_from_sources(&mut self, program: &mut Program, inputs: &Inputs) {
        let now = now();
        if now >= self.next_round {
            self.next_round = now + UNANSWERED_INTERVAL;
        } else if !self.has_pending && !self.is_outdated {
            return;
        }
        let choice = Arc::clone(&program.sources);
        if std::mem::take(&mut self.is_outdated) {
            self.follow_plan(&choice, inputs, now);
        }
        let due = (self.nat.iter()).filter(|(_, probe)| probe.due <= now || probe.evidence == Evidence::Pending);
        let mut due = Vec::from_iter(due.map(|(key, _)| *key));
        let served = self
            .resume_at
            .take()
            .map_or(0, |next| due.partition_point(|key| *key < next));
        due.rotate_left(served);
        let (mut sent, mut missed_hosts, nodes) = (0, BTreeSet::new(), answering_nodes(inputs));
        for key @ (endpoint, listener) in due {
            if sent == AT_ONCE {
                self.resume_at = Some(key);
                break;
            }
            let sources = sources_of(&choice, inputs, endpoint, listener.as_ref());
            let Some(probe) = self.nat.get_mut(&key).filter(|_| !sources.is_empty()) else {
                continue;
            };
            let (evidence, unanswered) = (probe.evidence, probe.unanswered);
            sent += usize::from(probe.step(program, inputs, (endpoint, sources), nodes, now));
            self.has_news |= probe.evidence != evidence;
            if evidence == Evidence::Answered && (unanswered, probe.unanswered) == (0, 1) {
                missed_hosts.insert(endpoint.ip());
            }
        }
        self.has_pending = self.resume_at.is_some();
        for ((endpoint, _), probe) in &mut self.nat {
            self.has_pending |= probe.evidence == Evidence::Pending;
            if probe.longest_pause > ANSWERED_INTERVAL && missed_hosts.contains(&endpoint.ip()) {
                probe.due = probe.due.min(self.next_round);
            }
        }
    }

    /// Adds and removes probes. One that has lost its source address starts over.
    fn follow_plan(&mut self, choice: &SourceChoice, inputs: &Inputs, now: i64) {
        let wanted = wanted_probes(inputs);
        let mut before = std::mem::take(&mut self.nat).into_iter().peekable();
        let mut probes = Vec::with_capacity(wanted.len());
        for of_host in wanted.chunk_by(|((one, _), _), ((other, _), _)| one.ip() == other.ip()) {
            let rounds = i64::try_from(of_host.len().div_ceil(PORTS_PER_INTERVAL)).unwrap_or(1);
            for &(key @ (endpoint, listener), is_required) in of_host {
                let sources = sources_of(choice, inputs, endpoint, listener.as_ref());
                let Some(first) = sources.first() else { continue };
                while before.next_if(|(other, _)| *other < key).is_some() {}
                let known = before.next_if(|(other, probe)| *other == key && sources.contains(&probe.from.ip()));
                let mut probe = known.map_or_else(|| SourceProbe::new(*first, now), |(_, probe)| probe);
                probe.is_required = is_required;
                probe.longest_pause = ((2 * rounds - 1) * ANSWERED_INTERVAL).min(LONGEST_INTERVAL);
                // Its node may have a new result.
                if inputs.host_with_source(endpoint, *first).is_some() {
                    probe.due = now;
                }
                probes.push((key, probe));
            }
        }
        self.nat = probes.into_iter().collect();
    }

    pub(super) fn endpoint_answered(&mut self, program: &mut Program, inputs: &Inputs, answer: &abi::Event) {
        let (endpoint, to) = (answer.tuple.source(), answer.tuple.destination());
        let is_own = answer.ack.wrapping_sub(1) == program.probe_sequence(to, endpoint);
        let (choice, mut is_probed) = (Arc::clone(&program.sources), false);
        let (is_reset, is_local) = (
            answer.tcp_flags & TCP_SYN == 0,
            program.routes.host.addresses.contains(&endpoint.ip()),
        );
        let of_endpoint = self
            .nat
            .range_mut((endpoint, None)..)
            .take_while(|((other, _), _)| *other == endpoint);
        for ((_, listener), probe) in of_endpoint {
            is_probed = true;
            if !is_own {
                continue;
            }
            let is_to_source = probe.from.ip() == to.ip();
            if !is_to_source {
                probe.reached();
                probe.is_own_reset = is_reset;
            } else if is_reset {
                (probe.from, probe.is_source_reset) = (to, true);
                // A firewall may reject only this address.
                if !probe.is_reachable {
                    program.send_syn(inputs, None, endpoint);
                }
            }
            let is_closed = probe.is_source_reset && (probe.is_own_reset || is_local);
            if is_closed || (is_to_source && !is_reset) {
                let sources = listener.map_or(choice.of(endpoint.ip()), |_| &[]);
                self.has_news |= probe.evidence != Evidence::Answered;
                if probe.answered(if is_to_source { to } else { probe.from }, sources, now()) {
                    probe.send(program, inputs, endpoint, answering_nodes(inputs));
                }
            }
        }
        // With ECMP it may be the answer to another node's probe, which needs its reset too.
        if !(is_own || is_probed) {
            return;
        }
        if let Some(has_answered) = self.requested.get_mut(&endpoint) {
            *has_answered |= is_own;
        }
        if let Some(path) = program
            .routes
            .path(endpoint.ip())
            .filter(|_| answer.tcp_flags & TCP_SYN != 0)
        {
            program
                .kernel
                .inject(&packets::reset(to, endpoint, answer.ack, None), path.hop);
        }
    }
}

impl SourceProbe {
    fn new(source: IpAddr, now: i64) -> SourceProbe {
        SourceProbe {
            turn: 0,
            from: SocketAddr::new(source, reserved_port()),
            due: now,
            longest_pause: ANSWERED_INTERVAL,
            sent: now,
            silent_at: None,
            is_pending: false,
            is_reachable: false,
            is_own_reset: false,
            is_source_reset: false,
            misses: 0,
            unanswered: 0,
            is_blocked: false,
            evidence: Evidence::Pending,
            is_required: false,
        }
    }

    /// Returns whether it has sent a probe. `sources` is not empty.
    fn step(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        (endpoint, sources): (SocketAddr, &[IpAddr]),
        nodes: u32,
        now: i64,
    ) -> bool {
        let is_local = (program.routes.endpoint_path(endpoint.ip())).is_some_and(|path| path.is_local());
        if let Some(host) = inputs.host_with_source(endpoint, sources[0]).filter(|_| !is_local) {
            self.follow(endpoint, host.local_endpoints.get(&endpoint).copied());
            return false;
        }
        let has_no_result = self.evidence == Evidence::Pending;
        if self.due > now && now < self.sent + FIRST_INTERVAL {
            return false;
        }
        if is_local {
            self.reached();
        }
        let limit = if nodes > 1 && !is_local {
            MISSES_PER_NODE * nodes
        } else {
            MISSES
        };
        let was_missed = self.due <= now && self.advance(endpoint, sources, limit, now);
        if has_no_result && self.silent_at.is_some_and(|at| now >= at) {
            self.evidence = Evidence::Silent;
        }
        if was_missed || has_no_result {
            program.send_syn(inputs, None, endpoint);
        }
        self.send(program, inputs, endpoint, nodes);
        true
    }

    /// Evaluates the last probe and prepares the next. Returns whether the last was unanswered.
    fn advance(&mut self, endpoint: SocketAddr, sources: &[IpAddr], limit: u32, now: i64) -> bool {
        let was_missed = std::mem::replace(&mut self.is_pending, true);
        let is_reachable = std::mem::take(&mut self.is_reachable);
        (self.is_own_reset, self.is_source_reset) = (false, false);
        if !was_missed && !is_reachable && self.evidence == Evidence::Pending {
            self.silent_at = Some(now + FIRST_SILENCE);
        }
        self.misses = if was_missed && is_reachable {
            self.misses.saturating_add(1)
        } else {
            0
        };
        (self.is_blocked, self.due) = (self.misses >= limit, now + UNANSWERED_INTERVAL);
        self.unanswered = if was_missed {
            self.unanswered.saturating_add(1)
        } else {
            0
        };
        if self.is_blocked {
            self.evidence = Evidence::Blocked(endpoint, self.from.ip());
        } else if self.evidence == Evidence::Pending && self.misses == 0 && self.unanswered >= MISSES {
            self.evidence = Evidence::Silent;
        }
        let port = if was_missed { reserved_port() } else { self.from.port() };
        self.from = SocketAddr::new(sources[self.turn % sources.len()], port);
        was_missed
    }

    /// With ECMP each port's answer arrives at one of the `nodes`, so a probe without a result tries several.
    fn send(&mut self, program: &mut Program, inputs: &Inputs, endpoint: SocketAddr, nodes: u32) {
        self.sent = now();
        program.send_syn(inputs, Some(self.from), endpoint);
        for _ in (0..3 * (nodes - 1)).filter(|_| self.evidence == Evidence::Pending) {
            program.send_syn(inputs, Some(SocketAddr::new(self.from.ip(), reserved_port())), endpoint);
        }
    }

    /// Notes that the endpoint has answered another address.
    fn reached(&mut self) {
        (self.is_reachable, self.silent_at) = (true, None);
    }

    /// Takes the result of the endpoint's own node, if that has one.
    fn follow(&mut self, endpoint: SocketAddr, has_answered: Option<bool>) {
        (self.is_pending, self.is_blocked, self.unanswered) = (false, false, 0);
        self.evidence = match has_answered {
            Some(true) => Evidence::Answered,
            Some(false) => Evidence::Blocked(endpoint, self.from.ip()),
            None => self.evidence,
        };
    }

    /// Returns whether the first result still needs the answer to another of the `sources`.
    fn answered(&mut self, to: SocketAddr, sources: &[IpAddr], now: i64) -> bool {
        self.turn = self.turn.wrapping_add(self.is_pending.into());
        (self.from, self.silent_at, self.unanswered) = (to, None, 0);
        self.is_source_reset = false;
        if let Some(next) = sources.get(self.turn).filter(|_| self.evidence == Evidence::Pending) {
            self.from.set_ip(*next);
            return true;
        }
        self.evidence = Evidence::Answered;
        // At random, so that the ports of a host are spread over the time.
        let extra = i64::from(random::<u16>()) * (self.longest_pause - ANSWERED_INTERVAL) / i64::from(u16::MAX);
        (self.is_pending, self.is_blocked, self.due) = (false, false, now + ANSWERED_INTERVAL + extra);
        false
    }
}

/// The number of nodes at which the answers to this node's source addresses may arrive.
fn answering_nodes(inputs: &Inputs) -> u32 {
    if inputs.shares_sources() { inputs.rank().1 } else { 1 }
}

pub(super) fn reserved_port() -> u16 {
    let first = u16::try_from(FIRST_PORT).unwrap_or(u16::MAX);
    first / 2 + random::<u16>() % (first / 2)
}

/// The addresses from which this node can probe an endpoint.
fn sources_of<'a>(
    choice: &'a SourceChoice,
    inputs: &Inputs,
    endpoint: SocketAddr,
    listener: Option<&'a IpAddr>,
) -> &'a [IpAddr] {
    match listener {
        None => choice.of(endpoint.ip()),
        Some(address) if inputs.cluster.held.contains(address) && !inputs.cluster.unrouted.contains(address) => {
            std::slice::from_ref(address)
        }
        Some(_) => &[],
    }
}

/// The probes of the listeners that have NAT or may get it, in order, each with whether one of its listeners has no fallback.
fn wanted_probes(inputs: &Inputs) -> Vec<(ProbeKey, bool)> {
    let mut wanted = Vec::new();
    for (service, pool) in inputs
        .forwardable()
        .filter(|(service, _)| service.mode != ForwardingMode::DirectReturn && !service.preserves_client_address)
    {
        // A standby has none, and need not sort them.
        if !inputs.is_listener_source(service.address) || inputs.cluster.held.contains(&service.address) {
            wanted.extend(keys(inputs, service, pool).map(|key| (key, !service.is_auto)));
        }
    }
    wanted.sort_unstable_by_key(|(key, is_required)| (*key, !is_required));
    wanted.dedup_by_key(|(key, _)| *key);
    wanted
}

pub(super) fn keys<'a>(
    inputs: &Inputs,
    service: &'a Service,
    pool: &'a Pool,
) -> impl Iterator<Item = ProbeKey> + use<'a> {
    let source = Some(service.address).filter(|address| inputs.is_listener_source(*address));
    let ready = endpoints(service, pool).filter(|(entry, _)| pool.is_ready(*entry));
    ready.map(move |(_, endpoint)| (endpoint, source))
}
