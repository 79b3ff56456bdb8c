//! Reduces a Backend with `singleWriter` to its writer, and finds the endpoints that may be the next.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Target;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::{Exclusion, Probe};
use guideway_resources::resource::{AnyRoute, Backend};

use super::{Share, quorum};
use crate::view::CompilerView;

/// The endpoints that may be the writer, by one route's health checks.
#[derive(Clone, Debug)]
pub struct Candidates {
    /// The Backend.
    pub backend: ObjectKey,
    /// In order of preference; `None` if the route does not check the voters of a quorum.
    pub eligible: Option<Vec<SocketAddr>>,
    /// The endpoint that would be first if all were up; `None` where a quorum decides.
    pub preferred: Option<SocketAddr>,
}

/// Leaves only the writer among the targets. The others are draining, so that they are checked and take no session.
pub(super) fn restrict(state: &dyn CompilerView, route: &AnyRoute<'_>, backend: &Backend, share: &mut Share) {
    share.health.iter_mut().for_each(start_down);
    if let Some(health) = &mut share.health {
        Arc::make_mut(&mut share.upstream).check = Some(Arc::clone(&health.check));
        // The end of its epoch closes a writer's sessions. A new check, under which it begins down, must not.
        health.closes &= state.level() < level::WRITER_GROUPS;
    }
    share.candidates = Some(candidates(state, route, backend, share));
    let writer = backend.status.writer.as_ref().and_then(|writer| writer.endpoint);
    for (target, weight) in &mut share.targets {
        *weight = u64::from(writer.map(Target::Endpoint) == Some(target.canonical()));
    }
    share.window_ms = None;
    share.drain_zero_weight();
    share.targets.retain(|(_, weight)| *weight > 0);
    if share.targets.is_empty() {
        share.origin.push_str(": it has no writer");
    }
}

/// Whether a Backend has a single writer that no quorum elects.
pub(super) fn follows_checks(backend: &Backend) -> bool {
    backend.spec.single_writer.is_some() && backend.spec.endpoints.iter().all(|endpoint| endpoint.quorum.is_none())
}

/// An endpoint that has never passed its check must not become the writer.
fn start_down(health: &mut Exclusion) {
    for check in health.by_endpoint.values_mut().chain([&mut health.check]) {
        if !matches!(check.probe, Probe::Sessions | Probe::Agent) {
            Arc::make_mut(check).options.starts_down = true;
        }
    }
}

fn candidates(state: &dyn CompilerView, route: &AnyRoute<'_>, backend: &Backend, share: &Share) -> Candidates {
    let undrained = share
        .targets
        .iter()
        .filter_map(|(target, weight)| match target.canonical() {
            Target::Endpoint(address) => Some((address, *weight)),
            Target::Reject(_) => None,
        });
    let mut undrained: BTreeMap<SocketAddr, u64> = undrained.collect();
    let standby = state.standby_endpoints_of(backend);
    let (mut all, mut has_voters) = (Vec::new(), true);
    for endpoint in &backend.spec.endpoints {
        let is_elected = endpoint.quorum.as_ref().is_some_and(|quorum| {
            let votes = quorum::votes(state, route, backend, quorum);
            has_voters &= votes.is_some();
            votes >= Some(usize::from(quorum.min_up))
        });
        all.extend(state.addresses_of_endpoint(endpoint).into_iter().filter(|address| {
            let weight = undrained.remove(address);
            weight.is_some_and(|weight| if share.has_quorum { is_elected } else { weight > 0 })
        }));
    }
    all.sort_by_key(|address| standby.contains(address));
    let preferred = all.first().copied().filter(|_| !share.has_quorum);
    if let Some(health) = &share.health {
        all.retain(|address| {
            let watched = health.check_target(*address);
            !state.is_down(&watched) && state.agent_weight(&watched) != Some(0)
        });
    }
    Candidates {
        backend: Name::of(&backend.metadata).key(Kind::Backend),
        eligible: has_voters.then_some(all),
        preferred,
    }
}
