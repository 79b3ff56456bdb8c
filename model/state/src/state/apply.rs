//! The transition function.

mod mirror;
mod provisional;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::node::{NodeId, NodeInfo};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{Timestamp, Uid};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{CONTROLLER_NAME, GatewayClass, Namespace};
use guideway_status::overlay::keep_owned_status;
use guideway_status::wording;

use super::batch::Batch;
use super::generations::Generations;
use super::policies::PolicyWrites;
use super::reconcile::Events;
use super::roles::{check_built_in_role, is_built_in_role};
use super::{Cluster, State, subresources};
use crate::command::{Command, Part, Proposal};
use crate::outcome::{Outcome, Refusal};

/// Name of the built-in namespace.
pub const DEFAULT_NAMESPACE: &str = "default";
/// Name of the built-in GatewayClass.
pub const BUILT_IN_CLASS: &str = "guideway";
/// Set on every Namespace, so that selectors can name one.
const NAMESPACE_NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The result of an accepted command, before revisions are assigned.
enum Effect {
    Nothing,
    Member(NodeId),
    /// One part of a command was refused, and the others were not.
    Refused(Refusal),
    /// The stored or just deleted object to return.
    Object(ObjectKey),
    Together(Vec<Effect>),
}

impl Effect {
    /// Collects the keys of the objects to return.
    fn collect_keys(&self, wanted: &mut BTreeSet<ObjectKey>) {
        match self {
            Effect::Nothing | Effect::Refused(_) | Effect::Member(_) => {}
            Effect::Object(key) => {
                wanted.insert(key.clone());
            }
            Effect::Together(effects) => effects.iter().for_each(|effect| effect.collect_keys(wanted)),
        }
    }

    fn outcome(self, objects: &BTreeMap<ObjectKey, Object>) -> Outcome {
        match self {
            Effect::Nothing => Outcome::Done,
            Effect::Refused(refusal) => Outcome::Refused(refusal),
            Effect::Member(id) => Outcome::NodeId(id),
            Effect::Object(key) => match objects.get(&key) {
                Some(object) => Outcome::Object(Box::new(object.clone())),
                None => Outcome::Done,
            },
            Effect::Together(effects) => {
                let outcomes = effects.into_iter().map(|effect| effect.outcome(objects));
                Outcome::Together(outcomes.collect())
            }
        }
    }
}

impl State {
    /// Applies the next command in log order. Never fails or panics; a refused command changes only the time.
    pub fn apply(&mut self, proposal: Proposal) -> Outcome {
        self.time = self.time.max(proposal.time);
        if let Command::Checked { expected, command } = proposal.command {
            return self.apply_checked(&expected, *command);
        }
        if let Err(refusal) = self.check_deleted_parts(&proposal.command) {
            return Outcome::Refused(refusal);
        }
        let mut batch = Batch::default();
        let authorship = match &proposal.command {
            Command::Authored {
                author, rollback_to, ..
            } => Some((author.clone(), *rollback_to)),
            _ => None,
        };
        let policies = PolicyWrites::of(self, &proposal.command);
        let effect = match self.execute_and_reconcile(proposal.command, &mut batch) {
            Ok(effect) => effect,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Some(Err(refusal)) = policies.map(|policies| policies.admit(self)) {
            return Outcome::Refused(refusal);
        }
        if let Some((author, rollback_to)) = authorship {
            self.record_revision(&batch, author, rollback_to);
        }
        self.update_generations(Generations::advance);
        let mut wanted = BTreeSet::new();
        effect.collect_keys(&mut wanted);
        let objects = self.commit(batch, &wanted);
        effect.outcome(&objects)
    }

    /// Executes a command and reconciles derived state. Generations and revisions advance later, once per proposal.
    fn execute_and_reconcile(&mut self, command: Command, batch: &mut Batch) -> Result<Effect, Refusal> {
        let mut events = Events::default();
        let effect = self.execute(command, batch, &mut events)?;
        self.allocate_addresses(batch, &mut events);
        self.reconcile(batch, &events);
        Ok(effect)
    }

    /// Executes commands in order, and rolls all back if one is refused.
    fn execute_batch(&mut self, commands: Vec<Command>, batch: &mut Batch) -> Result<Effect, Refusal> {
        let before = self.clone();
        let mut effects = Vec::with_capacity(commands.len());
        let mut recounted = (self.level >= level::REPORTS).then(BTreeSet::new);
        for (place, command) in commands.into_iter().enumerate() {
            let mut own = Batch::with_recounted(recounted);
            match self.execute_and_reconcile(command, &mut own) {
                Ok(effect) => effects.push(effect),
                Err(refusal) => {
                    *self = before;
                    let refusal = Box::new(refusal);
                    return Err(Refusal::Together { place, refusal });
                }
            }
            recounted = own.recounted.take();
            batch.absorb(own);
        }
        let mut own = Batch::default();
        for owner in recounted.into_iter().flatten() {
            self.update_status(&mut own, &owner);
        }
        batch.absorb(own);
        Ok(Effect::Together(effects))
    }

    /// Executes a command. A refusal must leave the state unchanged, so checks precede writes or the writes are rolled
    /// back.
    #[expect(clippy::too_many_lines, reason = "one arm per command")]
    fn execute(&mut self, command: Command, batch: &mut Batch, events: &mut Events) -> Result<Effect, Refusal> {
        self.admit_local(&command)?;
        match command {
            Command::InitCluster {
                cluster,
                hash_seed,
                uids,
                node,
            } => {
                let cluster = Cluster {
                    uid: cluster,
                    seed: hash_seed,
                };
                self.init(batch, cluster, uids, node).map(Effect::Member)
            }
            Command::Create { object, uid } => self.create(batch, object, uid).map(Effect::Object),
            Command::Replace {
                object,
                part,
                expected,
                uid,
            } => self
                .replace(batch, object, part, expected, uid.as_ref())
                .map(Effect::Object),
            Command::Delete { key, expected, uid } => {
                self.delete(batch, &key, expected, uid.as_ref())?;
                Ok(Effect::Object(key))
            }
            Command::Mirror(mirror) => self.defer_epochs(events, |state| state.mirror(batch, *mirror)),
            Command::JoinNode { node } => {
                let id = self.join_node(node)?;
                events.members = true;
                Ok(Effect::Member(id))
            }
            Command::CreateJoinToken {
                id,
                secret,
                expires,
                nodes,
            } => self
                .create_join_token(id, secret, expires, nodes)
                .map(|()| Effect::Nothing),
            Command::RevokeJoinToken { id } => self.revoke_join_token(&id).map(|()| Effect::Nothing),
            Command::Admit {
                node,
                key,
                token,
                secret,
            } => self.admit(node, key, token, &secret, events).map(Effect::Member),
            Command::SetNodeKeys { node, keys } => self.set_node_keys(node, keys).map(|()| Effect::Nothing),
            Command::SetClusterKeys(keys) => {
                self.set_cluster_keys(keys);
                Ok(Effect::Nothing)
            }
            Command::SetSealingKey { id } => {
                self.sealing_key = Some(id);
                Ok(Effect::Nothing)
            }
            Command::NodeUp {
                node,
                incarnation,
                facts,
            } => self.node_up(node, incarnation, facts, events).map(|()| Effect::Nothing),
            Command::NodeDown { node, incarnation } => {
                self.node_down(node, incarnation, events).map(|()| Effect::Nothing)
            }
            Command::RemoveNode { node } => self.remove_node(node, events).map(|()| Effect::Nothing),
            Command::ReportBinds {
                node,
                incarnation,
                binds,
            } => self
                .report_binds(node, incarnation, binds, events)
                .map(|()| Effect::Nothing),
            Command::ReportFindings {
                node,
                incarnation,
                findings,
            } => self
                .report_findings(node, incarnation, findings, events)
                .map(|()| Effect::Nothing),
            Command::Prepared {
                node,
                incarnation,
                generation,
            } => self.prepared(node, incarnation, generation).map(|()| Effect::Nothing),
            Command::PassOver { node, generation } => self.pass_over(node, generation).map(|()| Effect::Nothing),
            Command::Lead { node, term } => self.lead(node, term).map(|()| Effect::Nothing),
            Command::Pins(batch) => self.apply_pin_batch(batch).map(|()| Effect::Nothing),
            Command::Expire { before } => self.expire(before, events).map(|()| Effect::Nothing),
            Command::ReportDrain {
                name,
                uid,
                remaining,
                details,
            } => self
                .report_drain(batch, &name, &uid, &remaining, &details)
                .map(|()| Effect::Nothing),
            Command::ReportAcme(report) => self.report_acme(batch, *report).map(|()| Effect::Nothing),
            Command::ReportRebalance { key, expected, status } => self
                .report_rebalance(batch, &key, expected, *status)
                .map(|()| Effect::Nothing),
            Command::ReportHealth {
                node,
                incarnation,
                changes,
            } => self
                .report_health(node, incarnation, changes, events)
                .map(|()| Effect::Nothing),
            Command::ReportNames {
                node,
                incarnation,
                changes,
            } => self
                .report_names(node, incarnation, changes, events)
                .map(|()| Effect::Nothing),
            Command::SetResolved { names } => {
                self.update_names(|own, cx| own.set_resolved(cx, names, events));
                Ok(Effect::Nothing)
            }
            Command::Together(commands) => self.defer_epochs(events, |state| state.execute_batch(commands, batch)),
            Command::Authored { command, .. } | Command::Checked { command, .. } => {
                self.execute(*command, batch, events)
            }
            Command::Provisional {
                author,
                safeguards,
                command,
            } => self.execute_provisional(batch, author, safeguards, *command),
            Command::Confirm { revisions } => self.confirm(&revisions).map(|()| Effect::Nothing),
            Command::RollBack { revision } => {
                self.defer_epochs(events, |state| state.roll_back(batch, revision));
                Ok(Effect::Nothing)
            }
            Command::ResealRevision {
                revision,
                key,
                envelope,
            } => {
                self.history.reseal(revision, &key, &envelope);
                Ok(Effect::Nothing)
            }
            Command::ResealLastGood { key, version, envelope } => {
                self.reseal_last_good(&key, version, &envelope);
                Ok(Effect::Nothing)
            }
            Command::ReportNonlocal {
                node,
                incarnation,
                addresses,
            } => self
                .report_nonlocal(node, incarnation, addresses, events)
                .map(|()| Effect::Nothing),
            Command::ReportAddresses {
                node,
                incarnation,
                reports,
            } => self
                .report_addresses(node, incarnation, reports, events)
                .map(|()| Effect::Nothing),
            Command::ReportMoves { node, reports } => {
                self.report_moves(batch, node, reports);
                Ok(Effect::Nothing)
            }
            Command::PlaceAddresses { placements } => {
                self.place_addresses(batch, placements, events);
                Ok(Effect::Nothing)
            }
            Command::ReleaseLeases {
                backend,
                uid,
                epoch,
                nodes,
            } => self
                .release_leases(batch, (&backend, &uid), epoch, &nodes)
                .map(|()| Effect::Nothing),
            Command::Switchover { backend, name, step } => {
                self.switch_over(batch, &backend, name, step)?;
                Ok(Effect::Object(backend))
            }
            Command::ReleaseOrphanedLeases {
                namespace,
                serial,
                nodes,
            } => {
                self.release_orphaned_leases(&namespace, serial, &nodes, events);
                Ok(Effect::Nothing)
            }
            Command::ExpireSwitchover { backend, seen } => {
                self.expire_switchover(batch, &backend, &seen).map(|()| Effect::Nothing)
            }
            Command::Expect(expectation) => self.check_expectation(expectation).map(|()| Effect::Nothing),
            Command::StoreServices(services) => self.store_services(batch, services).map(|()| Effect::Nothing),
            Command::SetTimeBack { to } => {
                self.set_time_back(batch, to);
                Ok(Effect::Nothing)
            }
            Command::Finalize { level } => {
                self.finalize(level, batch, events);
                Ok(Effect::Nothing)
            }
        }
    }

    fn init(
        &mut self,
        batch: &mut Batch,
        cluster: Cluster,
        [namespace_uid, class_uid]: [Uid; 2],
        node: NodeInfo,
    ) -> Result<NodeId, Refusal> {
        if self.cluster.is_some() {
            return Err(Refusal::AlreadyInitialised);
        }
        if node.level < level::OLDEST {
            return Err(Refusal::NodeTooOld {
                name: node.name,
                version: node.version,
                needed: level::OLDEST,
            });
        }
        self.cluster = Some(cluster);
        // The founder's level, not this binary's: the log may be older than the binary, and must give every node the same level.
        self.level = node.level.min(level::CURRENT);
        let mut namespace = Namespace::default();
        namespace.metadata.name = DEFAULT_NAMESPACE.to_owned();
        self.insert_new(batch, Object::Namespace(Arc::new(namespace)), namespace_uid);
        let mut class = GatewayClass::default();
        class.metadata.name = BUILT_IN_CLASS.to_owned();
        class.spec.controller_name = CONTROLLER_NAME.to_owned();
        class.spec.description = Some("The Gateways of this cluster.".to_owned());
        self.insert_new(batch, Object::GatewayClass(Arc::new(class)), class_uid);
        self.add_built_in_roles(batch);
        self.add_later_roles(batch);
        self.join_node(node)
    }

    fn create(&mut self, batch: &mut Batch, object: Object, uid: Uid) -> Result<ObjectKey, Refusal> {
        let key = object.key();
        self.check_namespace(&key)?;
        if self.objects.contains_key(&key) {
            return Err(Refusal::AlreadyExists(key));
        }
        if self.objects.len() >= self.object_limit(key.kind) {
            return Err(Refusal::TooMany {
                what: "objects".to_owned(),
                limit: self.object_limit(key.kind) as u64,
            });
        }
        self.admit_drain(&object, None)?;
        self.admit_ban(&object, None)?;
        self.admit_acme(&object)?;
        self.admit_rebalance(&object)?;
        self.admit_addresses(&object, None)?;
        self.admit_exposure(&object, None)?;
        self.admit_usage(&object, None)?;
        self.insert_new(batch, object, uid);
        Ok(key)
    }

    /// A namespaced object needs its namespace; a cluster-scoped one must not name any.
    pub(super) fn check_namespace(&self, key: &ObjectKey) -> Result<(), Refusal> {
        if !key.kind.info().namespaced {
            return if key.namespace.is_empty() {
                Ok(())
            } else {
                Err(Refusal::NotFound(key.clone()))
            };
        }
        let namespace = namespace_key(&key.namespace);
        if self.objects.contains_key(&namespace) {
            Ok(())
        } else {
            Err(Refusal::NotFound(namespace))
        }
    }

    pub(super) fn insert_new(&mut self, batch: &mut Batch, mut object: Object, uid: Uid) {
        object = self.with_current_owner(self.at_level(object));
        let created = Timestamp::from(self.time);
        let meta = object.meta_mut();
        meta.uid = uid;
        meta.creation_timestamp = Some(created);
        meta.deletion_timestamp = None;
        meta.generation = 1;
        meta.resource_version = 0;
        self.put(batch, subresources::with_fresh_status(labelled(object)));
    }

    fn replace(
        &mut self,
        batch: &mut Batch,
        object: Object,
        part: Part,
        expected: Option<u64>,
        uid: Option<&Uid>,
    ) -> Result<ObjectKey, Refusal> {
        let key = object.key();
        let stored = self.expect(&key, expected, uid)?;
        let replaced = match part {
            Part::Main => {
                let causes = wording::update_causes(self, stored, &object);
                if !causes.is_empty() {
                    return Err(Refusal::Invalid { key, causes });
                }
                check_built_in_role(stored, &object)?;
                self.check_added_role(stored, Some(&object))?;
                self.admit_drain(&object, Some(stored))?;
                self.admit_ban(&object, Some(stored))?;
                self.admit_addresses(&object, Some(stored))?;
                self.admit_exposure(&object, Some(stored))?;
                self.admit_usage(&object, Some(stored))?;
                subresources::with_main(stored, labelled(self.with_current_owner(self.at_level(object))))
            }
            Part::Status => keep_owned_status(self, stored, subresources::with_status(stored, &object)),
        };
        // Store even an unchanged object, so that the batch returns it. It gets no new revision.
        self.put(batch, replaced);
        Ok(key)
    }

    fn delete(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        expected: Option<u64>,
        uid: Option<&Uid>,
    ) -> Result<(), Refusal> {
        self.admit_address_deletion(self.expect(key, expected, uid)?)?;
        check_not_built_in(key)?;
        self.remove_mirrored(batch, key);
        self.check_added_role(self.expect(key, expected, uid)?, None)?;
        if key.kind == Kind::Namespace {
            for content in self.contents_of(&key.name) {
                self.remove(batch, &content);
            }
        }
        self.record_cancellation(key);
        self.abandon_acme_order(batch, key);
        self.remove(batch, key);
        Ok(())
    }

    fn contents_of(&self, namespace: &str) -> Vec<ObjectKey> {
        Kind::all()
            .filter(|kind| kind.info().namespaced)
            .flat_map(|kind| self.list(kind, Some(namespace), None).map(Object::key))
            .collect()
    }

    /// The stored object, if it meets the version and UID preconditions.
    pub(super) fn expect(&self, key: &ObjectKey, expected: Option<u64>, uid: Option<&Uid>) -> Result<&Object, Refusal> {
        let stored = self.objects.get(key).ok_or_else(|| Refusal::NotFound(key.clone()))?;
        let meta = stored.meta();
        let same_version = expected.is_none_or(|expected| expected == meta.resource_version);
        let same_object = uid.is_none_or(|uid| *uid == meta.uid);
        if same_version && same_object {
            Ok(stored)
        } else {
            Err(Refusal::Conflict {
                key: key.clone(),
                expected,
                actual: meta.resource_version,
            })
        }
    }
}

pub(super) fn namespace_key(name: &str) -> ObjectKey {
    ObjectKey {
        kind: Kind::Namespace,
        namespace: String::new(),
        name: name.to_owned(),
    }
}

fn labelled(mut object: Object) -> Object {
    if object.kind() == Kind::Namespace {
        let meta = object.meta_mut();
        let name = meta.name.clone();
        meta.labels.insert(NAMESPACE_NAME_LABEL.to_owned(), name);
    }
    object
}

fn check_not_built_in(key: &ObjectKey) -> Result<(), Refusal> {
    let message = match key.kind {
        Kind::Namespace if key.name == DEFAULT_NAMESPACE => {
            "the namespace \"default\" is built in and cannot be deleted; delete the objects in it instead"
        }
        Kind::GatewayClass if key.name == BUILT_IN_CLASS => {
            "the GatewayClass \"guideway\" is built in and cannot be deleted; delete the Gateways that use it instead"
        }
        Kind::ClusterRole if is_built_in_role(&key.name) => {
            "this ClusterRole is built in and cannot be deleted; delete the bindings that give it instead"
        }
        _ => return Ok(()),
    };
    Err(Refusal::Forbidden {
        key: key.clone(),
        message: message.to_owned(),
    })
}
