//! Admits Rebalances, stores the leader's reports, and describes their routes to the planner.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Target;
use guideway_plan::diagnosis::Cause as Diagnosis;
use guideway_plan::plan::ListenerName;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{Rebalance, RebalancePhase, RebalanceStatus};
use guideway_resources::settings::{Affinity, Algorithm, ForwardingMode};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_status::backend_traffic;
use guideway_status::condition::BALANCED;
use guideway_status::view::StateView;

use super::batch::Batch;
use super::{Happening, State};
use crate::outcome::Refusal;

/// A route's pool, as a Rebalance needs to know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebalancedPool {
    /// The endpoints that take new connections, ascending, with their weights before steering and after slow start.
    pub weights: Vec<(SocketAddr, u64)>,
    /// The route's session affinity.
    pub affinity: Affinity,
    /// The route's algorithm.
    pub algorithm: Algorithm,
    /// Whether a client can only reach the endpoints of its own address family.
    pub keeps_address_family: bool,
    /// Whether an endpoint is in slow start.
    pub is_in_slow_start: bool,
    /// Whether a flood may make nodes forward the route's connections without state, so that a table change would break them.
    pub is_stateless: bool,
    /// The generation in which the pool's latest weights became active; `None` while they are being prepared.
    pub active_since: Option<u64>,
}

/// The transitions of a Rebalance that are events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceEvent {
    /// The leader has reported for the first time.
    Started,
    /// It has reached the phase `Balanced` or `Stopped`.
    Finished,
    /// It was deleted before that.
    Cancelled,
}

impl State {
    /// The Rebalances that have not ended, by namespace and name.
    pub fn running_rebalances(&self) -> impl Iterator<Item = &Arc<Rebalance>> {
        self.list(Kind::Rebalance, None, None)
            .filter_map(|object| match object {
                Object::Rebalance(rebalance) if !rebalance.is_finished() => Some(rebalance),
                _ => None,
            })
    }

    /// The pool of a route; `None` if there is no such route.
    pub fn rebalanced_pool(&self, key: &ObjectKey) -> Option<RebalancedPool> {
        let (route, record) = (self.route(key)?, self.pool(key)?);
        let health = &record.health;
        let list = self.desired_pool_of(key)?;
        let list = list.unsteered(&health.out, &health.ramp.completed());
        let weights = list.into_iter().filter_map(|weighted| match weighted.target {
            Target::Endpoint(address) if !health.masked.contains(&address) => Some((address, weighted.weight)),
            Target::Endpoint(_) | Target::Reject(_) => None,
        });
        let policy = backend_traffic::of_rule(self, &route);
        let modes = backend_traffic::modes(self, &route);
        let is_forwarded = modes.iter().any(|mode| *mode != ForwardingMode::Proxy);
        Some(RebalancedPool {
            weights: weights.collect(),
            affinity: backend_traffic::affinity(self, &route),
            algorithm: policy.map_or(Algorithm::Maglev, |policy| policy.spec.algorithm()),
            keeps_address_family: is_forwarded || backend_traffic::preserves_client_address(self, &route),
            is_in_slow_start: !health.ramp.is_over(),
            is_stateless: modes.contains(&ForwardingMode::DirectReturn) && self.has_flooded_listener(key),
            active_since: (record.prepared.is_none() && record.waiting.is_none()).then_some(record.since),
        })
    }

    fn has_flooded_listener(&self, route: &ObjectKey) -> bool {
        let points = self.index.attachments_of(route);
        let names = points
            .iter()
            .map(|(point, _)| ListenerName::of(&point.owner, &point.listener));
        let names: Vec<ListenerName> = names.collect();
        let live = self.nodes().filter(|(_, record)| record.live);
        live.flat_map(|(_, record)| &record.findings)
            .any(|(subject, findings)| {
                names.contains(&subject.listener) && findings.iter().any(|finding| finding.cause == Diagnosis::Flooded)
            })
    }

    /// Checks a create.
    pub(super) fn admit_rebalance(&self, object: &Object) -> Result<(), Refusal> {
        let Object::Rebalance(rebalance) = object else {
            return Ok(());
        };
        let (key, route) = (object.key(), rebalance.route());
        if !self.objects.contains_key(&route) {
            let cause = Cause {
                field: "spec.targetRef".to_owned(),
                reason: CauseReason::FieldValueInvalid,
                message: format!("there is no {route}; correct the kind, name or namespace"),
            };
            let causes = vec![cause];
            return Err(Refusal::Invalid { key, causes });
        }
        let running: Vec<&Arc<Rebalance>> = self.running_rebalances().collect();
        let in_namespace = running.iter().filter(|other| other.metadata.namespace == key.namespace);
        let message = if let Some(other) = running.iter().find(|other| other.route() == route) {
            let other = other.key();
            format!("spec.targetRef: {other} is already running for {route}; wait for it, or delete it")
        } else if in_namespace.count() >= Rebalance::MAX_RUNNING_PER_NAMESPACE
            || running.len() >= Rebalance::MAX_RUNNING
        {
            format!(
                "at most {} Rebalances may run in a namespace, and {} in the cluster; wait for one to end, or delete one",
                Rebalance::MAX_RUNNING_PER_NAMESPACE,
                Rebalance::MAX_RUNNING
            )
        } else if self.list(Kind::Rebalance, Some(&key.namespace), None).count() >= Rebalance::MAX_PER_NAMESPACE {
            format!(
                "a namespace may have at most {} Rebalances; delete those that have ended",
                Rebalance::MAX_PER_NAMESPACE
            )
        } else {
            return Ok(());
        };
        Err(Refusal::Forbidden { key, message })
    }

    /// Stores a report, with its times and condition. The version precondition fences a deposed leader.
    pub(super) fn report_rebalance(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        expected: u64,
        status: RebalanceStatus,
    ) -> Result<(), Refusal> {
        let stored = match self.expect(key, Some(expected), None)? {
            Object::Rebalance(stored) if !stored.is_finished() => stored,
            _ => return Err(Refusal::NotFound(key.clone())),
        };
        let (now, started_at) = (Timestamp::from(self.time), stored.status.started_at);
        let mut rebalance = Rebalance {
            metadata: stored.metadata.clone(),
            spec: stored.spec.clone(),
            status,
        };
        rebalance.status.started_at = started_at.or(Some(now));
        rebalance.status.finished_at = rebalance.is_finished().then_some(now);
        rebalance.status.conditions = vec![balanced(&rebalance)];
        let rebalance = Arc::new(rebalance);
        if rebalance.is_finished() {
            self.note(Happening::Rebalance(RebalanceEvent::Finished, Arc::clone(&rebalance)));
        } else if started_at.is_none() {
            self.note(Happening::Rebalance(RebalanceEvent::Started, Arc::clone(&rebalance)));
        }
        self.put(batch, Object::Rebalance(rebalance));
        Ok(())
    }

    /// Records an event if the object that is being deleted is a running Rebalance.
    pub(super) fn record_cancellation(&mut self, key: &ObjectKey) {
        if let Some(Object::Rebalance(rebalance)) = self.objects.get(key)
            && !rebalance.is_finished()
        {
            self.note(Happening::Rebalance(RebalanceEvent::Cancelled, Arc::clone(rebalance)));
        }
    }
}

/// The condition is Unknown until the Rebalance ends.
fn balanced(rebalance: &Rebalance) -> Condition {
    let status = &rebalance.status;
    Condition {
        condition_type: BALANCED.to_owned(),
        status: match status.phase {
            RebalancePhase::Pending | RebalancePhase::Running => ConditionStatus::Unknown,
            RebalancePhase::Balanced => ConditionStatus::True,
            RebalancePhase::Stopped => ConditionStatus::False,
        },
        observed_generation: rebalance.metadata.generation,
        last_transition_time: status.finished_at.or(status.started_at).unwrap_or_default(),
        reason: status.reason.clone(),
        message: status.message.clone(),
    }
}
