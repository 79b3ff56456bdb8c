//! The text of a [`Refusal`], for errors and logs.

use std::fmt;

use super::Refusal;

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(self))
    }
}

fn describe(refusal: &Refusal) -> String {
    match refusal {
        Refusal::NotFound(key) => format!("{key} not found"),
        Refusal::AlreadyExists(key) => format!("{key} already exists"),
        Refusal::Conflict { key, .. } => format!("{key} was modified concurrently"),
        Refusal::Invalid { key, causes } => {
            let causes: Vec<String> = causes
                .iter()
                .map(|cause| format!("{}: {}", cause.field, cause.message))
                .collect();
            format!("{key} is invalid: {}", causes.join("; "))
        }
        Refusal::Forbidden { key, message } => format!("{key} is forbidden: {message}"),
        Refusal::TooMany { what, limit } => format!("the limit of {limit} {what} is exceeded"),
        Refusal::StaleIncarnation(_) => "the command comes from a stale incarnation of its node".to_owned(),
        Refusal::UnknownNode(node) => format!("node {node} is not a member"),
        Refusal::AlreadyInitialised => "the cluster is already initialised".to_owned(),
        Refusal::NodeNameTaken(name) => format!("the node name {name:?} is already in use"),
        Refusal::JoinToken { id, fault } => format!("join token {id} {fault}"),
        Refusal::LevelTooLow { needed, level } => {
            format!("the command needs cluster level {needed}, but the cluster is at level {level}")
        }
        Refusal::Together { refusal, .. } => describe(refusal),
        Refusal::NodeTooOld { name, version, needed } => {
            format!("{name} runs Guideway {version}, which does not support cluster level {needed}")
        }
        Refusal::NodeNotLive(name) => format!("{name} is down"),
        Refusal::NotPending(number) => format!("revision {number} does not await confirmation"),
    }
}
