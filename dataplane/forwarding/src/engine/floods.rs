//! Counts each listener's flows, tells the program how many more it may create, and follows floods (`docs/concepts/floods.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::SystemTime;

use aya::maps::MapError;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::{ListenerName, Pool};
use guideway_plan::values::ForwardingMode;

use super::flow_table::tracked::Tracked;
use super::listeners::{accept_limit, endpoints};
use super::namespace_shares::{count_exceeded, fragment_interval};
use super::services::Service;
use super::syn_samples::RecentClients;
use super::{Inputs, Program, now};
use crate::abi::{
    Allowance, FOR_HALF_OPEN, FOR_SLOTS, Flow, PortSpan, SPARE, Usage, allowance_flag, config_flag, flag,
};
use crate::cookies;
use crate::lifetime::{SECOND, nanoseconds};
use crate::samples::Samples;
use crate::shares::{self, Pressure};

/// A flow that is freed this soon without having been assured counts for about as long again. Otherwise SYNs that are followed by resets
/// would cost records, but never fill a budget.
const SHORT_LIFE: i64 = 2 * SECOND;
/// The part of those that a sweep forgets, and how soon after the last one that did.
const DECAY: i64 = 10;
const DECAY_INTERVAL: i64 = 3 * SECOND / 20;
/// How long after a flood its cookies are accepted.
const COOKIE_MEMORY: i64 = 128 * SECOND;
/// However low a listener's limits are, it may have this many half-open flows.
const FEWEST_HALF_OPEN: i64 = 64;
/// Reading a listener's counts is a system call. Those without flows take turns, in groups of this size and in at most so many groups.
const IDLE_GROUP: usize = 64;
const MAX_IDLE_GROUPS: usize = 10;
/// The SYN of a flow that began with a cookie is repeated this often.
const RETRANSMISSION: i64 = SECOND;

#[derive(Default)]
pub(super) struct Floods {
    /// By listener ID.
    listeners: BTreeMap<u32, Share>,
    /// Flows that are not assured, of any listener.
    half_open: i64,
    used_slots: i64,
    /// Like [`Share::usage`] and [`Share::next_usage`], for what is borrowed.
    spare: Usage,
    next_spare: Usage,
    sweeps: usize,
    decayed: i64,
    /// Whether the allowances were last written without any flow or flood.
    is_at_rest: bool,
    /// What the cookie keys in the kernel were derived from.
    keys: Option<([u8; 16], u64)>,
    /// Whether a listener's pressure has changed, so that its flows must be judged again.
    pub(super) needs_full_sweep: bool,
}

#[derive(Default)]
struct Share {
    name: Option<Arc<ListenerName>>,
    divisor: u32,
    most_half_open: i64,
    /// How long after a flood it may have connections without a flow.
    memory: i64,
    /// By budget.
    used: [i64; 2],
    short_lived: i64,
    /// The program's counts before the last sweep, and before the one that is under way.
    usage: Usage,
    next_usage: Usage,
    pressure: Pressure,
    is_nearly_full: bool,
    /// Whether this sweep has freed a half-open flow that timed out while the listener was nearly full.
    has_expired_early: bool,
    /// Whether the program has reported a shortage since the last sweep.
    is_sampled: bool,
    flooded_until: i64,
    samples: Samples,
    clients: RecentClients,
}

impl Floods {
    /// The last clients that have had a flow of a listener on any node.
    pub(super) fn recent_clients(&self, listener: u32) -> Option<&RecentClients> {
        self.listeners.get(&listener).map(|share| &share.clients)
    }

    /// Brings the counts up to date with a flow.
    pub(super) fn count(&mut self, tracked: &mut Tracked, flow: &Flow, listener: impl FnOnce() -> Option<u32>) {
        if tracked.listener == SPARE
            && let Some(listener) = listener()
        {
            self.add(tracked, -1);
            tracked.listener = listener;
            self.add(tracked, 1);
            if let Some(share) = self.listeners.get_mut(&listener) {
                share.clients.add(flow.mapping.client.source().ip());
            }
        }
        if tracked.is_unassured == flow.is_assured() {
            self.add(tracked, -1);
            tracked.is_unassured = !flow.is_assured();
            self.add(tracked, 1);
        }
    }

    /// Stops counting a flow whose slot is freed at this age.
    pub(super) fn release(&mut self, tracked: &Tracked, age: i64) {
        self.add(tracked, -1);
        if tracked.is_unassured
            && let Some(share) = self.listeners.get_mut(&tracked.listener)
        {
            share.short_lived += i64::from(age < SHORT_LIFE);
            share.has_expired_early |= age >= SHORT_LIFE && share.is_nearly_full;
        }
    }

    fn add(&mut self, tracked: &Tracked, amount: i64) {
        let half_open = amount * i64::from(tracked.is_unassured);
        self.half_open += half_open;
        if let Some(share) = self.listeners.get_mut(&tracked.listener) {
            share.used[FOR_SLOTS] += amount;
            share.used[FOR_HALF_OPEN] += half_open;
        }
    }

    /// Whether a listener has nearly used up its half-open flows, and whether it is under pressure.
    pub(super) fn state(&self, listener: u32) -> (bool, bool) {
        let share = self.listeners.get(&listener);
        share.map_or((false, false), |share| (share.is_nearly_full, share.pressure.is_on()))
    }

    pub(super) fn sample(&mut self, listener: u32, source: IpAddr) {
        if let Some(share) = self.listeners.get_mut(&listener) {
            share.samples.add(source);
            share.is_sampled = true;
        }
    }

    /// The description of a listener's flood.
    pub(super) fn summary(&self, listener: u32) -> Option<&String> {
        self.listeners.get(&listener)?.samples.summary.as_ref()
    }

    pub(super) fn under_pressure(&self) -> usize {
        self.listeners.values().filter(|share| share.pressure.is_on()).count()
    }

    /// Sets the forwarded listeners, after their IDs are assigned.
    pub(super) fn program_shares(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        ids: &BTreeMap<Arc<ListenerName>, u32>,
    ) -> Result<(), MapError> {
        let namespaces: Vec<&str> = ids.keys().map(|name| name.namespace.as_str()).collect();
        let mut old = std::mem::take(&mut self.listeners);
        for ((name, id), divisor) in ids.iter().zip(shares::divisors(&namespaces)) {
            let share = old.remove(id).unwrap_or_default();
            let share = Share {
                name: Some(Arc::clone(name)),
                divisor,
                most_half_open: i64::MAX / 2,
                ..share
            };
            self.listeners.insert(*id, share);
        }
        for (service, pool) in inputs.forwarded() {
            let id = ids.get(&service.names.listener);
            if let Some(share) = id.and_then(|id| self.listeners.get_mut(id)) {
                share.most_half_open = share.most_half_open.min(most_half_open(program, inputs, service, pool));
                share.memory = memory(inputs, service, pool);
            }
        }
        let wanted = ids.values().chain([&SPARE]).map(|id| (*id, Usage::default()));
        // The mirror's copies stay zero, so it writes only new entries.
        program.kernel.usages.replace(wanted.collect())?;
        self.write_allowances(program)
    }

    /// Reads the program's counts. The sweep that follows finds every flow that they include.
    pub(super) fn begin_counting(&mut self, program: &Program) {
        let groups = self.listeners.len().div_ceil(IDLE_GROUP).clamp(1, MAX_IDLE_GROUPS);
        self.sweeps = self.sweeps.wrapping_add(1);
        for (index, (id, share)) in self.listeners.iter_mut().enumerate() {
            if !share.is_idle() || index % groups == self.sweeps % groups {
                share.next_usage = program.kernel.usages.read(id).unwrap_or(share.usage);
            }
        }
        self.next_spare = program.kernel.usages.read(&SPARE).unwrap_or(self.spare);
    }

    pub(super) fn end_counting(&mut self, program: &mut Program, inputs: &Inputs, used_slots: u32) {
        let (now, capacity) = (now(), program.max_half_open().into());
        let mut is_at_rest = used_slots == 0 && self.spare.taken == self.next_spare.taken;
        (self.used_slots, self.spare) = (used_slots.into(), self.next_spare);
        let decays = now >= self.decayed + DECAY_INTERVAL;
        if decays {
            self.decayed = now;
        }
        for share in self.listeners.values_mut() {
            if decays {
                share.short_lived = share.short_lived * (DECAY - 1) / DECAY;
            }
            let was_on = share.pressure.is_on();
            let is_flooded = share.name.as_ref().is_some_and(|name| inputs.flooded.contains(&**name));
            let has_taken = share.usage.taken != share.next_usage.taken;
            share.observe(now, capacity, is_flooded);
            is_at_rest &= !has_taken && share.is_idle() && share.short_lived == 0 && now >= share.flooded_until;
            self.needs_full_sweep |= share.pressure.is_on() != was_on;
        }
        let was_at_rest = std::mem::replace(&mut self.is_at_rest, is_at_rest);
        if !(was_at_rest && is_at_rest) {
            program.has_failed |= self.write_allowances(program).is_err();
        }
    }

    fn write_allowances(&mut self, program: &mut Program) -> Result<(), MapError> {
        let capacities = [program.kernel.slots.len(), program.max_half_open()].map(i64::from);
        if self.listeners.is_empty() {
            return program.kernel.allowances.replace(BTreeMap::new());
        }
        let short_lived: i64 = self.listeners.values().map(|share| share.short_lived).sum();
        let used = [self.used_slots, self.half_open + short_lived];
        let rooms = [FOR_SLOTS, FOR_HALF_OPEN].map(|budget| {
            let listeners = self.listeners.values();
            let listeners: Vec<(u32, i64)> = listeners.map(|share| (share.divisor, share.in_use(budget))).collect();
            shares::divide(capacities[budget], used[budget], &listeners)
        });
        let spare = Allowance {
            own: [FOR_SLOTS, FOR_HALF_OPEN].map(|budget| self.spare.taken[budget] + rooms[budget].spare),
            ..Allowance::default()
        };
        let (mut wanted, now) = (BTreeMap::from([(SPARE, spare)]), now());
        for (index, (id, share)) in self.listeners.iter_mut().enumerate() {
            let (half_open, room, taken) = (share.in_use(FOR_HALF_OPEN), &rooms[FOR_HALF_OPEN], share.usage.taken);
            let limit = share.most_half_open.min(half_open + room.own[index] + room.spare);
            let is_nearly_full = share.pressure.is_on() || half_open * 4 > limit * 3;
            self.needs_full_sweep |= is_nearly_full && !share.is_nearly_full;
            share.is_nearly_full = is_nearly_full;
            let allowance = Allowance {
                own: [FOR_SLOTS, FOR_HALF_OPEN].map(|budget| taken[budget] + rooms[budget].own[index]),
                most: [i64::MAX, taken[FOR_HALF_OPEN] + share.most_half_open - half_open],
                flags: u64::from(share.pressure.is_on()) * allowance_flag::UNDER_PRESSURE
                    + u64::from(now < share.flooded_until) * allowance_flag::WAS_FLOODED,
                fragment_interval_ns: fragment_interval(share.divisor),
            };
            wanted.insert(*id, allowance);
        }
        program.kernel.allowances.replace(wanted)
    }

    /// Writes the keys of this epoch and the last. Returns the flags of the program's settings that go with them.
    pub(super) fn program_cookie_keys(&mut self, program: &mut Program, inputs: &Inputs) -> Result<u32, MapError> {
        let Some(secret) = inputs.cookie_secret else {
            return Ok(0);
        };
        let epoch = cookies::epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        if self.keys != Some((secret, epoch)) {
            for epoch in [epoch.wrapping_sub(1), epoch] {
                (program.kernel.cookie_keys).set(u32::from(epoch % 2 == 1), &cookies::key(&secret, epoch), 0)?;
            }
            self.keys = Some((secret, epoch));
        }
        Ok(config_flag::HAS_COOKIES + u32::from(epoch % 2 == 1) * config_flag::ODD_EPOCH)
    }
}

impl Share {
    /// Takes the counts of the sweep that has just ended.
    fn observe(&mut self, now: i64, capacity: i64, is_flooded_elsewhere: bool) {
        let before = std::mem::replace(&mut self.usage, self.next_usage);
        if let Some(name) = &self.name {
            count_exceeded(&name.namespace, &before, &self.usage);
        }
        let attempts = self.usage.attempts - before.attempts;
        self.is_sampled = attempts > 0;
        let threshold = (self.most_half_open.min(capacity) / 4).max(1);
        // Early expiry can keep a steady flood just within the budget, so that every packet finds room and is replicated. A peer
        // frees the replicas too, but creates no flows.
        let is_creating = self.usage.taken[FOR_HALF_OPEN] > before.taken[FOR_HALF_OPEN];
        let is_sustained = std::mem::take(&mut self.has_expired_early) && is_creating;
        let successes = self.usage.successes - before.successes;
        (self.pressure).observe(now, attempts.max(is_sustained.into()), successes, threshold);
        if self.pressure.is_on() {
            self.samples.observe(now, attempts);
        } else if self.usage.sampled + SECOND < now {
            self.samples = Samples::default();
        }
        if self.pressure.is_on() || is_flooded_elsewhere || self.usage.last_stray != before.last_stray {
            self.flooded_until = now + self.memory;
        }
    }

    fn is_idle(&self) -> bool {
        self.used == [0; 2] && !self.is_sampled && !self.pressure.is_on()
    }

    fn in_use(&self, budget: usize) -> i64 {
        self.used[budget] + if budget == FOR_HALF_OPEN { self.short_lived } else { 0 }
    }
}

impl Program {
    /// A client that got a cookie does not retransmit its SYN, so this does, and the program redispatches as it would for the client.
    /// Returns when that is due next.
    pub(super) fn retransmit_syn(&mut self, flow: &Flow, now: i64) -> i64 {
        // Only the node that accepted the cookie knows the client's timestamp.
        if !flow.is_pending() || flow.was_taken_over() || flow.ifindex == 0 {
            return i64::MAX;
        }
        if flow.has(flag::REFUSED) || now >= flow.seen + RETRANSMISSION {
            let frame = [&cookies::syn(flow)[..], &flow.ifindex.to_ne_bytes()].concat();
            if let Err(error) = self.kernel.run("retransmit", &frame) {
                tracing::debug!(%error, "failed to repeat a SYN");
            }
        }
        flow.seen + RETRANSMISSION
    }
}

/// The half-open flows beyond which a flood would use up something else than the table.
fn most_half_open(program: &Program, inputs: &Inputs, service: &Service, pool: &Pool) -> i64 {
    let (is_nat, guard) = (service.mode == ForwardingMode::Nat, &service.settings.guard);
    let ports = is_nat.then(|| {
        let ready = endpoints(service, pool).filter(|(entry, _)| pool.is_ready(*entry));
        let part = if service.affinity_seconds() > 0 { 4 } else { 2 };
        let of_listener = inputs.nat_ports(service.address).map(|ports| ports.count);
        let of_pool = |endpoint| inputs.port_capacity(&program.sources, service.address, endpoint);
        let capacity = |endpoint| i64::from(of_listener.unwrap_or_else(|| of_pool(endpoint)));
        let all = ready
            .map(|(_, endpoint)| capacity(endpoint.ip()))
            .reduce(|sum, one| sum + one);
        all.unwrap_or_else(|| capacity(service.address)) / part
    });
    // With cookies, spoofed SYNs count toward no limit.
    let has_cookies = is_nat && service.names.socket.protocol == Protocol::Tcp && inputs.cookie_secret.is_some();
    let connections = [guard.connections, guard.connections_per_route, accept_limit(service)]
        .into_iter()
        .flatten();
    let per_second = guard.rate.map(|rate| {
        let amount = i64::try_from(rate.amount).unwrap_or(i64::MAX);
        amount.saturating_mul(SECOND) / nanoseconds(rate.period).max(1)
    });
    let limits = connections.map(|limit| i64::from(limit) / 2).chain(per_second);
    let most = limits.filter(|_| has_cookies).chain(ports).min();
    most.unwrap_or(i64::MAX).max(FEWEST_HALF_OPEN)
}

/// A DirectReturn connection without a flow lasts as long as one with a flow would.
fn memory(inputs: &Inputs, service: &Service, pool: &Pool) -> i64 {
    if service.mode == ForwardingMode::Nat || service.names.socket.protocol == Protocol::Udp {
        return COOKIE_MEMORY;
    }
    let of_backends = pool
        .ready()
        .filter_map(|entry| service.backend_settings(entry)?.tcp_idle_timeout);
    let own = service.settings.tcp_idle_timeout.unwrap_or(inputs.config.idle_timeout);
    nanoseconds(of_backends.fold(own, Ord::max))
}

/// The reserved ports of the NAT listeners that have an endpoint in common with another.
pub(super) fn reserved_ports(inputs: &Inputs) -> BTreeMap<SocketKey, PortSpan> {
    let mut first: BTreeMap<(Protocol, SocketAddr), &Service> = BTreeMap::new();
    let mut sharing: BTreeSet<(SocketKey, &str)> = BTreeSet::new();
    for (service, pool) in inputs
        .forwarded()
        .filter(|(service, _)| service.mode == ForwardingMode::Nat)
    {
        for (_, endpoint) in endpoints(service, pool) {
            let other = *first
                .entry((service.names.socket.protocol, endpoint))
                .or_insert(service);
            if other.names.socket != service.names.socket {
                sharing.extend([other, service].map(|one| (one.names.socket, one.names.listener.namespace.as_str())));
            }
        }
    }
    let (sockets, namespaces): (Vec<SocketKey>, Vec<&str>) = sharing.into_iter().unzip();
    sockets.into_iter().zip(shares::reserved_ports(&namespaces)).collect()
}
