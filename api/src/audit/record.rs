//! What one line of the audit log says.

use std::net::SocketAddr;

use axum::http::StatusCode;
use guideway_model::admin_request::Errand;
use serde_json::{Map, Value};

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
    fields: Map<String, Value>,
    whom: Whom,
    /// It says of no change, so that others like it may stand for it.
    spare: bool,
}

impl Record {
    /// What a caller did.
    pub(crate) fn of(event: Event, caller: &Caller) -> Record {
        let mut record = Record {
            fields: Map::new(),
            whom: Whom {
                user: shortened(&caller.user.name),
                address: caller.source.map(|source| counted_address(source.ip())),
            },
            spare: match event {
                Event::Write | Event::Backup => false,
                Event::Refused | Event::SignIn | Event::SignOut | Event::SignInFailed => true,
            },
        };
        record.set(
            "event",
            match event {
                Event::Write => "write",
                Event::Backup => "backup",
                Event::Refused => "refused",
                Event::SignIn => "sign-in",
                Event::SignOut => "sign-out",
                Event::SignInFailed => "sign-in-failed",
            },
        );
        record.set("user", caller.user.name.as_str());
        record.set("groups", caller.user.groups.clone());
        if let Some(impersonator) = &caller.impersonator {
            record.set("impersonatedBy", impersonator.as_str());
        }
        if let Some(token) = caller.token() {
            record.set("token", token);
        }
        if let Some(source) = caller.source {
            record.set("source", canonical(source).to_string());
        }
        record
    }

    /// What a node was asked to do at its peer port.
    pub(super) fn of_errand(errand: &Errand) -> Record {
        let mut record = Record::default();
        record.set("event", "membership");
        record.set("user", format!("system:node:{}", errand.by));
        record.set("groups", vec!["system:nodes"]);
        record.set("source", errand.from.to_canonical().to_string());
        record.set("verb", errand.act.verb());
        record.set("resource", "nodes.guideway.dev");
        if let Some(token) = errand.act.token() {
            record.set("joinToken", token);
        }
        if let Some(node) = errand.act.node() {
            record.set("number", node.0);
        }
        if let Some(index) = errand.index {
            record.set("index", index);
        }
        match &errand.outcome {
            Ok(()) => record.set("outcome", "done"),
            Err(problem) => {
                record.set("outcome", "failed");
                record.set("message", problem.as_str());
            }
        }
        record
    }

    /// How many lines about someone were left out.
    pub(super) fn left_out(whom: &Whom, lines: u64) -> Record {
        let mut record = Record::default();
        record.set("event", "left-out");
        record.set("user", whom.user.as_str());
        if let Some(address) = whom.address {
            record.set("source", address.to_string());
        }
        record.set("leftOut", lines);
        record.set(
            "message",
            format!(
                "what was refused or failed, and who signed in or out, has at most {LINES} lines in ten minutes for one caller, \
                 and {LINES_IN_ALL} for all"
            ),
        );
        record
    }

    /// On a resource.
    pub(crate) fn on_target(mut self, verb: Verb, target: &Target) -> Record {
        self.set("verb", verb.as_str());
        self.set("resource", target.resource.qualified());
        if target.status {
            self.set("subresource", "status");
        }
        if let Some(namespace) = &target.namespace {
            self.set("namespace", namespace.as_str());
        }
        if let Some(name) = &target.name {
            self.set("name", name.as_str());
        }
        self
    }

    /// On a path.
    pub(crate) fn on_path(mut self, verb: &str, path: &str) -> Record {
        self.set("verb", verb);
        self.set("path", path);
        self
    }

    /// On this object, whatever the path named.
    pub(crate) fn named(mut self, name: &str) -> Record {
        self.set("name", name);
        self
    }

    /// With the object's `resourceVersion` before and after, where it had one.
    pub(crate) fn versions(mut self, before: Option<u64>, after: Option<u64>) -> Record {
        for (field, version) in [("before", before), ("after", after)] {
            if let Some(version) = version {
                self.set(field, version);
            }
        }
        self
    }

    /// At this index of the log.
    pub(crate) fn at(mut self, index: u64) -> Record {
        self.set("index", index);
        self
    }

    /// Done.
    pub(crate) fn done(mut self, code: StatusCode) -> Record {
        self.set("outcome", "done");
        self.set("code", code.as_u16());
        self
    }

    /// Not done, with the answer that the client got. Of a write without an answer in time nobody knows.
    pub(crate) fn answered(mut self, status: &Status) -> Record {
        let outcome = match status.code() {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => "refused",
            StatusCode::GATEWAY_TIMEOUT => "unknown",
            _ => "failed",
        };
        self.spare |= outcome != "unknown";
        self.set("outcome", outcome);
        self.set("code", status.code().as_u16());
        self.set("message", status.message());
        self
    }

    /// The same of a write that had not begun: nothing can have come of it.
    pub(crate) fn not_begun(mut self) -> Record {
        if !self.spare {
            self.set("outcome", "failed");
            self.spare = true;
        }
        self
    }

    /// Nobody has said what came of it.
    pub(super) fn unanswered(mut self) -> Record {
        self.set("outcome", "unknown");
        self.set(
            "message",
            "whoever asked went away before the end, or the time was over; it may have been done",
        );
        self
    }

    /// With what the client is not told.
    pub(crate) fn because(mut self, why: String) -> Record {
        self.set("message", why);
        self
    }

    /// The line, without its end.
    pub(super) fn line(self, node: &str) -> String {
        let mut line = Map::new();
        line.insert("time".to_owned(), Value::from(now().to_string()));
        line.insert("node".to_owned(), Value::from(node));
        line.extend(self.fields);
        Value::Object(line).to_string()
    }

    /// Whom it is about.
    pub(super) fn whom(&self) -> &Whom {
        &self.whom
    }

    /// Whether it says of no change: something was refused or failed, or someone signed in or out.
    pub(super) fn is_spare(&self) -> bool {
        self.spare
    }

    fn set(&mut self, field: &str, value: impl Into<Value>) {
        let value = match value.into() {
            Value::String(text) if text.len() > TEXT => Value::from(shortened(&text)),
            value => value,
        };
        self.fields.insert(field.to_owned(), value);
    }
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
