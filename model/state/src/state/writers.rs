//! The writers of Backends with `singleWriter`: keeps `status.writer` up to date, and executes the commands that change it.

mod epoch;

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_compiler::desired::Candidates;
use guideway_plan::node::NodeId;
use guideway_plan::pin::PoolNumber;
use guideway_resources::meta::{Timestamp, Uid, UnixMillis, after};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AnyRoute, Backend, SwitchoverPhase, SwitchoverStatus, WriterPhase, WriterStatus};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_status::backend_ref::{Referent, resolve};
use guideway_status::index::backend_key;
use guideway_status::view::StateView;

use self::epoch::Inputs;
use super::batch::Batch;
use super::{Happening, State};
use crate::command::SwitchoverStep;
use crate::outcome::Refusal;

/// A switchover ends this long after its last step, rounded down to a second. That outlasts an election.
const SWITCHOVER_TIMEOUT_MS: u64 = 6_000;

impl State {
    /// The Backends with `singleWriter`, each with its writer.
    pub fn single_writers(&self) -> impl Iterator<Item = (&ObjectKey, &Backend, &WriterStatus)> {
        self.index.single_writers.iter().filter_map(|((), key)| {
            let backend = self.backend(key)?;
            Some((key, &**backend, backend.status.writer.as_ref()?))
        })
    }

    /// The routes whose traffic goes to the writer of a Backend, with their pools.
    pub fn routes_of_writer<'a>(&'a self, backend: &'a ObjectKey) -> impl Iterator<Item = (&'a ObjectKey, PoolNumber)> {
        let routes = self.index.routes_of_backend.of(backend);
        routes.filter_map(move |key| {
            let (found, _) = self.writer_of_route(key)?;
            (found == *backend).then_some((key, self.pool(key)?.number))
        })
    }

    /// The Backend with `singleWriter` that has a route's traffic, and its writer.
    pub fn writer_of_route(&self, key: &ObjectKey) -> Option<(ObjectKey, &WriterStatus)> {
        let route = self.route(key)?;
        let reference = route
            .spec
            .backend_refs()
            .iter()
            .find(|reference| reference.weight > 0)?;
        match resolve(self, key, reference).ok()? {
            Referent::Backend(backend, _) => {
                let writer = backend.status.writer.as_ref()?;
                Some((backend_key(reference, &key.namespace)?, writer))
            }
            Referent::Service(..) => None,
        }
    }

    /// Whether a route's traffic goes to one elected endpoint, so that its others are in reserve.
    pub(crate) fn elects_endpoint(&self, route: &ObjectKey) -> bool {
        let references = self.route(route).map(|route| backends_of(&route)).unwrap_or_default();
        references.iter().filter_map(|key| self.backend(key)).any(|backend| {
            backend.spec.single_writer.is_some()
                || (backend.spec.endpoints.iter()).any(|endpoint| endpoint.quorum.is_some())
        })
    }

    pub(super) fn next_writer_due(&self) -> Option<UnixMillis> {
        self.index.writers_due.iter().next().map(|(due, _)| *due)
    }

    /// Updates the writers that a command may have affected, and adds the routes of those that change to `routes`.
    pub(super) fn reconcile_writers(
        &mut self,
        batch: &mut Batch,
        changed: &[(ObjectKey, Option<Object>)],
        have_members_changed: bool,
        routes: &mut BTreeSet<ObjectKey>,
    ) {
        let mut backends: BTreeSet<ObjectKey> = changed.iter().map(|(key, _)| key.clone()).collect();
        if self.index.single_writers.first(&()).is_some() {
            let earlier = changed.iter().filter_map(|(_, before)| before.as_ref()?.as_route());
            let current = routes.iter().filter_map(|route| self.route(route));
            backends.extend(earlier.chain(current).flat_map(|route| backends_of(&route)));
            let due = self.index.writers_due.iter().take_while(|(due, _)| **due <= self.time);
            backends.extend(due.map(|(_, key)| key.clone()));
            if have_members_changed {
                backends.extend(self.index.single_writers.of(&()).cloned());
            }
        }
        for key in backends {
            if self.reconcile_writer(batch, &key) {
                routes.extend(self.index.routes_of_backend.of(&key).cloned());
            }
        }
    }

    /// Returns whether the Backend has another writer than before.
    fn reconcile_writer(&mut self, batch: &mut Batch, key: &ObjectKey) -> bool {
        let Some(before) = self.backend(key).cloned() else {
            return false;
        };
        let writer = before.spec.single_writer.as_ref().map(|spec| {
            let candidates = self.candidates(key);
            let inputs = Inputs {
                candidates: &candidates,
                members: self.serving_nodes().map(|(node, _)| node.0).collect(),
                lease_ms: u64::try_from(spec.lease_duration().as_millis()).unwrap_or(u64::MAX),
                now: self.time.into(),
            };
            epoch::advance(before.status.writer.clone(), &inputs)
        });
        if writer == before.status.writer {
            return false;
        }
        let open = |writer: &Option<WriterStatus>| writer.as_ref().and_then(|one| Some((one.endpoint?, one.epoch)));
        let has_changed = open(&writer) != open(&before.status.writer);
        let after = with_writer(&before, writer);
        if has_changed && after.status.writer.is_some() {
            self.note(Happening::Writer(Arc::clone(&after)));
        }
        let after = Object::Backend(after);
        self.index.relink(Some(&Object::Backend(before)), Some(&after));
        self.put(batch, after);
        has_changed
    }

    /// The candidates of each route of a Backend.
    fn candidates(&mut self, backend: &ObjectKey) -> Vec<Candidates> {
        let routes: Vec<ObjectKey> = self.index.routes_of_backend.of(backend).cloned().collect();
        let all = routes.iter().filter_map(|route| {
            // They depend on the initial state of new health-check targets.
            let desired = self.desired_pool_of(route)?;
            self.update_pools(|pools, cx| pools.watch(cx, route, &desired));
            self.desired_pool_of(route)?.candidates
        });
        all.filter(|candidates| candidates.backend == *backend).collect()
    }

    pub(super) fn release_leases(
        &mut self,
        batch: &mut Batch,
        (key, uid): (&ObjectKey, &Uid),
        epoch: u64,
        nodes: &[NodeId],
    ) -> Result<(), Refusal> {
        self.expect(key, None, Some(uid))?;
        self.update_writer(batch, key, |writer| {
            if (writer.phase, writer.epoch) == (WriterPhase::Fencing, epoch) {
                writer.lease_holders.retain(|node| !nodes.contains(&NodeId(*node)));
            }
            Ok(())
        })
    }

    pub(super) fn switch_over(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        name: String,
        step: SwitchoverStep,
    ) -> Result<(), Refusal> {
        if let (SwitchoverStep::Start { to: Some(to) }, Some(backend)) = (step, self.backend(key))
            && self
                .endpoints_of_backend(backend)
                .iter()
                .all(|(address, _)| *address != to)
        {
            let cause = Cause {
                field: "spec.to".to_owned(),
                reason: CauseReason::FieldValueInvalid,
                message: format!("Invalid value: \"{to}\": must be the address and port of an endpoint of {key}"),
            };
            let (key, causes) = (key.clone(), vec![cause]);
            return Err(Refusal::Invalid { key, causes });
        }
        let now = Timestamp::from(self.time);
        let expires = Timestamp::from(after(self.time, SWITCHOVER_TIMEOUT_MS));
        self.update_writer(batch, key, |writer| {
            writer.switchover.take_if(|switchover| switchover.expires <= now);
            let is_own = writer.switchover.as_ref().map(|switchover| switchover.name == name);
            match (step, is_own) {
                (SwitchoverStep::Start { to }, None | Some(true)) => {
                    writer.switchover = Some(SwitchoverStatus {
                        name,
                        phase: SwitchoverPhase::Holding,
                        to,
                        expires,
                    });
                }
                (SwitchoverStep::Start { .. }, Some(false)) => {
                    return Err("another switchover is in progress; wait until it has ended");
                }
                (SwitchoverStep::Fence | SwitchoverStep::Finish, Some(true)) => {
                    let phase = match step {
                        SwitchoverStep::Finish => SwitchoverPhase::Selecting,
                        _ => SwitchoverPhase::Fenced,
                    };
                    if let Some(switchover) = &mut writer.switchover {
                        (switchover.phase, switchover.expires) = (switchover.phase.max(phase), expires);
                    }
                }
                (SwitchoverStep::Fence | SwitchoverStep::Finish, None | Some(false)) => {
                    return Err("this switchover has ended, and no longer holds connections");
                }
                (SwitchoverStep::Cancel, Some(true)) => writer.switchover = None,
                (SwitchoverStep::Cancel, None | Some(false)) => {}
            }
            Ok(())
        })
    }

    /// Changes a Backend's `status.writer`, unless `update` returns why it may not.
    fn update_writer(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        update: impl FnOnce(&mut WriterStatus) -> Result<(), &'static str>,
    ) -> Result<(), Refusal> {
        let forbidden = |message: &str| Refusal::Forbidden {
            key: key.clone(),
            message: message.to_owned(),
        };
        let backend = self.backend(key).ok_or_else(|| Refusal::NotFound(key.clone()))?;
        let writer = backend.status.writer.clone();
        let mut writer = writer.ok_or_else(|| forbidden("it has no single writer; set spec.singleWriter first"))?;
        update(&mut writer).map_err(forbidden)?;
        let updated = with_writer(backend, Some(writer));
        self.put(batch, Object::Backend(updated));
        Ok(())
    }

    fn backend(&self, key: &ObjectKey) -> Option<&Arc<Backend>> {
        match self.objects.get(key)? {
            Object::Backend(backend) => Some(backend),
            _ => None,
        }
    }
}

fn backends_of(route: &AnyRoute<'_>) -> Vec<ObjectKey> {
    let references = route.spec.backend_refs().iter();
    (references.filter_map(|reference| backend_key(reference, &route.metadata.namespace))).collect()
}

fn with_writer(backend: &Arc<Backend>, writer: Option<WriterStatus>) -> Arc<Backend> {
    let mut backend = Arc::clone(backend);
    Arc::make_mut(&mut backend).status.writer = writer;
    backend
}
