//! Converts cluster errors to Kubernetes `Status` responses.

use guideway_resources::{Object, ObjectKey};
use guideway_state::{Outcome, Refusal};

use crate::catalog::Resource;
use crate::http::status::Status;
use crate::ports::{ProposeFailure, ReadFailure};

/// The response for a command that the state machine rejected.
pub(crate) fn refused(refusal: Refusal) -> Status {
    match refusal {
        Refusal::NotFound(key) => Status::not_found(&Resource::stored(key.kind), &key.name),
        Refusal::AlreadyExists(key) => Status::already_exists(&Resource::stored(key.kind), &key.name),
        Refusal::Conflict { key, expected, actual } => conflict(&key, expected, actual),
        Refusal::Invalid { key, causes } => Status::invalid(&Resource::stored(key.kind), &key.name, causes),
        Refusal::Forbidden { key, message } => {
            let resource = Resource::stored(key.kind);
            Status::forbidden(format!(
                "{} {:?} is forbidden: {message}",
                resource.qualified(),
                key.name
            ))
            .about(resource.group, resource.plural, &key.name)
        }
        Refusal::TooMany { what, limit } => Status::forbidden(format!(
            "the cluster holds {limit} {what}, which is the limit; delete some before adding more"
        )),
        Refusal::LevelTooLow { needed, level } => Status::unavailable(format!(
            "this needs cluster level {needed} and the cluster is at level {level}; upgrade every node, then run \
             `guideway cluster finalize` on one of them"
        )),
        Refusal::Together { refusal, .. } => refused(*refusal),
        Refusal::StaleIncarnation(_) => unexpected("stale node incarnation"),
        Refusal::UnknownNode(_) => unexpected("unknown node"),
        Refusal::AlreadyInitialised => unexpected("the cluster is already initialized"),
        Refusal::NodeNameTaken(name) => unexpected(&format!("node name {name} is already in use")),
        Refusal::NodeTooOld { name, version, needed } => unexpected(&format!(
            "node {name} runs version {version}, which does not support cluster level {needed}"
        )),
        Refusal::NotPending(number) => unexpected(&format!("revision {number} does not await confirmation")),
        Refusal::NodeNotLive(name) => unexpected(&format!("node {name} is not live")),
        Refusal::JoinToken { id, .. } => unexpected(&format!("join token {id} is not valid")),
    }
}

/// The response for a refusal that only membership commands should get.
fn unexpected(reason: &str) -> Status {
    Status::internal(format!(
        "the cluster rejected the write for an unexpected reason: {reason}"
    ))
}

/// The response for a write that is not known to be committed.
pub(crate) fn not_committed(failure: &ProposeFailure) -> Status {
    let text = failure.to_string();
    match failure {
        ProposeFailure::NoQuorum { .. } | ProposeFailure::NoLeader { .. } | ProposeFailure::Stopped { .. } => {
            Status::unavailable(text)
        }
        ProposeFailure::Timeout {
            may_have_happened: true,
        } => Status::timeout(format!(
            "{text}; it may have happened or may still happen: read the object before trying again"
        )),
        ProposeFailure::Timeout {
            may_have_happened: false,
        } => Status::timeout(format!("{text}; nothing was written, so it is safe to try again")),
        ProposeFailure::DiskFull { .. } => Status::disk_full(format!(
            "{text}; free disk space on that node, and writes resume without a restart"
        )),
        ProposeFailure::TooLarge { .. } => Status::object_too_large(text),
        ProposeFailure::Overloaded { .. } => Status::too_many_requests(text),
    }
}

/// The response for a failed linearizable read.
pub(crate) fn read_failed(failure: &ReadFailure) -> Status {
    let text = format!("{failure}; use resourceVersion=0 to read this node's local state");
    match failure {
        ReadFailure::NoQuorum { .. } | ReadFailure::NoLeader { .. } | ReadFailure::Stopped { .. } => {
            Status::unavailable(text)
        }
        ReadFailure::Timeout => Status::timeout(text),
    }
}

fn conflict(key: &ObjectKey, expected: Option<u64>, actual: u64) -> Status {
    let reason = match expected {
        Some(expected) if expected != actual => format!(
            "the object has been modified; please apply your changes to the latest version and try again \
             (resourceVersion was {expected}, it is {actual})"
        ),
        _ => "Precondition failed: the UID does not match; the object was deleted and recreated with the same name"
            .to_owned(),
    };
    Status::conflict(&Resource::stored(key.kind), &key.name, &reason)
}

/// The object in an outcome, or the refusal as a `Status`.
pub(crate) fn object_of(outcome: Outcome) -> Result<Object, Status> {
    match outcome {
        Outcome::Object(object) => Ok(*object),
        Outcome::Refused(refusal) => Err(refused(refusal)),
        Outcome::Done | Outcome::NodeId(_) | Outcome::Together(_) => Err(Status::internal(
            "the write did not return an object; read the object to check its state",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_error_suggests_finalize() {
        let message = format!("{:?}", refused(Refusal::LevelTooLow { needed: 7, level: 6 }));
        for part in ["503", "needs cluster level 7", "`guideway cluster finalize`"] {
            assert!(message.contains(part), "{message}");
        }
    }
}
