//! Decides whether one object is in force, from the state and the nodes' observations.

use std::collections::BTreeMap;

use guideway_plan::diagnosis::{Cause, Finding, advice, explain};
use guideway_resources::ObjectKey;
use guideway_state::{State, serving};

use crate::ports::RouteObservation;
use crate::resources::types::rollout::RolloutObject;

/// A cause fails a rollout if it hits this many sessions, and [`FAILED_PERCENT`] of all. Fewer are normal on a public port.
const MIN_FAILURES: u64 = 3;
const FAILED_PERCENT: u64 = 90;

pub(super) enum Verdict {
    Serving,
    Pending(&'static str),
    Failed(String),
}

pub(super) fn of_object(
    state: &State,
    key: &ObjectKey,
    object: &RolloutObject,
    nodes: &[&RouteObservation],
) -> Verdict {
    if state.get(key).is_none() {
        return Verdict::Failed("it has been deleted".to_owned());
    }
    let is_known = |reason: &str| object.known_problems.iter().any(|known| known == reason);
    let problems = serving::object_problems(state, key);
    let mut configured = problems.iter().filter(|problem| !problem.is_observed);
    if let Some(problem) = configured.find(|problem| problem.is_down || !is_known(&problem.reason)) {
        return Verdict::Failed(problem.explanation.to_string());
    }
    if object.probe && !nodes.is_empty() {
        if nodes.iter().all(|node| node.probe != Some(Ok(()))) {
            return match nodes.iter().find_map(|node| node.probe.clone()?.err()) {
                Some(error) => Verdict::Failed(format!("no endpoint responds: {error}")),
                None => Verdict::Pending("waiting for the first health checks"),
            };
        }
        if problems.iter().any(|problem| problem.reason == serving::ENDPOINTS_DOWN) {
            return Verdict::Pending("waiting for an endpoint to be marked up");
        }
        if state
            .writer_of_route(key)
            .is_some_and(|(_, writer)| writer.endpoint.is_none())
        {
            return Verdict::Pending("waiting for a writer");
        }
    }
    match failures(nodes).find(|finding| !is_known(finding.cause.reason())) {
        Some(finding) => Verdict::Failed(format!("{}: {}", explain(&finding), advice(finding.cause))),
        None => Verdict::Serving,
    }
}

/// The causes that hit nearly all traffic, summed over the nodes, and those that the forwarder has found by probing.
fn failures(nodes: &[&RouteObservation]) -> impl Iterator<Item = Finding> + use<> {
    let mut sums: BTreeMap<Cause, Finding> = BTreeMap::new();
    for finding in nodes.iter().flat_map(|node| &node.failures) {
        let totals = nodes
            .iter()
            .filter_map(|node| node.totals.get(finding.cause.basis() as usize));
        let sum = sums.entry(finding.cause).or_insert_with(|| Finding {
            seen: 0,
            of: totals.sum(),
            ..finding.clone()
        });
        sum.seen += finding.seen;
        sum.of = sum.of.max(sum.seen);
    }
    sums.into_values().filter(|sum| {
        let percent = FAILED_PERCENT.max(sum.cause.share_percent());
        sum.cause.is_of_kernel_forwarding() || (sum.seen >= MIN_FAILURES && sum.seen * 100 >= sum.of * percent)
    })
}
