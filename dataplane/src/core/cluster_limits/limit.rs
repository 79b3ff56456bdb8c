//! One cluster-wide limit on one node: admission within the share, and waiting for a larger one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::counts::Counts;
use super::peers::View;
use super::share::{Share, Situation};
use super::{Definition, INTERVAL, LimitKey, Status, Usage};
use crate::core::time::Micros;

/// The weight of one attempt. It halves every [`INTERVAL`], so an attempt attracts spare capacity for a second.
const ATTEMPT: u32 = 16;
/// For this long after a round has confirmed that the cluster is full, sessions are refused without another.
const OVERLOAD: Duration = Duration::from_millis(100);
/// Clients that are examined for expiry in each round.
const EXPIRY_SLICE: usize = 256;

/// One limit. `client` is [`ALL_CLIENTS`](super::ALL_CLIENTS) unless it is per client.
#[derive(Debug)]
pub struct Limit {
    definition: Definition,
    /// For a per-client limit, the size of `shares` up to which this node adds to it.
    max_clients: Option<usize>,
    counts: Counts,
    /// The clients for which some node needs more than its base share.
    shares: BTreeMap<IpAddr, Share>,
    /// The combined budget of this node and the peers with a lease.
    capacity: u32,
    base_share: u32,
    /// The base share is usable once this round is confirmed, since the peers may have taken it.
    first_round: u64,
    next_round: u64,
    confirmed: u64,
    decayed: Micros,
    is_urgent: bool,
    overflows: u64,
}

/// The verdict on a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It counts; a connection until [`Limit::leave`].
    Admitted,
    /// This node's share is used up. It waits until [`Limit::retry`] decides, or until [`Limit::cancel`].
    Waiting(Wait),
    /// The cluster is at the limit.
    Refused,
}

/// The state of a waiting session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// It is refused only on reports that are newer than its arrival.
    round: u64,
    /// It is refused only while more sessions than this wait.
    queue: u32,
}

impl Limit {
    pub(super) fn new(definition: Definition, next_round: u64) -> Limit {
        Limit {
            definition,
            max_clients: None,
            counts: Counts::new(),
            shares: BTreeMap::new(),
            capacity: definition.limit,
            base_share: 0,
            first_round: next_round,
            next_round,
            confirmed: 0,
            decayed: Micros(0),
            is_urgent: true,
            overflows: 0,
        }
    }

    /// Decides on a new session. Up to `queue` sessions keep waiting while the cluster is at the limit.
    pub fn enter(&mut self, client: IpAddr, queue: u32, now: Micros) -> Admission {
        let used = self.attempt(client, now);
        let waiting = self.shares.get(&client).map_or(0, |share| share.waiting);
        if used.saturating_add(waiting) < self.granted(client) {
            return self.admit(client, now);
        }
        let (capacity, round) = (self.capacity, self.next_round);
        let Some(share) = self.negotiate(client) else {
            return self.overflow(client, used, now);
        };
        share.attempts = share.attempts.max(ATTEMPT);
        let (is_full, is_queued) = (used.saturating_add(share.used_elsewhere) >= capacity, waiting < queue);
        let has_no_chance = used.saturating_add(waiting) >= capacity || (is_full && now < share.overloaded_until);
        if has_no_chance && !is_queued {
            share.refusals = share.refusals.saturating_add(1);
            return Admission::Refused;
        }
        share.waiting += 1;
        if !(is_full && is_queued) {
            share.awaited_round = round;
            self.is_urgent = true;
        }
        let queue = if is_queued { u32::MAX } else { queue };
        Admission::Waiting(Wait { round, queue })
    }

    /// Decides on a session that cannot wait. Beyond the share it is admitted if the last reports leave room, which
    /// other nodes may use at the same moment.
    pub(crate) fn enter_at_once(&mut self, client: IpAddr, now: Micros) -> Admission {
        let (used, capacity) = (self.attempt(client, now), self.capacity);
        if used < self.granted(client) {
            return self.admit(client, now);
        }
        let Some(share) = self.negotiate(client) else {
            return self.overflow(client, used, now);
        };
        share.attempts = share.attempts.max(ATTEMPT);
        if share.is_contended || used.saturating_add(share.used_elsewhere) >= capacity {
            share.refusals = share.refusals.saturating_add(1);
            return Admission::Refused;
        }
        self.is_urgent = true;
        self.admit(client, now)
    }

    /// Counts a connection that was admitted elsewhere, beyond the limit if need be.
    pub fn readmit(&mut self, client: IpAddr, now: Micros) {
        if self.definition.rate.is_some() {
            return;
        }
        if self.used(client, now) >= self.granted(client) || self.max_clients.is_none() {
            self.negotiate(client);
        }
        self.admit(client, now);
    }

    /// Decides again on a waiting session.
    pub fn retry(&mut self, client: IpAddr, wait: Wait, now: Micros) -> Admission {
        let used = self.used(client, now);
        let Some(share) = self.shares.get_mut(&client) else {
            return Admission::Refused;
        };
        if used < share.granted {
            share.waiting -= 1;
            return self.admit(client, now);
        }
        let is_full = used.saturating_add(share.used_elsewhere) >= self.capacity;
        if !is_full || self.confirmed < wait.round || share.waiting <= wait.queue {
            return Admission::Waiting(wait);
        }
        share.waiting -= 1;
        share.refusals = share.refusals.saturating_add(1);
        share.overloaded_until = now.after(OVERLOAD);
        Admission::Refused
    }

    /// A waiting session has ended.
    pub fn cancel(&mut self, client: IpAddr) {
        if let Some(share) = self.shares.get_mut(&client) {
            share.waiting = share.waiting.saturating_sub(1);
        }
    }

    /// An admitted session has ended. Returns whether another waits for its place.
    pub fn leave(&mut self, client: IpAddr) -> bool {
        if self.definition.rate.is_some() {
            return false;
        }
        self.counts.remove(client);
        self.shares.get(&client).is_some_and(|share| share.waiting > 0)
    }

    /// Whether the next round should begin early.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    pub(super) fn redefine(&mut self, definition: Definition, max_clients: Option<usize>) {
        self.is_urgent |= self.definition != definition;
        (self.definition, self.max_clients) = (definition, max_clients);
    }

    /// Follows the peers' reports. `round` is the one that is beginning, if any.
    pub(super) fn update(
        &mut self,
        key: &LimitKey,
        view: &View<'_>,
        (round, next_round): (Option<u64>, u64),
        now: Micros,
    ) {
        let reports = view.nodes.iter().filter_map(|member| member.usages(key));
        let usable = self.usable_base_share();
        for (client, _) in reports.flatten().filter(|(_, usage)| usage.is_active) {
            self.shares.entry(*client).or_insert_with(|| Share::new(usable));
        }
        self.capacity = view.capacity(self.definition.limit);
        self.base_share = view.base_share(self.definition.limit, &view.nodes[view.own]);
        (self.confirmed, self.next_round) = (view.confirmed, next_round);
        if self.confirmed >= self.first_round {
            self.first_round = 0;
        }
        let decays = now.since(self.decayed) >= INTERVAL;
        if decays {
            self.decayed = now;
            self.counts.expire(EXPIRY_SLICE, &self.definition, now);
        }
        self.is_urgent = false;
        let mut shares = std::mem::take(&mut self.shares);
        shares.retain(|client, share| {
            if decays {
                (share.attempts, share.refusals) = (share.attempts / 2, share.refusals / 2);
            }
            self.update_share((*client, share), (key, view), round, now)
        });
        self.shares = shares;
    }

    pub(super) fn usages(&mut self, now: Micros) -> BTreeMap<IpAddr, Usage> {
        let unreported = self.unreported();
        let usages = self.shares.iter().map(|(client, share)| {
            let used = self.counts.used(*client, &self.definition, share.granted, now);
            (*client, share.usage(used, self.base_share, unreported))
        });
        usages.collect()
    }

    pub(super) fn add_to(&mut self, status: &mut Status) {
        status.negotiated_clients += self.max_clients.map_or(0, |_| self.shares.len());
        status.waiting += self.shares.values().map(|share| u64::from(share.waiting)).sum::<u64>();
        status.overflows += std::mem::take(&mut self.overflows);
    }

    /// Returns whether the share is still needed. Once no node claims more than its base share, all have theirs again.
    fn update_share(
        &mut self,
        (client, share): (IpAddr, &mut Share),
        (key, view): (&LimitKey, &View<'_>),
        round: Option<u64>,
        now: Micros,
    ) -> bool {
        let used = self.counts.used(client, &self.definition, share.granted, now);
        let mut is_at_rest = true;
        let nodes = view.nodes.iter().enumerate().map(|(index, member)| {
            let claim = view.base_share(self.definition.limit, member);
            let usage = if index == view.own {
                share.usage(used, claim, self.unreported())
            } else {
                let reported = member.usages(key).and_then(|usages| usages.get(&client));
                reported.copied().unwrap_or(Usage {
                    claim,
                    ..Usage::default()
                })
            };
            is_at_rest &= usage.used <= claim && usage.waiting == 0 && usage.attempts == 0;
            usage
        });
        let nodes: Vec<Usage> = nodes.collect();
        let departed = if self.definition.survives {
            view.departed_usage(key, client)
        } else {
            0
        };
        self.is_urgent |= share.update(&Situation {
            nodes: &nodes,
            own: view.own,
            capacity: self.capacity.saturating_sub(departed),
            resting_share: (is_at_rest && departed == 0).then_some(self.base_share),
            confirmed: view.confirmed,
            round,
        });
        share.used_elsewhere = share.used_elsewhere.saturating_add(departed);
        // A bucket must not go on leaking under a share that it has given up.
        self.counts.used(client, &self.definition, share.granted, now);
        departed > 0 || nodes.iter().any(|node| node.is_active)
    }

    /// Notes an attempt, and returns what the client uses.
    fn attempt(&mut self, client: IpAddr, now: Micros) -> u32 {
        let share = match self.max_clients {
            Some(_) => self.shares.get_mut(&client),
            None => self.negotiate(client),
        };
        if let Some(share) = share {
            share.attempts = share.attempts.saturating_add(ATTEMPT);
        }
        self.used(client, now)
    }

    /// The client's share, which is added if there is room.
    fn negotiate(&mut self, client: IpAddr) -> Option<&mut Share> {
        if self.max_clients.is_some_and(|most| self.shares.len() >= most) {
            return self.shares.get_mut(&client);
        }
        let usable = self.usable_base_share();
        Some(self.shares.entry(client).or_insert_with(|| Share::new(usable)))
    }

    /// Limits a client on this node alone.
    fn overflow(&mut self, client: IpAddr, used: u32, now: Micros) -> Admission {
        self.overflows += 1;
        if used < self.capacity {
            self.admit(client, now)
        } else {
            Admission::Refused
        }
    }

    fn admit(&mut self, client: IpAddr, now: Micros) -> Admission {
        let granted = self.granted(client);
        self.counts.add(client, &self.definition, granted, now);
        Admission::Admitted
    }

    fn used(&mut self, client: IpAddr, now: Micros) -> u32 {
        let granted = self.granted(client);
        self.counts.used(client, &self.definition, granted, now)
    }

    fn granted(&self, client: IpAddr) -> u32 {
        let share = self.shares.get(&client);
        share.map_or(self.usable_base_share(), |share| share.granted)
    }

    fn usable_base_share(&self) -> u32 {
        if self.first_round == 0 { self.base_share } else { 0 }
    }

    /// The usage up to which the peers need not hear of it.
    fn unreported(&self) -> u32 {
        self.max_clients.map_or(0, |_| self.base_share)
    }
}
