//! Replicated diagnosis findings from each node.

use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::fair;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindResult, Incarnation, NodeId, SocketKey};
use guideway_plan::plan::ListenerName;
use guideway_resources::level;
use guideway_resources::meta::{ConditionStatus, Uid};
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::AnyRoute;
use guideway_resources::settings::ForwardingMode;
use guideway_status::backend_traffic;
use guideway_status::condition::SURVIVES_NODE_LOSS;
use guideway_status::host::HostKey;
use guideway_status::index::{AttachPoint, ClaimScope};
use guideway_status::view::StateView;

use super::reconcile::{Events, Work};
use super::{Happening, Sighting, State};
use crate::outcome::Refusal;

impl State {
    /// Maximum listener-route pairs with findings per node. The namespaces get equal shares, and the node reports the
    /// others when there is room.
    pub(crate) const FINDINGS_KEPT: usize = 1024;

    /// Maximum listener-route pairs per report; a larger report is refused.
    pub const FINDINGS_AT_ONCE: usize = 128;

    /// The recordable differences between `found` and a node's replicated findings. Empty if there are none, or if this
    /// incarnation cannot report yet.
    pub fn findings_report(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        found: &BTreeMap<Subject, Vec<Finding>>,
    ) -> Vec<(Subject, Vec<Finding>)> {
        let record = self.node(node).filter(|record| record.incarnation == Some(incarnation));
        let Some(record) = record else {
            return Vec::new();
        };
        let mut found = self.copy_to_port_owners(found);
        found.retain(|_, findings| !findings.is_empty());
        found.retain(|subject, _| {
            record.findings.contains_key(subject) || self.index.ours.contains(&subject.listener.owner())
        });
        // Within a namespace's share the recorded subjects come first, so that none of them is swapped for another.
        let mut kept = Vec::from_iter(found);
        kept.sort_by_key(|(subject, _)| !record.findings.contains_key(subject));
        let mut kept = fair::interleave(kept, |(subject, _)| subject.listener.namespace.clone());
        kept.truncate(State::FINDINGS_KEPT);
        let subjects: BTreeSet<&Subject> = kept.iter().map(|(subject, _)| subject).collect();
        let gone = record.findings.keys().filter(|subject| !subjects.contains(subject));
        let gone: Vec<_> = gone.map(|subject| (subject.clone(), Vec::new())).collect();
        kept.retain(|(subject, findings)| record.findings.get(subject) != Some(findings));
        let changed = fair::interleave(kept, |(subject, _)| subject.listener.namespace.clone());
        gone.into_iter().chain(changed).collect()
    }

    /// Copies a shared port's findings, from sessions that matched no listener yet, to every Gateway and ListenerSet on
    /// the port.
    fn copy_to_port_owners(&self, found: &BTreeMap<Subject, Vec<Finding>>) -> BTreeMap<Subject, Vec<Finding>> {
        let mut expanded = BTreeMap::new();
        for (subject, findings) in found {
            let Some(port) = subject.listener.shared_port() else {
                expanded.insert(subject.clone(), findings.clone());
                continue;
            };
            expanded.extend(self.sharing(port).into_iter().map(|owner| {
                let subject = Subject {
                    listener: ListenerName::of(owner, &subject.listener.listener),
                    route: subject.route.clone(),
                };
                (subject, findings.clone())
            }));
        }
        expanded
    }

    /// The Gateways and ListenerSets that share a TLS port, on any address.
    fn sharing(&self, port: u16) -> BTreeSet<&ObjectKey> {
        let mut owners: BTreeMap<&SocketKey, BTreeSet<&ObjectKey>> = BTreeMap::new();
        for (socket, claim) in self.index.claims.iter() {
            if socket.port == port && matches!(claim.scope, ClaimScope::Name(_)) {
                owners.entry(socket).or_default().insert(&claim.rank.owner);
            }
        }
        owners
            .into_values()
            .filter(|owners| owners.len() > 1)
            .flatten()
            .collect()
    }

    /// Records a node's findings, ignoring those for Gateways and ListenerSets that this controller does not manage.
    pub(super) fn report_findings(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        findings: Vec<(Subject, Vec<Finding>)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        self.check_incarnation(node, incarnation)?;
        if findings.len() > State::FINDINGS_AT_ONCE {
            return Err(Refusal::TooMany {
                what: "subjects in one report of findings".to_owned(),
                limit: State::FINDINGS_AT_ONCE as u64,
            });
        }
        for (subject, mut found) in findings {
            found.sort_by_key(|finding| finding.cause);
            found.dedup_by_key(|finding| finding.cause);
            let known = self.index.ours.contains(&subject.listener.owner());
            let record = self.current_incarnation(node, incarnation)?;
            let before = record.findings.get(&subject).cloned().unwrap_or_default();
            let full = before.is_empty() && record.findings.len() >= State::FINDINGS_KEPT;
            if before == found || (!found.is_empty() && (!known || full)) {
                continue;
            }
            if found.is_empty() {
                record.findings.remove(&subject);
            } else {
                record.findings.insert(subject.clone(), found.clone());
            }
            self.record_finding_events(node, &subject, &before, &found);
            events.subjects.insert(subject);
        }
        Ok(())
    }

    /// Records [`Cause::ProbePending`] for every live node if a route in mode Auto is about to get its first `SurvivesNodeLoss`, as
    /// True. A node clears that with its first report on the route. Returns whether anything was recorded.
    pub(super) fn await_evaluation(&mut self, updated: &Object) -> bool {
        let Some(route) = updated.as_route().filter(|_| self.level >= level::REPORTS) else {
            return false;
        };
        let (key, survival) = (updated.key(), |route: &AnyRoute<'_>| {
            let mut conditions = route.status.parents.iter().flat_map(|parent| &parent.conditions);
            conditions
                .find(|found| found.condition_type == SURVIVES_NODE_LOSS)
                .map(|found| found.status)
        });
        let is_first = survival(&route) == Some(ConditionStatus::True)
            && self.route(&key).is_some_and(|stored| survival(&stored).is_none());
        if !is_first || !backend_traffic::modes(self, &route).contains(&ForwardingMode::Auto) {
            return false;
        }
        let pending = Finding {
            cause: Cause::ProbePending,
            seen: 1,
            of: 1,
            seconds: 0,
            endpoint: None,
            detail: None,
        };
        let subjects = Vec::from_iter(self.index.attachments_of(&key).iter().map(|(point, _)| Subject {
            listener: ListenerName::of(&point.owner, &point.listener),
            route: Name::of_key(&key).to_string(),
        }));
        let live = Vec::from_iter(
            self.serving_nodes()
                .filter(|(_, record)| record.live)
                .map(|(node, _)| node),
        );
        let mut is_recorded = false;
        for (node, subject) in live
            .iter()
            .flat_map(|node| subjects.iter().map(move |subject| (node, subject)))
        {
            // The other half stays free for failures.
            if let Some(record) = self.nodes.get_mut(node)
                && record.findings.len() < State::FINDINGS_KEPT / 2
                && !record.findings.contains_key(subject)
            {
                record.findings.insert(subject.clone(), vec![pending.clone()]);
                is_recorded = true;
            }
        }
        is_recorded
    }

    /// Records events for new and cleared causes.
    fn record_finding_events(&mut self, node: NodeId, subject: &Subject, before: &[Finding], now: &[Finding]) {
        let Some((about, uid)) = self.about(subject) else {
            return;
        };
        let name = self
            .node(node)
            .map(|record| record.facts.name.clone())
            .unwrap_or_default();
        let sighting = |finding: &Finding| Sighting {
            node,
            name: name.clone(),
            about: about.clone(),
            uid: uid.clone(),
            listener: subject.listener.listener.clone(),
            finding: finding.clone(),
        };
        let causes = |findings: &[Finding]| {
            findings
                .iter()
                .map(|finding| finding.cause)
                .collect::<BTreeSet<Cause>>()
        };
        let (had, has) = (causes(before), causes(now));
        let begun = now
            .iter()
            .filter(|finding| finding.cause.is_failure() && !had.contains(&finding.cause));
        let ended = before
            .iter()
            .filter(|finding| finding.cause.is_failure() && !has.contains(&finding.cause));
        let begun: Vec<Happening> = begun.map(|finding| Happening::Found(sighting(finding))).collect();
        let ended: Vec<Happening> = ended.map(|finding| Happening::Over(sighting(finding))).collect();
        for happening in begun.into_iter().chain(ended) {
            self.note(happening);
        }
    }

    /// The object that a finding's events refer to: the route, or else the Gateway or ListenerSet.
    fn about(&self, subject: &Subject) -> Option<(ObjectKey, Uid)> {
        let owner = subject.listener.owner();
        let mut routes = self.index.routes_of_parent.iter_of(&owner);
        let route = routes.find(|route| Name::of_key(route).to_string() == subject.route);
        let key = route.cloned().unwrap_or(owner);
        let uid = self.get(&key)?.meta().uid.clone();
        Some((key, uid))
    }

    /// Queues status updates for the objects of a listener-route pair.
    pub(super) fn queue_subject(&self, subject: &Subject, work: &mut Work) {
        let owner = subject.listener.owner();
        let routes = self.index.routes_of_parent.iter_of(&owner);
        let concerned =
            routes.filter(|route| subject.route.is_empty() || Name::of_key(route).to_string() == subject.route);
        work.dirty_status.extend(concerned.cloned());
        if self.index.ours.contains(&owner) {
            work.dirty_status.insert(owner);
        }
    }

    /// Routes that are attached to a listener.
    pub(super) fn attached_to(&self, point: &AttachPoint) -> BTreeSet<ObjectKey> {
        let start = (point.clone(), HostKey::default());
        let carried = self.index.carried.from(start);
        let of_point = carried.take_while(|((other, _), _)| other == point);
        of_point.map(|(_, route)| route.key.clone()).collect()
    }
}

impl Events {
    /// Marks a node's bind failures and findings for reconciliation, because they start or stop counting.
    pub(super) fn mark_reports_of(&mut self, record: &NodeRecord) {
        self.subjects.extend(record.findings.keys().cloned());
        self.locality.extend(record.nonlocal_addresses.iter());
        let failed = record
            .binds
            .iter()
            .filter(|(_, result)| matches!(result, BindResult::Failed(_)));
        for (socket, _) in failed {
            self.sockets.insert(*socket);
            self.failing.insert(*socket);
        }
    }
}
