//! What one line of the audit log says.

use std::net::SocketAddr;

use axum::http::StatusCode;
use guideway_model::admin_request::Errand;

use super::entry::{AuditEntry, EntryOutcome, EntryType};
use super::rate_limit::{LINES, LINES_IN_ALL, Whom};
use crate::catalog::Verb;
use crate::http::client_address::counted_address;
use crate::http::clock::now;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;

/// Bytes of one text in a line. Of a longer one the beginning is kept, and how long it was.
const TEXT: usize = 512;

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Something was written, drained or closed, or was to be.
    Write,
    /// A backup was taken: everything was read.
    Backup,
    /// Someone may not do what they asked for.
    Refused,
    /// A dashboard signed in.
    SignIn,
    /// A dashboard signed out.
    SignOut,
    /// Nobody could be signed in.
    SignInFailed,
}

/// One line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    entry: AuditEntry,
    whom: Whom,
    /// It says of no change, so that others like it may stand for it.
    spare: bool,
}

impl Record {
    /// What a caller did.
    pub(crate) fn of(event: Event, caller: &Caller) -> Record {
        let mut record = Record {
            entry: AuditEntry::default(),
            whom: Whom {
                user: shortened(&caller.user.name),
                address: caller.source.map(|source| counted_address(source.ip())),
            },
            spare: match event {
                Event::Write | Event::Backup => false,
                Event::Refused | Event::SignIn | Event::SignOut | Event::SignInFailed => true,
            },
        };
        record.entry.event = Some(match event {
            Event::Write => EntryType::Write,
            Event::Backup => EntryType::Backup,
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

    /// What a node was asked to do at its peer port.
    pub(super) fn of_errand(errand: &Errand) -> Record {
        let mut record = Record::default();
        record.entry.event = Some(EntryType::Membership);
        record.entry.user = text(format!("system:node:{}", errand.by));
        record.entry.groups = Some(vec!["system:nodes".to_owned()]);
        record.entry.source = text(errand.from.to_canonical().to_string());
        record.entry.verb = text(errand.act.verb());
        record.entry.resource = text("nodes.guideway.dev");
        if let Some(token) = errand.act.token() {
            record.entry.join_token = text(token);
        }
        if let Some(node) = errand.act.node() {
            record.entry.number = Some(node.0);
        }
        if let Some(index) = errand.index {
            record.entry.index = Some(index);
        }
        match &errand.outcome {
            Ok(()) => record.entry.outcome = Some(EntryOutcome::Done),
            Err(problem) => {
                record.entry.outcome = Some(EntryOutcome::Failed);
                record.entry.message = text(problem.as_str());
            }
        }
        record
    }

    /// How many lines about someone were left out.
    pub(super) fn left_out(whom: &Whom, lines: u64) -> Record {
        let mut record = Record::default();
        record.entry.event = Some(EntryType::LeftOut);
        record.entry.user = text(whom.user.as_str());
        if let Some(address) = whom.address {
            record.entry.source = text(address.to_string());
        }
        record.entry.left_out = Some(lines);
        record.entry.message = text(format!(
            "rate limit reached: entries for denied or failed requests, sign-ins and sign-outs are limited to \
                 {LINES} per caller and {LINES_IN_ALL} in total every ten minutes"
        ));
        record
    }

    /// On a resource.
    pub(crate) fn on_target(mut self, verb: Verb, target: &Target) -> Record {
        self.entry.verb = text(verb.as_str());
        self.entry.resource = text(target.resource.qualified());
        if target.status {
            self.entry.subresource = text("status");
        }
        if let Some(namespace) = &target.namespace {
            self.entry.namespace = text(namespace.as_str());
        }
        if let Some(name) = &target.name {
            self.entry.name = text(name.as_str());
        }
        self
    }

    /// On a path.
    pub(crate) fn on_path(mut self, verb: &str, path: &str) -> Record {
        self.entry.verb = text(verb);
        self.entry.path = text(path);
        self
    }

    /// On this object, whatever the path named.
    pub(crate) fn named(mut self, name: &str) -> Record {
        self.entry.name = text(name);
        self
    }

    /// With the object's `resourceVersion` before and after, where it had one.
    pub(crate) fn versions(mut self, before: Option<u64>, after: Option<u64>) -> Record {
        self.entry.before = before.or(self.entry.before);
        self.entry.after = after.or(self.entry.after);
        self
    }

    /// At this index of the log.
    pub(crate) fn at(mut self, index: u64) -> Record {
        self.entry.index = Some(index);
        self
    }

    /// Done.
    pub(crate) fn done(mut self, code: StatusCode) -> Record {
        self.entry.outcome = Some(EntryOutcome::Done);
        self.entry.code = Some(code.as_u16());
        self
    }

    /// Not done, with the answer that the client got. Of a write without an answer in time nobody knows.
    pub(crate) fn answered(mut self, status: &Status) -> Record {
        let outcome = match status.code() {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => EntryOutcome::Refused,
            StatusCode::GATEWAY_TIMEOUT => EntryOutcome::Unknown,
            _ => EntryOutcome::Failed,
        };
        self.spare |= outcome != EntryOutcome::Unknown;
        self.entry.outcome = Some(outcome);
        self.entry.code = Some(status.code().as_u16());
        self.entry.message = text(status.message());
        self
    }

    /// The same of a write that had not begun: nothing can have come of it.
    pub(crate) fn not_begun(mut self) -> Record {
        if !self.spare {
            self.entry.outcome = Some(EntryOutcome::Failed);
            self.spare = true;
        }
        self
    }

    /// Nobody has said what came of it.
    pub(super) fn unanswered(mut self) -> Record {
        self.entry.outcome = Some(EntryOutcome::Unknown);
        self.entry.message = text("the client disconnected or the request timed out; the operation may have succeeded");
        self
    }

    /// With what the client is not told.
    pub(crate) fn because(mut self, why: String) -> Record {
        self.entry.message = text(why);
        self
    }

    /// The line, without its end.
    pub(super) fn line(self, node: &str) -> String {
        let entry = AuditEntry {
            time: now(),
            node: node.to_owned(),
            ..self.entry
        };
        serde_json::to_string(&entry).unwrap_or_default()
    }

    /// Whom it is about.
    pub(super) fn whom(&self) -> &Whom {
        &self.whom
    }

    /// Whether it says of no change: something was refused or failed, or someone signed in or out.
    pub(super) fn is_spare(&self) -> bool {
        self.spare
    }
}

/// The value of a text field, truncated to [`TEXT`] bytes.
fn text(value: impl AsRef<str>) -> Option<String> {
    Some(shortened(value.as_ref()))
}

fn shortened(text: &str) -> String {
    if text.len() <= TEXT {
        return text.to_owned();
    }
    let end = (0..=TEXT).rev().find(|end| text.is_char_boundary(*end));
    format!("{}... (cut: {} bytes)", &text[..end.unwrap_or_default()], text.len())
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
