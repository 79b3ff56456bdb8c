//! Builds audit log entries.

use std::net::SocketAddr;

use axum::http::StatusCode;
use guideway_state::admin_request::AdminRequest;
use guideway_state::history::{Action, ObjectChange};

use super::entry::{AuditEntry, EntryOutcome, EntryType};
use super::rate_limit::{CallerKey, MAX_LINES, MAX_LINES_PER_CALLER};
use crate::catalog::{Resource, Verb};
use crate::http::client_address::limit_key;
use crate::http::clock::now;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;

/// Maximum length of a text field. Longer values are truncated and annotated with their length.
const MAX_TEXT_BYTES: usize = 512;

/// The type of audited event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An attempted write, drain or session close.
    Write,
    /// A backup, which reads all data.
    Backup,
    /// A support bundle, which reads all logs.
    SupportBundle,
    /// Authorization was denied.
    Refused,
    /// A dashboard signed in.
    SignIn,
    /// A dashboard signed out.
    SignOut,
    /// Authentication failed.
    SignInFailed,
}

/// An audit log entry under construction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    entry: AuditEntry,
    key: CallerKey,
    /// The entry records no change, so the rate limit may drop it.
    droppable: bool,
}

impl Record {
    /// Starts an entry for a caller's action.
    pub(crate) fn of(event: Event, caller: &Caller) -> Record {
        let mut record = Record {
            entry: AuditEntry::default(),
            key: CallerKey {
                user: truncated(&caller.user.name),
                address: caller.source.map(|source| limit_key(source.ip())),
            },
            droppable: match event {
                Event::Write | Event::Backup | Event::SupportBundle => false,
                Event::Refused | Event::SignIn | Event::SignOut | Event::SignInFailed => true,
            },
        };
        record.entry.event = Some(match event {
            Event::Write => EntryType::Write,
            Event::Backup => EntryType::Backup,
            Event::SupportBundle => EntryType::SupportBundle,
            Event::Refused => EntryType::Refused,
            Event::SignIn => EntryType::SignIn,
            Event::SignOut => EntryType::SignOut,
            Event::SignInFailed => EntryType::SignInFailed,
        });
        record.entry.user = text(caller.user.name.as_str());
        record.entry.groups = Some(caller.user.groups.clone());
        if let Some(impersonator) = &caller.impersonator {
            record.entry.impersonated_by = text(impersonator.as_str());
        }
        if let Some(token) = caller.token() {
            record.entry.token = text(token);
        }
        if let Some(source) = caller.source {
            record.entry.source = text(canonical(source).to_string());
        }
        record
    }

    /// The entry for the rollback of a revision that was not confirmed.
    pub(super) fn of_rollback(revision: u64, objects: &str, index: u64, failure: Option<String>) -> Record {
        let mut record = Record::default();
        record.entry.event = Some(EntryType::Write);
        record.entry.user = text("system:rollback");
        record.entry.verb = text("create");
        record.entry.resource = text("rollbacks.guideway.dev");
        record.entry.name = text(revision.to_string());
        record.entry.index = Some(index);
        record.entry.outcome = Some(if failure.is_some() {
            EntryOutcome::Failed
        } else {
            EntryOutcome::Done
        });
        record.entry.message = text(
            failure
                .unwrap_or_else(|| format!("revision {revision} was not confirmed in time; it had changed {objects}")),
        );
        record
    }

    /// The entry for an object that such a rollback has restored.
    pub(super) fn of_restored(revision: u64, change: &ObjectChange, index: u64) -> Record {
        let verb = match change.action {
            Action::Created => Verb::Delete,
            Action::Configured => Verb::Update,
            Action::Deleted => Verb::Create,
        };
        let mut record = Record::of_rollback(revision, &change.key.to_string(), index, None);
        record.entry.verb = text(verb.as_str());
        record.entry.resource = text(Resource::stored(change.key.kind).qualified());
        record.entry.namespace = Some(change.key.namespace.clone()).filter(|namespace| !namespace.is_empty());
        record.entry.name = text(change.key.name.as_str());
        record
    }

    /// The entry for an admin RPC on the peer port.
    pub(super) fn of_admin_request(request: &AdminRequest) -> Record {
        let mut record = Record::default();
        record.entry.event = Some(EntryType::Membership);
        record.entry.user = text(format!("system:node:{}", request.by));
        record.entry.groups = Some(vec!["system:nodes".to_owned()]);
        record.entry.source = text(request.from.to_canonical().to_string());
        record.entry.verb = text(request.act.verb());
        record.entry.resource = text("nodes.guideway.dev");
        if let Some(token) = request.act.token() {
            record.entry.join_token = text(token);
        }
        if let Some(node) = request.act.node() {
            record.entry.number = Some(node.0);
        }
        if let Some(index) = request.index {
            record.entry.index = Some(index);
        }
        match &request.outcome {
            Ok(()) => record.entry.outcome = Some(EntryOutcome::Done),
            Err(problem) => {
                record.entry.outcome = Some(EntryOutcome::Failed);
                record.entry.message = text(problem.as_str());
            }
        }
        record
    }

    /// The entry that reports how many of a caller's lines were dropped.
    pub(super) fn left_out(key: &CallerKey, lines: u64) -> Record {
        let mut record = Record::default();
        record.entry.event = Some(EntryType::LeftOut);
        record.entry.user = text(key.user.as_str());
        if let Some(address) = key.address {
            record.entry.source = text(address.to_string());
        }
        record.entry.left_out = Some(lines);
        record.entry.message = text(format!(
            "rate limit reached: entries for denied or failed requests, sign-ins and sign-outs are limited to \
                 {MAX_LINES_PER_CALLER} per caller and {MAX_LINES} in total every ten minutes"
        ));
        record
    }

    /// Sets the verb and target resource.
    pub(crate) fn on_target(mut self, verb: Verb, target: &Target) -> Record {
        self.entry.verb = text(verb.as_str());
        self.entry.resource = text(target.resource.qualified());
        if target.status {
            self.entry.subresource = text("status");
        }
        if target.drain {
            self.entry.subresource = text("drain");
        }
        if let Some(namespace) = &target.namespace {
            self.entry.namespace = text(namespace.as_str());
        }
        if let Some(name) = &target.name {
            self.entry.name = text(name.as_str());
        }
        self
    }

    /// Sets the verb and non-resource path.
    pub(crate) fn on_path(mut self, verb: &str, path: &str) -> Record {
        self.entry.verb = text(verb);
        self.entry.path = text(path);
        self
    }

    /// Overrides the object name from the path.
    pub(crate) fn named(mut self, name: &str) -> Record {
        self.entry.name = text(name);
        self
    }

    /// Sets the object's `resourceVersion` before and after the write.
    pub(crate) fn versions(mut self, before: Option<u64>, after: Option<u64>) -> Record {
        self.entry.before = before.or(self.entry.before);
        self.entry.after = after.or(self.entry.after);
        self
    }

    /// Sets the Raft log index.
    pub(crate) fn at(mut self, index: u64) -> Record {
        self.entry.index = Some(index);
        self
    }

    /// Records success.
    pub(crate) fn done(mut self, code: StatusCode) -> Record {
        self.entry.outcome = Some(EntryOutcome::Done);
        self.entry.code = Some(code.as_u16());
        self
    }

    /// Records an error response. A timeout leaves the outcome unknown.
    pub(crate) fn with_error(mut self, status: &Status) -> Record {
        let outcome = match status.code() {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => EntryOutcome::Refused,
            StatusCode::GATEWAY_TIMEOUT => EntryOutcome::Unknown,
            _ => EntryOutcome::Failed,
        };
        self.droppable |= outcome != EntryOutcome::Unknown;
        self.entry.outcome = Some(outcome);
        self.entry.code = Some(status.code().as_u16());
        self.entry.message = text(status.message_without_input());
        self
    }

    /// Turns an unknown outcome into a failure, for a write that was never proposed.
    pub(crate) fn not_proposed(mut self) -> Record {
        if !self.droppable {
            self.entry.outcome = Some(EntryOutcome::Failed);
            self.droppable = true;
        }
        self
    }

    /// Marks the outcome as unknown.
    pub(super) fn unknown_outcome(mut self) -> Record {
        self.entry.outcome = Some(EntryOutcome::Unknown);
        self.entry.message = text("the client disconnected or the request timed out; the operation may have succeeded");
        self
    }

    /// Sets a cause that is withheld from the client.
    pub(crate) fn with_cause(mut self, reason: String) -> Record {
        self.entry.message = text(reason);
        self
    }

    /// Serializes the entry, without a newline.
    pub(super) fn line(self, node: &str) -> String {
        let entry = AuditEntry {
            time: now(),
            node: node.to_owned(),
            ..self.entry
        };
        serde_json::to_string(&entry).unwrap_or_default()
    }

    /// The rate limit key.
    pub(super) fn key(&self) -> &CallerKey {
        &self.key
    }

    /// Whether the entry records no change: a denial, failure, sign-in or sign-out.
    pub(super) fn is_droppable(&self) -> bool {
        self.droppable
    }
}

/// The value of a text field, truncated to [`MAX_TEXT_BYTES`] bytes.
fn text(value: impl AsRef<str>) -> Option<String> {
    Some(truncated(value.as_ref()))
}

fn truncated(text: &str) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text.to_owned();
    }
    let end = (0..=MAX_TEXT_BYTES).rev().find(|end| text.is_char_boundary(*end));
    format!("{}... (cut: {} bytes)", &text[..end.unwrap_or_default()], text.len())
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
