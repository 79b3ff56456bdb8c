//! The audit records and the Events of the writes in a commit.

use axum::http::StatusCode;
use guideway_resources::Object;
use guideway_resources::meta::ObjectMeta;
use guideway_state::command::Part;
use guideway_state::{Command, State};

use crate::audit::{Event, Record};
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::user_events;

/// A pending write's details, for the audit log.
pub(super) struct Planned {
    verb: Verb,
    name: String,
    /// The object's version before the write, according to this node.
    before: Option<u64>,
    /// The previous metadata, if the main part is replaced.
    replaced: Option<ObjectMeta>,
}

impl Planned {
    /// Describes a command. `state` must predate it.
    pub(super) fn of(command: &Command, state: &State) -> Planned {
        let (verb, key, expected) = match command {
            Command::Create { object, .. } => (Verb::Create, object.key(), None),
            Command::Delete { key, expected, .. } => (Verb::Delete, key.clone(), *expected),
            Command::Replace { object, expected, .. } => (Verb::Update, object.key(), *expected),
            // Other commands have no target object.
            _ => return Planned::without_object(),
        };
        let stored = || Some(state.get(&key)?.meta().resource_version);
        let before = match verb {
            Verb::Create => None,
            _ => expected.or_else(stored),
        };
        let is_main = matches!(command, Command::Replace { part: Part::Main, .. });
        Planned {
            verb,
            replaced: state.get(&key).filter(|_| is_main).map(|stored| stored.meta().clone()),
            name: key.name,
            before,
        }
    }

    /// The audit record without an outcome.
    pub(super) fn pending_record(&self, target: &Target) -> Record {
        self.record(target).versions(self.before, None)
    }

    /// The audit record for a write committed at `index`. Also records the user-action Event.
    pub(super) fn done(&self, server: &Server, target: &Target, object: &Object, index: u64) -> Record {
        // For a delete, this is the version of the deletion.
        let after = Some(object.meta().resource_version);
        if self.before != after
            && !(self.replaced.as_ref()).is_some_and(|old| is_same_configuration(old, object.meta()))
        {
            let state = server.cluster.watch().borrow().state.clone();
            user_events::record_write(server, &state, &target.caller, (self.verb, object));
        }
        let code = match self.verb {
            Verb::Create => StatusCode::CREATED,
            _ => StatusCode::OK,
        };
        self.record(target).versions(self.before, after).at(index).done(code)
    }

    /// The audit record for a failure or an unknown outcome.
    pub(super) fn failed(&self, target: &Target, status: &Status) -> Record {
        self.pending_record(target).with_error(status)
    }

    fn record(&self, target: &Target) -> Record {
        let record = Record::of(Event::Write, &target.caller).on_target(self.verb, target);
        record.named(&self.name)
    }

    fn without_object() -> Planned {
        Planned {
            verb: Verb::Update,
            name: String::new(),
            before: None,
            replaced: None,
        }
    }
}

/// Whether a write changed only status, managed fields or the last-applied annotation.
fn is_same_configuration(old: &ObjectMeta, new: &ObjectMeta) -> bool {
    fn annotations(meta: &ObjectMeta) -> impl Iterator<Item = (&String, &String)> {
        let all = meta.annotations.iter();
        all.filter(|(name, _)| *name != "kubectl.kubernetes.io/last-applied-configuration")
    }
    (old.generation, &old.labels, &old.finalizers, &old.owner_references)
        == (new.generation, &new.labels, &new.finalizers, &new.owner_references)
        && annotations(old).eq(annotations(new))
}
