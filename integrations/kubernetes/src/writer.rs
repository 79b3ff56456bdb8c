//! Writes a source's objects and status to the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_resources::meta::Timestamp;
use guideway_resources::mirror::{MIRRORED_KINDS, Mirror};
use guideway_resources::object::spec_equal;
use guideway_resources::resource::{KubernetesSource, KubernetesSourceStatus, Secret};
use guideway_resources::{Kind, Object, ObjectKey, sealing};
use guideway_state::{Command, Outcome, Proposal, Refusal, State};

use crate::remote::{describe, object_key};
use crate::report::{self, Check};
use crate::selection::{Desired, Problem, Selection};
use crate::{Cluster, metrics, reclaim};

/// A Raft entry is closed at this many objects or bytes, so that other writes get their turn.
const BATCH_OBJECTS: usize = 64;
const BATCH_BYTES: usize = 256 << 10;

pub(crate) struct Writer {
    cluster: Arc<dyn Cluster>,
    /// The command without changes.
    empty: Mirror,
    generation: i64,
    /// Selected objects that Guideway has refused. They are proposed again when they change, or when a dry run accepts them.
    refused: BTreeMap<ObjectKey, (Object, Problem)>,
}

impl Writer {
    /// `source` must have been read after this node became leader in `term`.
    pub(crate) fn new(cluster: Arc<dyn Cluster>, source: &KubernetesSource, term: u64) -> Writer {
        Writer {
            cluster,
            empty: Mirror {
                source: source.metadata.name.clone(),
                uid: source.metadata.uid.clone(),
                term,
                restored_term: Some(source.status.term).filter(|stored| *stored > term),
                ..Mirror::default()
            },
            generation: source.metadata.generation,
            refused: BTreeMap::new(),
        }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        let applied = self.cluster.watch();
        Arc::clone(&applied.borrow().state)
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.cluster.time().into()
    }

    pub(crate) fn refusal(&self, key: &ObjectKey) -> Option<&Problem> {
        self.refused.get(key).map(|(_, problem)| problem)
    }

    /// Whether the state has this version of an object.
    pub(crate) fn is_stored(&self, state: &State, object: &Object) -> bool {
        let Some(stored) = state.get(&object.key()) else {
            return false;
        };
        let (old, new) = (stored.meta(), object.meta());
        let is_same = || match (stored, object) {
            (Object::Secret(stored), Object::Secret(secret)) => {
                sealing::open(stored, self.cluster.sealer()).is_ok_and(|opened| opened.data == secret.data)
            }
            _ => old.annotations == new.annotations && spec_equal(stored, &state.at_level(object.clone())),
        };
        old.uid == new.uid && old.labels == new.labels && is_same()
    }

    /// Tries the refused objects on a copy of the state, so that a refusal that lasts writes nothing to the log.
    pub(crate) fn reconsider(&mut self) -> Result<(), String> {
        if self.refused.is_empty() {
            return Ok(());
        }
        let objects: Vec<Object> = self.refused.values().map(|(object, _)| object.clone()).collect();
        let objects = self.within_level(objects);
        let command = self.put_command(&objects)?;
        let mut state = State::clone(&self.state());
        let time = state.time();
        let outcomes = outcomes(state.apply(Proposal { time, command }))?;
        self.record(objects, outcomes);
        Ok(())
    }

    /// The objects to write, in order.
    pub(crate) fn changes(&mut self, state: &State, selection: &Selection) -> Vec<Object> {
        let is_current = |key: &ObjectKey, refused: &Object| matches!(selection.objects.get(key), Some(Desired::Store(object)) if object == refused);
        self.refused.retain(|key, (refused, _)| is_current(key, refused));
        let mut changes = Vec::new();
        for (key, desired) in &selection.objects {
            if let Desired::Store(object) = desired
                && !self.refused.contains_key(key)
                && !self.is_stored(state, object)
            {
                changes.push(object.clone());
            }
        }
        // Objects that reclaim an address come before those that could be given it. Of two Gateways that want one port, the one
        // that is written first keeps it.
        changes.sort_by_cached_key(|object| {
            let has_claim = reclaim::has_claim(state, object);
            let kind = if has_claim { Kind::Service } else { object.kind() };
            (rank(kind), !has_claim, object.meta().creation_timestamp)
        });
        changes
    }

    /// Returns whether every object was accepted.
    pub(crate) async fn put(&mut self, objects: Vec<Object>) -> Result<bool, String> {
        let before = self.refused.len();
        for batch in batches(self.within_level(objects)) {
            let command = self.put_command(&batch)?;
            let outcomes = self.propose(command).await?;
            self.record(batch, outcomes);
        }
        Ok(self.refused.len() == before)
    }

    /// Refuses the objects that need a higher cluster level, and returns the others. The leader would refuse their whole batch.
    fn within_level(&mut self, mut objects: Vec<Object>) -> Vec<Object> {
        let state = self.state();
        objects.retain(|object| {
            let mirror = Mirror {
                put: vec![object.clone()],
                ..Mirror::default()
            };
            let Err(refusal) = state.check_level(&Command::Mirror(Box::new(mirror))) else {
                return true;
            };
            self.refused.insert(object.key(), (object.clone(), problem(refusal)));
            false
        });
        objects
    }

    /// Deletes listeners before their policies.
    pub(crate) async fn delete(&self, mut keys: Vec<ObjectKey>) -> Result<(), String> {
        keys.sort_by_key(|key| std::cmp::Reverse(rank(key.kind)));
        while !keys.is_empty() {
            let delete: Vec<ObjectKey> = keys.drain(..keys.len().min(BATCH_OBJECTS)).collect();
            let mirror = Mirror {
                delete,
                ..self.empty.clone()
            };
            self.propose(Command::Mirror(Box::new(mirror))).await?;
        }
        Ok(())
    }

    /// The source's status as it is stored.
    pub(crate) fn status(&self) -> KubernetesSourceStatus {
        match self
            .state()
            .get(&object_key(Kind::KubernetesSource, "", &self.empty.source))
        {
            Some(Object::KubernetesSource(source)) => source.status.clone(),
            _ => KubernetesSourceStatus::default(),
        }
    }

    /// Writes the status if it differs, and returns whether it did. `lag_milliseconds` is `None` until it has been measured.
    pub(crate) async fn report(
        &self,
        checks: Vec<Check>,
        objects: u64,
        lag_milliseconds: Option<u64>,
    ) -> Result<bool, String> {
        let stored = self.status();
        let status = KubernetesSourceStatus {
            conditions: report::conditions(checks, &stored.conditions, self.generation, self.now()),
            objects,
            lag_milliseconds: lag_milliseconds.unwrap_or(stored.lag_milliseconds),
            term: self.empty.term,
        };
        if status == stored {
            return Ok(false);
        }
        self.log(&stored, &status);
        let mirror = Mirror {
            status: Some(status),
            ..self.empty.clone()
        };
        self.propose(Command::Mirror(Box::new(mirror))).await?;
        Ok(true)
    }

    fn log(&self, before: &KubernetesSourceStatus, now: &KubernetesSourceStatus) {
        for new in &now.conditions {
            let mut old = before.conditions.iter();
            if !old.any(|old| old.condition_type == new.condition_type && old.reason == new.reason) {
                tracing::info!(
                    source = %self.empty.source, condition = %new.condition_type, reason = %new.reason, detail = %new.message,
                    "KubernetesSource condition changed"
                );
            }
        }
    }

    async fn propose(&self, command: Command) -> Result<Vec<Outcome>, String> {
        let outcome = self.cluster.propose(command).await?;
        metrics::commits(&self.empty.source).increment(1);
        outcomes(outcome)
    }

    fn put_command(&self, objects: &[Object]) -> Result<Command, String> {
        let (state, mut mirror) = (self.state(), self.empty.clone());
        for object in objects {
            let Object::Secret(secret) = object else {
                mirror.put.push(object.clone());
                continue;
            };
            let stored = match state.get(&object.key()) {
                Some(Object::Secret(stored)) => Some(stored.as_ref()),
                _ => None,
            };
            let sealed = sealing::seal(
                Secret::clone(secret),
                &secret.metadata.uid,
                stored,
                self.cluster.sealer(),
            );
            mirror
                .put
                .push(Object::Secret(Arc::new(sealed.map_err(|error| error.to_string())?)));
        }
        Ok(Command::Mirror(Box::new(mirror)))
    }

    fn record(&mut self, objects: Vec<Object>, outcomes: Vec<Outcome>) {
        for (object, outcome) in objects.into_iter().zip(outcomes) {
            let key = object.key();
            if let Outcome::Refused(refusal) = outcome {
                self.refused.insert(key, (object, problem(refusal)));
            } else {
                self.refused.remove(&key);
            }
        }
    }
}

fn rank(kind: Kind) -> Option<usize> {
    MIRRORED_KINDS.iter().position(|listed| *listed == kind)
}

fn batches(objects: Vec<Object>) -> Vec<Vec<Object>> {
    let (mut batches, mut bytes): (Vec<Vec<Object>>, usize) = (Vec::new(), 0);
    for object in objects {
        let size = serde_json::to_vec(&object).map_or(0, |json| json.len());
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_OBJECTS && bytes + size <= BATCH_BYTES => batch.push(object),
            _ => {
                batches.push(vec![object]);
                bytes = 0;
            }
        }
        bytes += size;
    }
    batches
}

fn outcomes(outcome: Outcome) -> Result<Vec<Outcome>, String> {
    match outcome {
        Outcome::Together(outcomes) => Ok(outcomes),
        Outcome::Refused(refusal) => Err(problem(refusal).message),
        _ => Err("the cluster did not answer for each object".to_owned()),
    }
}

fn problem(refusal: Refusal) -> Problem {
    let (reason, message) = match refusal {
        Refusal::AlreadyExists(key) => (
            "NameConflict",
            format!("{key} exists in Guideway as a local object or from another source; rename one of them"),
        ),
        Refusal::Invalid { causes, .. } => ("Invalid", describe(&causes)),
        Refusal::Forbidden { message, .. } => ("Forbidden", message),
        Refusal::TooMany { what, limit } => ("Forbidden", format!("Guideway stores at most {limit} {what}")),
        Refusal::LevelTooLow { needed, level } => (
            "Forbidden",
            format!(
                "it needs cluster level {needed} and Guideway is at level {level}; upgrade every node, then run `guideway cluster finalize`"
            ),
        ),
        _ => ("Forbidden", "the KubernetesSource was deleted or replaced".to_owned()),
    };
    Problem { reason, message }
}
