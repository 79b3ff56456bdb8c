//! Whether a node reaches a single writer, by its own votes. Pings miss a blocked port, and a writer that has never answered them.

use guideway_plan::NodeId;
use guideway_plan::health::{CheckTarget, LocalHealth, Probe};
use guideway_resources::ObjectKey;
use guideway_state::State;
use guideway_state::state::Verdict;

/// Whether a route's writer passes its health check on a node. Between epochs, whether any endpoint answers that node. `None` for a route
/// without a single writer or without an active check.
pub fn passes_writer_check(state: &State, node: NodeId, route: &ObjectKey) -> Option<bool> {
    let (_, writer) = state.writer_of_route(route)?;
    let targets = state.check_targets_of(route);
    let is_relevant = |target: &&CheckTarget| {
        !matches!(target.check.probe, Probe::Sessions | Probe::Agent)
            && writer.endpoint.is_none_or(|writer| writer == target.endpoint)
    };
    let fails = |opinion: &LocalHealth| !opinion.up && (opinion.unreachable || writer.endpoint.is_some());
    let passes = targets.iter().filter(is_relevant).map(|target| {
        // A check that the writer has passed on no node says nothing about this one.
        let counts = |verdict: &&Verdict| verdict.first_check.is_none() || writer.endpoint.is_none();
        let vote = (state.verdict(target).filter(counts)).and_then(|verdict| verdict.votes.get(&node));
        !vote.is_some_and(|vote| fails(&vote.opinion))
    });
    passes.max()
}
