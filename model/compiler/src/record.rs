//! The replicated record of a route's pool: its weighted targets in each generation, and the effect of health checks.

pub(crate) mod ramp;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::{Target, Weighted};
use guideway_plan::pin::PoolNumber;
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::probe::Watched;

pub use self::ramp::Ramp;

/// Weighted targets in canonical order, each once.
pub type WeightedList = Arc<[Weighted]>;

/// The pool of one route's rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolRecord {
    /// 0 below [`State::TWO_PHASES`].
    pub number: PoolNumber,
    /// The generation that was active when `active` became what it is.
    pub since: u64,
    /// What the active generation says.
    pub active: WeightedList,
    /// What the prepared generation says, if it says otherwise.
    pub prepared: Option<WeightedList>,
    /// What the next generation is to say, if it cannot be prepared yet.
    pub waiting: Option<WeightedList>,
    /// What generations said that a grace names, the oldest first.
    pub past: Vec<Past>,
    /// Endpoints that may have sessions without being in a table, ascending: draining and standby ones.
    pub draining: Arc<[SocketAddr]>,
    /// How long what stands behind a pin can be silent, in milliseconds.
    pub idle_ms: u64,
    /// What health does to it.
    pub health: PoolHealth,
}

impl PoolRecord {
    /// What is wanted by now, active or not: endpoints in it take new sessions.
    pub fn wanted(&self) -> &WeightedList {
        let later = self.waiting.as_ref().or(self.prepared.as_ref());
        later.unwrap_or(&self.active)
    }

    /// Whether an endpoint is in the set, comes into it, is being drained, or is out of it for its health.
    pub fn knows(&self, endpoint: SocketAddr) -> bool {
        let later = self.prepared.iter().chain(&self.waiting);
        let mut lists = std::iter::once(&self.active).chain(later);
        lists.any(|list| names(list, endpoint))
            || self.draining.binary_search(&endpoint).is_ok()
            || self.health.down.binary_search(&endpoint).is_ok()
            // On its way back in.
            || self.health.out.iter().any(|watched| watched.endpoint == endpoint)
    }
}

/// What health does to a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolHealth {
    /// What what is wanted leaves out.
    pub out: BTreeSet<Watched>,
    /// When what is wanted last changed for nothing but health: the latest last, each within [`Pools::DAMPING_MS`]; at most
    /// [`State::HEALTH_TURNS`].
    pub turns: Vec<UnixMillis>,
    /// Until when no more such change is made; `None` where none waits for it.
    pub damped: Option<UnixMillis>,
    /// Endpoints that what is wanted names although they should be out: they take no new session. Ascending.
    pub masked: Arc<[SocketAddr]>,
    /// Endpoints that what is wanted gives a part of their weight.
    pub ramp: Ramp,
    /// Endpoints that are agreed to be down, ascending.
    pub down: Arc<[SocketAddr]>,
    /// Those whose TCP sessions are closed, ascending.
    pub closing: Arc<[SocketAddr]>,
}

impl PoolHealth {
    /// The maximum number of table changes that health checks cause within the damping window.
    pub const MAX_TURNS: usize = 6;

    /// How long a change for health counts against the bound, in milliseconds.
    const DAMPING_MS: u64 = 60_000;

    /// Whether what is wanted may change for health once more, if it has changed fewer than `most` times; forgets changes that
    /// count no longer.
    pub fn may_turn(&mut self, now: UnixMillis, most: usize) -> bool {
        self.turns.retain(|turn| after(*turn, PoolHealth::DAMPING_MS) > now);
        self.turns.len() < most
    }

    /// When one change more may be made than by now.
    pub fn next_turn(&self) -> Option<UnixMillis> {
        self.turns.first().map(|turn| after(*turn, PoolHealth::DAMPING_MS))
    }

    /// Notes that such a change is made. Where it is one more than counts, the oldest no longer says when there is room again.
    pub fn note_turn(&mut self, now: UnixMillis) {
        let beyond = (self.turns.len() + 1).saturating_sub(PoolHealth::MAX_TURNS);
        self.turns.drain(..beyond);
        self.turns.push(now);
    }

    /// When it is to be looked at again, though nothing else happens.
    pub fn next(&self) -> Option<UnixMillis> {
        self.damped.or(self.ramp.next)
    }

    /// Puts a change off from the list `now` to the list `due`.
    pub fn damp(&mut self, now: &[Weighted], due: &[Weighted]) {
        self.damped = self.next_turn();
        self.masked = endpoints(now).filter(|address| !names(due, *address)).collect();
    }
}

/// What a pool once said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    /// The first generation that said so.
    pub since: u64,
    /// The last.
    pub through: u64,
    /// The targets and their weights.
    pub weighted: WeightedList,
}

impl Past {
    /// Whether this is what a generation said.
    pub fn is_of(&self, generation: u64) -> bool {
        self.since <= generation && generation <= self.through
    }
}

/// Whether a list names an endpoint.
pub fn names(list: &[Weighted], endpoint: SocketAddr) -> bool {
    let target = Target::Endpoint(endpoint);
    list.binary_search_by(|weighted| weighted.target.cmp(&target)).is_ok()
}

/// The endpoints of a list, ascending.
pub fn endpoints(list: &[Weighted]) -> impl Iterator<Item = SocketAddr> {
    list.iter().filter_map(|weighted| match weighted.target {
        Target::Endpoint(address) => Some(address),
        Target::Reject(_) => None,
    })
}
