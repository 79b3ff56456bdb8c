//! Elects one endpoint of a Backend by the health of other Backends, as HAProxy's `use-server` on `nbsrv` does.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_maglev::Target;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::probe::Probe;
use guideway_resources::resource::{AnyRoute, Backend, EndpointQuorum};
use guideway_status::backend_ref::resolve;
use guideway_status::backend_traffic;
use guideway_status::endpoints::endpoints;
use guideway_status::index::backend_key;

use super::{Share, checks};
use crate::view::CompilerView;

/// Finds the first endpoint that is up and has its quorum, and gives it a weight if it has none. Returns all other addresses;
/// `None` if no endpoint is elected.
pub(super) fn elect(
    state: &dyn CompilerView,
    route: &AnyRoute<'_>,
    backend: &Backend,
    share: &mut Share,
) -> Option<BTreeSet<SocketAddr>> {
    if !share.has_quorum {
        return None;
    }
    let addresses = share.targets.iter().filter_map(|(target, _)| match target {
        Target::Endpoint(address) => Some(*address),
        Target::Reject(_) => None,
    });
    let addresses: BTreeSet<SocketAddr> = addresses.collect();
    let is_up = |address: &SocketAddr| {
        let mut health = share.health.iter();
        addresses.contains(address) && health.all(|health| !state.is_down(&health.check_target(*address)))
    };
    let elected = backend.spec.endpoints.iter().find_map(|endpoint| {
        let quorum = endpoint.quorum.as_ref()?;
        let own = state.addresses_of_endpoint(endpoint).into_iter();
        let own: BTreeSet<SocketAddr> = own.filter(is_up).collect();
        (!own.is_empty() && votes(state, route, backend, quorum)? >= usize::from(quorum.min_up)).then_some(own)
    })?;
    for (target, weight) in &mut share.targets {
        if matches!(target, Target::Endpoint(address) if elected.contains(address)) {
            *weight = (*weight).max(1);
        }
    }
    Some(&addresses - &elected)
}

/// The voters that are up. `None` if the route does not check them.
pub(super) fn votes(
    state: &dyn CompilerView,
    route: &AnyRoute<'_>,
    backend: &Backend,
    quorum: &EndpointQuorum,
) -> Option<usize> {
    let voters = Name::new(&backend.metadata.namespace, &quorum.backend).key(Kind::Backend);
    let mut references = route.spec.backend_refs().iter();
    let reference = references.find(|one| backend_key(one, &route.metadata.namespace).as_ref() == Some(&voters))?;
    let referent = resolve(state, &Name::of(route.metadata).key(route.kind), reference).ok()?;
    let settings = backend_traffic::settings(state, route, &referent);
    let health = checks(state, route, &referent, &settings)?.0?;
    let (found, _) = endpoints(state, route, &referent);
    let ready = found.drained(state, &Name::of(route.metadata).key(route.kind)).ready;
    let targets = ready.iter().map(|(address, _)| health.check_target(*address));
    let up = targets.filter(|watched| watched.check.probe != Probe::Sessions && !state.is_down(watched));
    Some(up.count())
}
