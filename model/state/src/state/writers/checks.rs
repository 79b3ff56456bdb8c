//! Combines the health checks of a Backend's routes: whether its writer may stay, and which endpoints may succeed it.

use std::net::SocketAddr;

use guideway_compiler::desired::Candidates;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::{Backend, WriterPhase};

use crate::state::{FirstCheck, State};

/// The candidates of each route of a Backend.
#[derive(Default)]
pub(super) struct Checks(Vec<(ObjectKey, Candidates)>);

/// The result of one route's check for the current writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opinion {
    /// The writer passes the check, or the check is new and has no result yet.
    Keep,
    /// The writer has never passed the check, so its failure is no news about the writer.
    Abstain,
    Depose,
}

impl Checks {
    pub(super) fn has_routes(&self) -> bool {
        !self.0.is_empty()
    }

    /// The endpoints that every route finds eligible.
    pub(super) fn eligible(&self) -> Vec<SocketAddr> {
        let mut routes = self.0.iter().filter_map(|(_, candidates)| candidates.eligible.as_ref());
        let mut eligible = routes.next().cloned().unwrap_or_default();
        for other in routes {
            eligible.retain(|endpoint| other.contains(endpoint));
        }
        eligible
    }

    /// The endpoint that would be first if all were up.
    pub(super) fn preferred(&self) -> Option<SocketAddr> {
        self.0.first().and_then(|(_, candidates)| candidates.preferred)
    }

    /// Whether the writer may stay. A new check does not end an epoch that another check supports.
    pub(super) fn support(&self, state: &State, backend: &Backend, writer: SocketAddr) -> bool {
        let opinion = |(route, candidates): &(ObjectKey, Candidates)| {
            Some(match candidates.eligible.as_ref()?.contains(&writer) {
                true => Opinion::Keep,
                false => state.opinion_of_new_checks(route, backend, writer),
            })
        };
        let opinions = Vec::from_iter(self.0.iter().filter_map(opinion));
        opinions.contains(&Opinion::Keep) && !opinions.contains(&Opinion::Depose)
    }
}

impl State {
    /// Whether a Backend has had no writer yet, and expects one within seconds.
    pub fn awaits_first_writer(&self, key: &ObjectKey) -> bool {
        let is_pending = |target: &CheckTarget| self.first_check(target) == Some(FirstCheck::Pending);
        let mut routes = self.index.routes_of_backend.of(key);
        self.writer(key).is_some_and(|writer| {
            writer.epoch == 0
                && writer.switchover.is_none()
                && (writer.phase == WriterPhase::Fencing
                    || !writer.eligible.is_empty()
                    || routes.any(|route| self.check_targets_of(route).iter().any(is_pending)))
        })
    }

    /// The result of a route's check of an endpoint, if the endpoint has never passed it.
    pub(crate) fn first_check_of(&self, route: &ObjectKey, endpoint: SocketAddr) -> Option<(FirstCheck, &str)> {
        let targets = self.check_targets_of(route);
        let mut of_endpoint = targets.iter().filter(|target| target.endpoint == endpoint);
        of_endpoint.find_map(|target| Some((self.first_check(target)?, self.verdict(target)?.reason.as_str())))
    }

    pub(super) fn checks(&mut self, backend: &ObjectKey) -> Checks {
        let routes: Vec<ObjectKey> = self.index.routes_of_backend.of(backend).cloned().collect();
        let all = routes.into_iter().filter_map(|route| {
            // They depend on the initial state of new health-check targets.
            let desired = self.desired_pool_of(&route)?;
            self.update_pools(|pools, cx| pools.watch(cx, &route, &desired));
            let candidates = self.desired_pool_of(&route)?.candidates?;
            Some((route, candidates))
        });
        Checks(all.filter(|(_, candidates)| candidates.backend == *backend).collect())
    }

    /// For a writer that a route does not find eligible.
    fn opinion_of_new_checks(&self, route: &ObjectKey, backend: &Backend, writer: SocketAddr) -> Opinion {
        let (targets, servers) = (self.check_targets_of(route), self.servers_of(backend));
        let mut voters = targets.iter().filter(|target| !servers.contains(&target.endpoint));
        let awaits_voter = backend.spec.endpoints.iter().any(|endpoint| endpoint.quorum.is_some())
            && voters.any(|target| self.first_check(target) == Some(FirstCheck::Pending));
        let is_down = (targets.iter()).any(|target| target.endpoint == writer && self.is_down(target));
        match self.first_check_of(route, writer) {
            _ if !servers.contains(&writer) => Opinion::Depose,
            Some((FirstCheck::Pending, _)) => Opinion::Keep,
            Some((FirstCheck::Failing, _)) => Opinion::Abstain,
            None if awaits_voter && !is_down => Opinion::Keep,
            None => Opinion::Depose,
        }
    }

    fn first_check(&self, target: &CheckTarget) -> Option<FirstCheck> {
        self.verdict(target)?.first_check
    }
}
