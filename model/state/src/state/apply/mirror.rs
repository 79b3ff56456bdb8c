//! Applies [`Command::Mirror`], and keeps other commands away from mirrored objects.

use std::sync::Arc;

use guideway_resources::generated::generator;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::mirror::{MIRRORED_KINDS, Mirror, SOURCE_LABEL, mirrored_from, mirrored_uid, source_of};
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_resources::resource::Namespace;
use guideway_status::view::StateView;

use super::{Effect, namespace_key};
use crate::command::{Command, Part};
use crate::outcome::Refusal;
use crate::state::State;
use crate::state::batch::Batch;
use crate::state::reconcile::Events;

impl State {
    /// Maximum number of KubernetesSources; more are refused.
    pub(crate) const KUBERNETES_SOURCES_KEPT: usize = 16;

    pub(super) fn mirror(&mut self, batch: &mut Batch, mirror: Mirror) -> Result<Effect, Refusal> {
        let key = Name::new("", &mirror.source).key(Kind::KubernetesSource);
        let Object::KubernetesSource(stored) = self.expect(&key, None, Some(&mirror.uid))? else {
            return Err(Refusal::NotFound(key));
        };
        let mut source = Arc::clone(stored);
        let latest = source.status.term;
        if mirror.term < latest && mirror.restored_term != Some(latest) {
            let message = format!(
                "the write is from Raft term {}, and term {latest} has written",
                mirror.term
            );
            return Err(Refusal::Forbidden { key, message });
        }
        let mut effects = Vec::new();
        for object in mirror.put {
            effects.push(match self.put_mirrored(batch, &mirror.source, object) {
                Ok(()) => Effect::Nothing,
                Err(refusal) => Effect::Refused(refusal),
            });
        }
        for key in &mirror.delete {
            if key.kind != Kind::Namespace && self.is_mirrored_from(key, &mirror.source) {
                self.with_reconcile(batch, |state, own| {
                    state.remove(own, key);
                    state.release_namespace(own, &key.namespace);
                });
            }
        }
        let status = &mut Arc::make_mut(&mut source).status;
        if let Some(reported) = mirror.status {
            *status = reported;
        }
        status.term = mirror.term;
        self.put(batch, Object::KubernetesSource(source));
        Ok(Effect::Together(effects))
    }

    /// Makes one change and updates the index, so that quotas count it when the next one is admitted.
    fn with_reconcile<T>(&mut self, batch: &mut Batch, change: impl FnOnce(&mut State, &mut Batch) -> T) -> T {
        let (mut own, mut events) = (Batch::default(), Events::default());
        let result = change(self, &mut own);
        self.allocate_addresses(&mut own, &mut events);
        self.reconcile(&mut own, &events);
        batch.absorb(own);
        result
    }

    fn is_mirrored_from(&self, key: &ObjectKey, source: &str) -> bool {
        self.get(key).and_then(|stored| mirrored_from(stored.meta())) == Some(source)
    }

    fn put_mirrored(&mut self, batch: &mut Batch, source: &str, object: Object) -> Result<(), Refusal> {
        let key = object.key();
        if !MIRRORED_KINDS.contains(&key.kind) || mirrored_from(object.meta()) != Some(source) {
            let message = format!("KubernetesSource {source:?} cannot write it");
            return Err(Refusal::Forbidden { key, message });
        }
        match self.get(&key).map(|stored| stored.meta().uid == object.meta().uid) {
            Some(true) => {
                return self.with_reconcile(batch, |state, own| {
                    state.replace(own, object, Part::Main, None, None).map(drop)
                });
            }
            // It was deleted and created again in Kubernetes.
            Some(false) if self.is_mirrored_from(&key, source) => {
                self.with_reconcile(batch, |state, own| state.remove(own, &key));
            }
            Some(false) => return Err(Refusal::AlreadyExists(key)),
            None => {}
        }
        self.with_reconcile(batch, |state, own| {
            let created = state.create_mirrored(own, source, object);
            if created.is_err() {
                state.release_namespace(own, &key.namespace);
            }
            created
        })
    }

    fn create_mirrored(&mut self, batch: &mut Batch, source: &str, object: Object) -> Result<(), Refusal> {
        let meta = object.meta();
        let (uid, created) = (meta.uid.clone(), meta.creation_timestamp);
        if self.namespace(&meta.namespace).is_none() {
            let mut namespace = Namespace::default();
            namespace.metadata.name.clone_from(&meta.namespace);
            namespace
                .metadata
                .labels
                .insert(SOURCE_LABEL.to_owned(), source.to_owned());
            let uid = mirrored_uid(source, &format!("namespace.{}", meta.namespace));
            self.create(batch, Object::Namespace(Arc::new(namespace)), uid)?;
        }
        let key = self.create(batch, object, uid)?;
        // Age in Kubernetes decides between routes, policies and ListenerSets that conflict.
        if let Some(mut stored) = self.get(&key).cloned().filter(|_| created.is_some()) {
            let meta = stored.meta_mut();
            meta.creation_timestamp = meta.creation_timestamp.min(created);
            self.put(batch, stored);
        }
        Ok(())
    }

    fn namespace_objects<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Object> {
        let kinds = Kind::all().filter(|kind| kind.info().namespaced);
        kinds.flat_map(move |kind| self.list(kind, Some(name), None))
    }

    /// Deletes a namespace that a source created, once it is empty, unless someone has labelled or annotated it.
    fn release_namespace(&mut self, batch: &mut Batch, name: &str) {
        let is_untouched = self.namespace(name).is_some_and(|namespace| {
            let meta = &namespace.metadata;
            let is_automatic = |label: &String| label == SOURCE_LABEL || label == super::NAMESPACE_NAME_LABEL;
            mirrored_from(meta).is_some() && meta.labels.keys().all(is_automatic) && meta.annotations.is_empty()
        });
        // Generated objects follow their Service later in this command.
        let is_leaving = |object: &Object| generator(object.meta()).is_some_and(|service| self.get(&service).is_none());
        if is_untouched && self.namespace_objects(name).all(is_leaving) {
            self.remove(batch, &namespace_key(name));
        }
    }

    /// Deletes the objects of a KubernetesSource that is being deleted. Does nothing for other kinds.
    pub(super) fn remove_mirrored(&mut self, batch: &mut Batch, source: &ObjectKey) {
        if source.kind != Kind::KubernetesSource {
            return;
        }
        let all = self.objects.values();
        let own = all.filter(|object| mirrored_from(object.meta()) == Some(source.name.as_str()));
        let (namespaces, objects): (Vec<ObjectKey>, Vec<ObjectKey>) =
            own.map(Object::key).partition(|key| key.kind == Kind::Namespace);
        for key in &objects {
            self.remove(batch, key);
        }
        for key in &namespaces {
            self.release_namespace(batch, &key.name);
        }
    }

    /// Refuses a create, replace or delete that would change a mirrored object or imitate one.
    pub(super) fn admit_local(&self, command: &Command) -> Result<(), Refusal> {
        let (key, written) = match command {
            _ if self.level < level::KUBERNETES_SOURCES => return Ok(()),
            Command::Create { object, .. } | Command::Replace { object, .. } => (object.key(), Some(object)),
            Command::Delete { key, .. } => (key.clone(), None),
            _ => return Ok(()),
        };
        let stored = self.get(&key);
        let limit = State::KUBERNETES_SOURCES_KEPT;
        let is_new_source = key.kind == Kind::KubernetesSource && stored.is_none() && written.is_some();
        if is_new_source && self.list(key.kind, None, None).count() >= limit {
            return Err(Refusal::TooMany {
                what: "KubernetesSources".to_owned(),
                limit: limit as u64,
            });
        }
        let message = match (stored, written) {
            (_, None) if key.kind == Kind::Namespace => {
                let source = self
                    .namespace_objects(&key.name)
                    .find_map(|object| source_of(object.meta()));
                source.map(|source| {
                    format!("it has objects that are mirrored from KubernetesSource {source:?}; delete them in Kubernetes first")
                })
            }
            // A namespace is shared with local objects, so it stays writable.
            _ if key.kind == Kind::Namespace => None,
            (Some(stored), Some(written)) if is_reencryption(stored, written) => None,
            _ => match stored.and_then(|stored| source_of(stored.meta())) {
                Some(source) => Some(format!(
                    "it is mirrored from KubernetesSource {source:?} and is read-only; change it in that Kubernetes cluster"
                )),
                None => (has_label(written) && !has_label(stored))
                    .then(|| format!("metadata.labels: {SOURCE_LABEL} is reserved for mirrored objects; remove it")),
            },
        };
        match message {
            Some(message) => Err(Refusal::Forbidden { key, message }),
            None => Ok(()),
        }
    }
}

fn has_label(object: Option<&Object>) -> bool {
    object.is_some_and(|object| object.meta().labels.contains_key(SOURCE_LABEL))
}

/// A key rotation replaces the envelope of a Secret and nothing else.
fn is_reencryption(stored: &Object, written: &Object) -> bool {
    stored.kind() == Kind::Secret && stored.meta() == written.meta() && spec_equal(stored, written)
}
