//! The replicated record of a route's pool: its weighted targets in each generation, and the effect of health checks.

pub(crate) mod ramp;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::{Target, Weighted};
use guideway_plan::pin::PoolNumber;
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::probe::CheckTarget;

pub use self::ramp::Ramp;

/// Weighted targets in canonical order, each once.
pub type WeightedList = Arc<[Weighted]>;

/// The pool of one route's rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolRecord {
    /// Identifies the pool in pins.
    pub number: PoolNumber,
    /// The generation in which `active` took effect.
    pub since: u64,
    /// The active generation's list.
    pub active: WeightedList,
    /// The prepared generation's list, if it differs.
    pub prepared: Option<WeightedList>,
    /// The list queued for the next generation.
    pub waiting: Option<WeightedList>,
    /// Earlier lists that grace periods refer to, oldest first.
    pub past: Vec<Past>,
    /// Endpoints that may have sessions without being in a table, ascending: draining and standby ones.
    pub draining: Arc<[SocketAddr]>,
    /// The idle timeout of pinned flows and affinity entries, in milliseconds.
    pub idle_ms: u64,
    /// Health exclusions, flap damping and slow start.
    pub health: PoolHealth,
}

impl PoolRecord {
    /// The latest desired list, even if not active yet. Its endpoints accept new sessions.
    pub fn wanted(&self) -> &WeightedList {
        let later = self.waiting.as_ref().or(self.prepared.as_ref());
        later.unwrap_or(&self.active)
    }

    /// Whether an endpoint is active, pending, draining or excluded as unhealthy.
    pub fn knows(&self, endpoint: SocketAddr) -> bool {
        let later = self.prepared.iter().chain(&self.waiting);
        let mut lists = std::iter::once(&self.active).chain(later);
        lists.any(|list| names(list, endpoint))
            || self.draining.binary_search(&endpoint).is_ok()
            || self.health.down.binary_search(&endpoint).is_ok()
            // Recovered, but not yet back in the list.
            || self.health.out.iter().any(|watched| watched.endpoint == endpoint)
    }
}

/// A pool's health exclusions, flap damping and slow start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolHealth {
    /// The targets that the desired list excludes.
    pub out: BTreeSet<CheckTarget>,
    /// Times of health-only changes within `DAMPING_MS`, oldest first; at most `MAX_TURNS`.
    pub turns: Vec<UnixMillis>,
    /// When the deferred health change may be applied, if there is one.
    pub damped: Option<UnixMillis>,
    /// Unhealthy endpoints that are still in the desired list but get no new sessions, ascending.
    pub masked: Arc<[SocketAddr]>,
    /// Endpoints in slow start.
    pub ramp: Ramp,
    /// DOWN endpoints, ascending.
    pub down: Arc<[SocketAddr]>,
    /// DOWN endpoints whose TCP sessions are closed, ascending.
    pub closing: Arc<[SocketAddr]>,
}

impl PoolHealth {
    /// The maximum number of table changes that health checks cause within the damping window.
    pub const MAX_TURNS: usize = 6;

    /// The window of the rate limit on health changes.
    const DAMPING_MS: u64 = 60_000;

    /// Expires old health changes, and returns whether the rate limit allows another.
    pub fn may_change(&mut self, now: UnixMillis, limit: usize) -> bool {
        self.turns.retain(|turn| after(*turn, PoolHealth::DAMPING_MS) > now);
        self.turns.len() < limit
    }

    /// When the rate limit frees its next slot.
    pub fn next_change_at(&self) -> Option<UnixMillis> {
        self.turns.first().map(|turn| after(*turn, PoolHealth::DAMPING_MS))
    }

    /// Records a health change. Above the limit the oldest is dropped, since it no longer determines the next free
    /// slot.
    pub fn record_change(&mut self, now: UnixMillis) {
        let beyond = (self.turns.len() + 1).saturating_sub(PoolHealth::MAX_TURNS);
        self.turns.drain(..beyond);
        self.turns.push(now);
    }

    /// The pool's next timer.
    pub fn next(&self) -> Option<UnixMillis> {
        self.damped.or(self.ramp.next)
    }

    /// Defers the change from the list `now` to the list `due`.
    pub fn damp(&mut self, now: &[Weighted], due: &[Weighted]) {
        self.damped = self.next_change_at();
        self.masked = endpoints(now).filter(|address| !names(due, *address)).collect();
    }
}

/// A formerly active endpoint list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    /// The first generation with this list.
    pub since: u64,
    /// The last generation with this list.
    pub through: u64,
    /// The targets and their weights.
    pub weighted: WeightedList,
}

impl Past {
    /// Whether this list was active in `generation`.
    pub fn is_of(&self, generation: u64) -> bool {
        self.since <= generation && generation <= self.through
    }
}

/// Whether a list contains an endpoint.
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
