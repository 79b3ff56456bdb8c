//! The problems that health checks find: one entry for each endpoint in a namespace, however many routes check it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::Explanation;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;

use super::{Entry, Severity};
use crate::state::{State, Verdict};

/// The routes that an endpoint's problem names; the others are counted.
const NAMED_ROUTES: usize = 3;

/// The reason of a check's result for an endpoint, and its start.
type Finding<'a> = (&'a str, UnixMillis);

/// An endpoint with the first finding about it.
struct Affected<'a> {
    namespace: &'a str,
    endpoint: SocketAddr,
    reason: &'a str,
    since: UnixMillis,
    routes: Vec<&'a str>,
}

/// The endpoints that are down. The replicas of an elected endpoint fail their check by design.
pub(super) fn down(state: &State) -> impl Iterator<Item = Entry> {
    let all = affected(state, |route, verdict| {
        let is_down = verdict.down && verdict.first_check.is_none() && !state.elects_endpoint(route);
        is_down.then_some((&verdict.reason, verdict.since))
    });
    all.map(|one| {
        let explanation = Explanation::new(
            format!(
                "{} fails the health check of {}: {}",
                one.server(state),
                one.route_names(),
                one.reason
            ),
            "start or repair the server, or correct the check; `guideway get endpointhealths` has each node's result",
        );
        one.entry("EndpointDown", explanation)
    })
}

/// The endpoints that have told a live node that they are full.
pub(super) fn full(state: &State) -> impl Iterator<Item = Entry> {
    let all = affected(state, |_, verdict| {
        let answers = verdict.votes.iter().filter_map(|(node, vote)| {
            if !state.node(*node)?.live {
                return None;
            }
            Some((vote.opinion.full.as_deref()?, vote.since))
        });
        answers.min_by_key(|(_, since)| *since)
    });
    all.map(|one| {
        let explanation = Explanation::new(
            format!(
                "{} has no connection left for the health check of {}, and keeps its last status: {}",
                one.server(state),
                one.route_names(),
                one.reason
            ),
            "raise the server's connection limit, or make its clients' pools smaller",
        );
        one.entry("EndpointFull", explanation)
    })
}

fn affected<'a>(
    state: &'a State,
    find: impl Fn(&ObjectKey, &'a Verdict) -> Option<Finding<'a>>,
) -> impl Iterator<Item = Affected<'a>> {
    let mut all = BTreeMap::new();
    for (route, targets) in state.watching_routes() {
        for target in targets {
            let Some((reason, since)) = state.verdict(target).and_then(|verdict| find(route, verdict)) else {
                continue;
            };
            let one = all.entry((&route.namespace, target.endpoint)).or_insert(Affected {
                namespace: &route.namespace,
                endpoint: target.endpoint,
                reason,
                since,
                routes: Vec::new(),
            });
            if one.routes.last() != Some(&route.name.as_str()) {
                one.routes.push(&route.name);
            }
        }
    }
    all.into_values()
}

impl Affected<'_> {
    /// The subject of the problem's cause.
    fn server(&self, state: &State) -> String {
        let route = self.routes.first().map(|route| format!("{}/{route}", self.namespace));
        match route.and_then(|route| state.server_name(&route, self.endpoint)) {
            Some(name) => format!("server {name}"),
            None => "it".to_owned(),
        }
    }

    fn route_names(&self) -> String {
        let (named, others) = self.routes.split_at(self.routes.len().min(NAMED_ROUTES));
        match others.len() {
            0 => named.join(", "),
            count => format!("{} and {count} more", named.join(", ")),
        }
    }

    fn entry(&self, reason: &str, explanation: Explanation) -> Entry {
        let subject = ("endpoint", "Endpoint", self.namespace, &*self.endpoint.to_string());
        let since = (self.since != UnixMillis(0)).then(|| self.since.into());
        Entry::new(subject, reason, explanation, since).with(Severity::Warning)
    }
}
