//! The desired state of a pool, derived from the objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_maglev::{Target, Weighted, flatten};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::probe::{CheckTarget, Exclusion};
use guideway_resources::resource::{AnyRoute, BackendTrafficPolicySpec, Failback, UdpBalancing};
use guideway_resources::settings::{Affinity, AffinityKind, Algorithm};
use guideway_status::backend_traffic;

use crate::record::{PoolRecord, Ramp, WeightedList, endpoints};
use crate::rounding;
pub use crate::share::Candidates;
use crate::share::{Share, StandbyEndpoints, kept_endpoints, shares};
use crate::steering::Steering;
use crate::view::CompilerView;

/// The default idle timeout of UDP flows.
const UDP_IDLE: Duration = Duration::from_secs(60);

/// The desired state of a pool.
pub struct DesiredPool {
    refs: Vec<DesiredShare>,
    steering: Steering,
    corrects_rounding: bool,
    /// Endpoints that may have sessions without being in a table, ascending: draining and standby ones.
    pub draining: Arc<[SocketAddr]>,
    /// The idle timeout of pinned flows and affinity entries, in milliseconds.
    pub idle_ms: u64,
    /// Whether an endpoint has a quorum, so that this depends on the health state.
    pub has_quorum: bool,
    /// Set if the route leads to a Backend with `singleWriter`.
    pub candidates: Option<Candidates>,
    deposed: Vec<SocketAddr>,
    /// Its client-IP affinity, if it has that.
    pub client_affinity: Option<ClientAffinity>,
}

/// The affinity group and failback settings of a pool with client-IP affinity.
pub struct ClientAffinity {
    /// The `namespace/name` of its affinity group.
    group: Option<String>,
    /// The setting of each standby endpoint.
    failback: BTreeMap<SocketAddr, Failback>,
    /// The draining endpoints that keep their clients.
    kept: BTreeSet<SocketAddr>,
}

impl ClientAffinity {
    fn of(state: &dyn CompilerView, route: &AnyRoute<'_>, shares: &[Share]) -> ClientAffinity {
        let policy = crate::group::affinity_policy(state, route);
        let group = policy.and_then(|policy| {
            Some(format!(
                "{}/{}",
                policy.metadata.namespace,
                policy.spec.affinity_group()?
            ))
        });
        let mut failback = BTreeMap::new();
        for share in shares {
            for address in share.standby.addresses() {
                failback.entry(address).or_insert(share.standby.settings.failback);
            }
        }
        let kept = kept_endpoints(state, &route.metadata.namespace, shares);
        ClientAffinity { group, failback, kept }
    }

    /// The group, and the endpoints for which `Pool::keeps_clients` holds in the compiled pool.
    pub fn eligible(self, record: &PoolRecord) -> (Option<String>, BTreeSet<SocketAddr>) {
        let standby = (self.failback.into_iter())
            .filter_map(|(address, failback)| (failback == Failback::Keep).then_some(address));
        let others = standby
            .chain(self.kept)
            .filter(|address| record.health.down.binary_search(address).is_err());
        let all = endpoints(record.wanted()).chain(others);
        (
            self.group,
            all.filter(|address| record.health.masked.binary_search(address).is_err())
                .collect(),
        )
    }
}

/// The desired state of one backendRef.
struct DesiredShare {
    weight: u64,
    targets: Vec<(Target, u64)>,
    /// Draining and standby endpoints: they are checked too.
    draining: Vec<SocketAddr>,
    standby: StandbyEndpoints,
    health: Option<Exclusion>,
    /// The slow-start window in milliseconds, if any.
    window_ms: Option<u64>,
}

impl DesiredPool {
    /// The health settings of each backendRef that has any.
    pub fn exclusions(&self) -> impl Iterator<Item = &Exclusion> {
        self.refs.iter().filter_map(|wanted| wanted.health.as_ref())
    }

    /// The pool's health-check targets.
    pub fn check_targets(&self) -> BTreeSet<CheckTarget> {
        let mut watched = BTreeSet::new();
        for wanted in &self.refs {
            let Some(health) = &wanted.health else { continue };
            for (target, weight) in &wanted.targets {
                if let (Target::Endpoint(endpoint), 1..) = (target.canonical(), *weight) {
                    watched.insert(health.check_target(endpoint));
                }
            }
            watched.extend(wanted.draining.iter().map(|endpoint| health.check_target(*endpoint)));
        }
        watched
    }

    /// The unhealthy targets to exclude from the tables.
    pub fn excluded(&self, is_down: impl Fn(&CheckTarget) -> bool) -> BTreeSet<CheckTarget> {
        let mut excluded = BTreeSet::new();
        for wanted in &self.refs {
            let Some(health) = &wanted.health else { continue };
            let endpoints = wanted.excluded(health, &is_down).into_iter();
            excluded.extend(endpoints.map(|endpoint| health.check_target(endpoint)));
        }
        excluded
    }

    /// `excluded`, plus draining endpoints that are down and whose sessions have a healthy alternative. Draining
    /// endpoints are in no table anyway.
    pub fn lost(
        &self,
        excluded: &BTreeSet<CheckTarget>,
        is_down: impl Fn(&CheckTarget) -> bool,
    ) -> BTreeSet<CheckTarget> {
        let is_any_up = self.refs.iter().any(|wanted| wanted.has_up(&is_down));
        let mut lost = excluded.clone();
        for wanted in &self.refs {
            if let Some(health) = &wanted.health
                && (is_any_up || health.panic_percent == Some(0))
            {
                let draining = wanted.draining.iter().map(|endpoint| health.check_target(*endpoint));
                lost.extend(draining.filter(|watched| is_down(watched)));
            }
        }
        lost
    }

    /// Whether excluding `out` instead of `due` leaves a backendRef without a usable endpoint: its targets change, and
    /// none that remains is up.
    pub fn starves(
        &self,
        out: &BTreeSet<CheckTarget>,
        due: &BTreeSet<CheckTarget>,
        is_down: impl Fn(&CheckTarget) -> bool,
    ) -> bool {
        self.refs.iter().filter(|wanted| wanted.weight > 0).any(|wanted| {
            let [now, later] = [out, due].map(|excluded| wanted.taking(excluded));
            let stays = |target: &&Target| later.contains(*target) && wanted.is_up(**target, &is_down);
            now != later && !now.iter().any(|target| stays(&target))
        })
    }

    /// The endpoints whose TCP sessions must be closed, ascending: some of those in `lost`, and those that a quorum has deposed.
    pub fn closing(&self, lost: &BTreeSet<CheckTarget>) -> Arc<[SocketAddr]> {
        let closes: Vec<&Exclusion> = self.exclusions().filter(|health| health.closes).collect();
        let checks = |watched: &CheckTarget| {
            closes
                .iter()
                .any(|health| health.check_target(watched.endpoint) == *watched)
        };
        let closing = lost.iter().filter(|watched| checks(watched));
        let mut closing: BTreeSet<SocketAddr> = closing.map(|watched| watched.endpoint).collect();
        closing.extend(&self.deposed);
        closing.into_iter().collect()
    }

    /// The slow-start window of each endpoint that is not excluded, in milliseconds.
    pub fn windows(&self, excluded: &BTreeSet<CheckTarget>) -> BTreeMap<SocketAddr, u64> {
        let mut windows = BTreeMap::new();
        for wanted in &self.refs {
            let Some(window_ms) = wanted.window_ms else { continue };
            for (target, weight) in &wanted.targets {
                if let (Target::Endpoint(endpoint), 1..) = (target.canonical(), *weight)
                    && takes(excluded, wanted.health.as_ref(), *target)
                {
                    windows.insert(endpoint, window_ms);
                }
            }
        }
        windows
    }

    /// The percentages that agents give their endpoints, where those are neither 0 nor 100.
    pub fn agent_weights(&self, weight_of: impl Fn(&CheckTarget) -> Option<u16>) -> BTreeMap<SocketAddr, u16> {
        let mut weights = BTreeMap::new();
        for wanted in &self.refs {
            let Some(health) = wanted.health.as_ref().filter(|health| health.has_agent()) else {
                continue;
            };
            for endpoint in wanted.primaries().chain(wanted.standby.addresses()) {
                let percent = weight_of(&health.check_target(endpoint)).filter(|percent| *percent > 0);
                weights.extend(percent.map(|percent| (endpoint, percent)));
            }
        }
        weights
    }

    /// [`DesiredPool::unsteered`], after the steering of a Rebalance.
    pub fn weighted(&self, excluded: &BTreeSet<CheckTarget>, ramp: &Ramp) -> WeightedList {
        let mut list = self.unsteered(excluded, ramp);
        self.steering.apply(&mut list);
        if self.corrects_rounding {
            rounding::correct(&mut list);
        }
        list.into()
    }

    /// The weighted endpoints after health exclusion, slow start and agent weights. Each backendRef keeps its share.
    pub fn unsteered(&self, excluded: &BTreeSet<CheckTarget>, ramp: &Ramp) -> Vec<Weighted> {
        let refs = self.refs.iter().map(|wanted| {
            let targets = wanted.members(excluded).into_iter();
            let starts = wanted.window_ms.is_some() && !ramp.is_over();
            let parts = |target: Target| match target.canonical() {
                Target::Endpoint(endpoint) if starts => ramp.parts(endpoint),
                Target::Endpoint(_) | Target::Reject(_) => 1,
            };
            let has_agent = wanted.health.as_ref().is_some_and(Exclusion::has_agent);
            let percent = |target: Target| match target.canonical() {
                Target::Endpoint(endpoint) if has_agent => ramp.agent_percent(endpoint),
                Target::Endpoint(_) | Target::Reject(_) => 1,
            };
            let targets =
                targets.map(|(target, weight)| (target, weight.saturating_mul(parts(target) * percent(target))));
            (wanted.weight, targets.collect())
        });
        let refs: Vec<(u64, Vec<(Target, u64)>)> = refs.collect();
        flatten(&refs)
    }

    /// The standby endpoints of all backendRefs.
    pub fn standby(&self) -> impl Iterator<Item = SocketAddr> {
        self.refs.iter().flat_map(|wanted| wanted.standby.addresses())
    }

    /// The standby endpoints and the checks of the primary endpoints, for each backendRef with `failback: Close`.
    pub fn closed_on_failback(&self) -> Vec<(Vec<SocketAddr>, Vec<CheckTarget>)> {
        let closing = self.refs.iter().filter(|wanted| {
            wanted.standby.settings.failback == Failback::Close && !wanted.standby.endpoints.is_empty()
        });
        let checked = closing.filter_map(|wanted| {
            let health = wanted.health.as_ref()?;
            let primaries = wanted.primaries().map(|endpoint| health.check_target(endpoint));
            Some((wanted.standby.addresses().collect(), primaries.collect()))
        });
        checked.collect()
    }
}

impl DesiredShare {
    /// Whether any endpoint that accepts new sessions is up.
    fn has_up(&self, is_down: impl Fn(&CheckTarget) -> bool) -> bool {
        let mut weighted = self.targets.iter().filter(|(_, weight)| self.weight > 0 && *weight > 0);
        let mut standby = self.standby.addresses().map(Target::Endpoint);
        weighted.any(|(target, _)| self.is_up(*target, &is_down)) || standby.any(|target| self.is_up(target, &is_down))
    }

    /// Its endpoints with weight that are not standby endpoints.
    fn primaries(&self) -> impl Iterator<Item = SocketAddr> {
        self.targets.iter().filter_map(|&(target, weight)| match target {
            Target::Endpoint(address) if weight > 0 => Some(address),
            Target::Endpoint(_) | Target::Reject(_) => None,
        })
    }

    /// The unhealthy endpoints to exclude. A healthy standby endpoint takes precedence over panic mode.
    fn excluded(&self, health: &Exclusion, is_down: impl Fn(&CheckTarget) -> bool) -> BTreeSet<SocketAddr> {
        let mut excluded = health.excluded(&self.targets, &is_down);
        if self.standby.endpoints.is_empty() {
            return excluded;
        }
        let is_out = |endpoint: &SocketAddr| is_down(&health.check_target(*endpoint));
        let (down, up): (Vec<SocketAddr>, Vec<SocketAddr>) = self.standby.addresses().partition(is_out);
        if !up.is_empty() && self.primaries().all(|endpoint| is_out(&endpoint)) {
            excluded.extend(self.primaries());
        }
        let panics = up.is_empty() && self.primaries().next().is_none() && health.panic_percent != Some(0);
        if !panics {
            excluded.extend(down);
        }
        excluded
    }

    /// Its targets in the tables while `excluded` is left out: the standby endpoints if no primary one with weight remains.
    fn members(&self, excluded: &BTreeSet<CheckTarget>) -> Vec<(Target, u64)> {
        let health = self.health.as_ref().filter(|_| !excluded.is_empty());
        let mut members = self.targets.clone();
        members.retain(|(target, _)| takes(excluded, health, *target));
        if members.iter().all(|(_, weight)| *weight == 0) {
            let is_usable = |address: SocketAddr| takes(excluded, health, Target::Endpoint(address));
            members.extend(self.standby.replacements(is_usable));
        }
        members
    }

    /// The targets that get new sessions, given `excluded`.
    fn taking(&self, excluded: &BTreeSet<CheckTarget>) -> BTreeSet<Target> {
        let weighted = self.members(excluded).into_iter().filter(|(_, weight)| *weight > 0);
        weighted.map(|(target, _)| target).collect()
    }

    fn is_up(&self, target: Target, is_down: impl Fn(&CheckTarget) -> bool) -> bool {
        match (target.canonical(), &self.health) {
            (Target::Endpoint(endpoint), Some(health)) => !is_down(&health.check_target(endpoint)),
            (Target::Endpoint(_), None) => true,
            (Target::Reject(_), _) => false,
        }
    }
}

/// Whether a target is not excluded.
fn takes(excluded: &BTreeSet<CheckTarget>, health: Option<&Exclusion>, target: Target) -> bool {
    match (health, target.canonical()) {
        (Some(health), Target::Endpoint(endpoint)) => !excluded.contains(&health.check_target(endpoint)),
        (None, _) | (_, Target::Reject(_)) => true,
    }
}

/// The desired state of the pool of a route's first rule. `originates_tls` says whether BackendTLSPolicies apply.
pub fn desired_pool(state: &dyn CompilerView, route: &AnyRoute<'_>, originates_tls: bool) -> DesiredPool {
    let mut shares = shares(state, route, originates_tls, None);
    for share in &mut shares {
        share.draining.extend(share.standby.addresses());
    }
    let draining: BTreeSet<SocketAddr> = shares.iter().flat_map(|share| share.draining.iter().copied()).collect();
    let has_quorum = shares.iter().any(|share| share.has_quorum);
    let candidates = shares.iter_mut().find_map(|share| share.candidates.take());
    let deposed = shares.iter().flat_map(|share| share.deposed.iter().copied()).collect();
    let affinity = affinity(state, route);
    let idle = idle(affinity, &shares).as_millis();
    let is_sticky = matches!(affinity.kind, AffinityKind::ClientIp { .. });
    let client_affinity = is_sticky.then(|| ClientAffinity::of(state, route, &shares));
    // Affinity entries would outlast the steering.
    let steering = if is_sticky {
        Steering::default()
    } else {
        Steering::of(state, route)
    };
    let refs = shares.into_iter().map(|share| DesiredShare {
        weight: share.weight,
        targets: share.targets,
        draining: share.draining,
        standby: share.standby,
        health: share.health,
        window_ms: share.window_ms,
    });
    DesiredPool {
        refs: refs.collect(),
        steering,
        corrects_rounding: corrects_rounding(state, route),
        draining: draining.into_iter().collect(),
        idle_ms: u64::try_from(idle).unwrap_or(u64::MAX),
        has_quorum,
        candidates,
        deposed,
        client_affinity,
    }
}

/// The algorithm that selects a route's endpoints.
pub(crate) fn algorithm(state: &dyn CompilerView, route: &AnyRoute<'_>) -> Algorithm {
    match backend_traffic::of_rule(state, route) {
        Some(policy) if is_per_datagram(route, &policy.spec) => Algorithm::RoundRobin,
        Some(policy) => policy.spec.algorithm(),
        None => Algorithm::Maglev,
    }
}

/// Whether the weights are [corrected](rounding::correct) for a route's tables. Other algorithms than Maglev follow them exactly.
pub(crate) fn corrects_rounding(state: &dyn CompilerView, route: &AnyRoute<'_>) -> bool {
    state.level() >= level::EXACT_SHARES && algorithm(state, route) == Algorithm::Maglev
}

pub(crate) fn is_per_datagram(route: &AnyRoute<'_>, policy: &BackendTrafficPolicySpec) -> bool {
    route.kind == Kind::UdpRoute && policy.udp.balancing == Some(UdpBalancing::PerDatagram)
}

/// A route's session affinity.
pub(crate) fn affinity(state: &dyn CompilerView, route: &AnyRoute<'_>) -> Affinity {
    backend_traffic::affinity(state, route)
}

/// The idle timeout of pinned flows and affinity entries.
fn idle(affinity: Affinity, shares: &[Share]) -> Duration {
    match affinity.kind {
        AffinityKind::ClientIp { timeout, .. } => timeout,
        AffinityKind::FiveTuple => {
            let set = shares.iter().map(|share| share.upstream.settings.udp.idle_timeout);
            set.map(|idle| idle.unwrap_or(UDP_IDLE)).max().unwrap_or(UDP_IDLE)
        }
    }
}
