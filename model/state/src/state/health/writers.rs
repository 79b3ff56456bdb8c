//! The health of the endpoints that may become a writer.
//!
//! Without a writer nobody is served, so no single node may block an election, and nothing delays one:
//!
//! - A node that reaches none of a route's endpoints abstains, as a witness does, unless all nodes do.
//! - An endpoint is up if half of the nodes say so, and down if more than half do.
//! - While an endpoint passes one node's check, it does not go down because others cannot reach it. The addresses move to that node.
//! - A node that does not answer another's down vote does not keep the endpoint up. Its store may have failed.
//! - There is no flap damping. A writer never fails back, so a flapping endpoint changes no table.

use std::collections::BTreeSet;

use guideway_plan::node::NodeId;
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;

use super::verdict::is_implicit;
use super::{Context, FirstCheck, Health, RECOUNT_DELAY_MS, Verdict, Vote};

impl Health {
    /// Records whether a route's checks elect a writer.
    pub(in crate::state) fn set_writer_route(&mut self, route: &ObjectKey, elects_writer: bool) {
        if elects_writer {
            self.writer_routes.insert(route.clone());
        } else if self.writer_routes.contains(route) {
            self.writer_routes.remove(route);
        }
    }

    /// Sets the targets of a route whose checks elect a writer. An endpoint keeps its status only if its probe stays the same, and it
    /// has had to pass that probe.
    pub(in crate::state) fn watch_for_writer(
        &mut self,
        route: &ObjectKey,
        watched: BTreeSet<CheckTarget>,
        now: UnixMillis,
    ) {
        let before = self.check_targets_of(route);
        let replaces = |new: &CheckTarget, old: &CheckTarget| {
            old.check.options.starts_down
                && (old.endpoint, old.target(), &old.check.probe) == (new.endpoint, new.target(), &new.check.probe)
        };
        let is_unchecked = |new: &&CheckTarget| {
            new.check.options.starts_down
                && self.routes.first(new).is_none()
                && !before.iter().any(|old| replaces(new, old))
        };
        let unchecked = Vec::from_iter(watched.iter().filter(is_unchecked).cloned());
        self.watch(route, watched);
        for new in unchecked {
            self.verdicts.insert(new, Verdict::unchecked(now));
        }
    }

    pub(super) fn elects_writer(&self, watched: &CheckTarget) -> bool {
        !self.writer_routes.is_empty() && self.routes_of(watched).any(|route| self.writer_routes.contains(route))
    }

    /// Whether nodes must vote for an endpoint that passes their check. Usually a missing vote counts as that.
    pub(super) fn records_up_votes(&self, watched: &CheckTarget, verdict: &Verdict) -> bool {
        verdict.down || (self.elects_writer(watched) && verdict.is_disputed())
    }

    /// The targets whose result a vote on this one may change, because the voter may begin or cease to abstain.
    pub(super) fn siblings<'a>(&'a self, watched: &'a CheckTarget) -> impl Iterator<Item = &'a CheckTarget> {
        self.targets_of_writer_routes(watched).flatten()
    }

    pub(super) fn count_writer_votes(&mut self, cx: &Context<'_>, watched: &CheckTarget, verdict: &mut Verdict) {
        let live = cx
            .nodes
            .iter()
            .filter(|(_, record)| record.live && !record.facts.witness);
        let (isolated, others): (Vec<NodeId>, Vec<NodeId>) =
            (live.map(|(node, _)| *node)).partition(|node| self.is_isolated(cx, *node, watched));
        let voters = if others.is_empty() { isolated } else { others };
        let votes = voters.iter().filter_map(|node| cx.vote_of(*node, verdict));
        let (up, down): (Vec<&Vote>, Vec<&Vote>) = votes.partition(|vote| vote.opinion.up);
        let is_half = |votes: &[&Vote]| !votes.is_empty() && 2 * votes.len() >= voters.len();
        let unanswered = (down.iter().map(|vote| after(vote.since, RECOUNT_DELAY_MS)).max())
            .filter(|_| up.is_empty() && is_half(&down));
        let is_reached = !verdict.down && !up.is_empty();
        let objections = down.iter().filter(|vote| !(is_reached && vote.opinion.unreachable));
        let has_failed = 2 * objections.count() > voters.len() || unanswered.is_some_and(|deadline| deadline <= cx.now);
        let failure = down
            .first()
            .filter(|_| has_failed)
            .map(|vote| vote.opinion.reason.clone());
        let is_open = !verdict.down || verdict.first_check == Some(FirstCheck::Pending);
        match failure {
            Some(reason) if !verdict.down => verdict.mark_down(cx.now, reason),
            Some(reason) if is_open => (verdict.reason, verdict.first_check) = (reason, Some(FirstCheck::Failing)),
            None if verdict.down && is_half(&up) => {
                let votes = verdict.votes.clone();
                verdict.mark_up(cx.now);
                verdict.votes = votes;
            }
            None if is_open => self.recount = self.recount.into_iter().chain(unanswered).min(),
            Some(_) | None => {}
        }
        if !verdict.is_disputed() {
            let votes = verdict.votes.iter().filter(|(_, vote)| !is_implicit(&vote.opinion));
            verdict.votes = votes.map(|(node, vote)| (*node, vote.clone())).collect();
        }
    }

    fn is_isolated(&self, cx: &Context<'_>, node: NodeId, watched: &CheckTarget) -> bool {
        let is_unreachable = |target: &CheckTarget| {
            let vote = self.verdict(target).and_then(|verdict| cx.vote_of(node, verdict));
            vote.is_some_and(|vote| vote.opinion.unreachable)
        };
        (self.targets_of_writer_routes(watched)).any(|targets| targets.iter().all(is_unreachable))
    }

    fn targets_of_writer_routes<'a>(
        &'a self,
        watched: &'a CheckTarget,
    ) -> impl Iterator<Item = &'a BTreeSet<CheckTarget>> {
        let routes = self
            .routes_of(watched)
            .filter(|route| self.writer_routes.contains(*route));
        routes.filter_map(|route| Some(&**self.watched.get(route)?))
    }
}

impl Context<'_> {
    /// The vote of a node's current incarnation, unless that is undecided.
    fn vote_of<'a>(&self, node: NodeId, verdict: &'a Verdict) -> Option<&'a Vote> {
        let incarnation = self.nodes.get(&node)?.incarnation?;
        let vote = verdict.votes.get(&node)?;
        (vote.incarnation == incarnation && !vote.opinion.undecided).then_some(vote)
    }
}
