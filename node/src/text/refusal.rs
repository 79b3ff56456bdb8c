//! Describes why the cluster rejected a command.

use guideway_model::Refusal;

/// One line for an error message or a log field.
pub(crate) fn describe(refusal: &Refusal) -> String {
    match refusal {
        Refusal::NotFound(key) => format!("{key} not found"),
        Refusal::AlreadyExists(key) => format!("{key} already exists"),
        Refusal::Conflict { key, actual, .. } => format!("{key} was modified; its resourceVersion is now {actual}"),
        Refusal::Invalid { key, causes } => {
            let causes: Vec<String> = causes
                .iter()
                .map(|cause| format!("{}: {}", cause.field, cause.message))
                .collect();
            format!("{key} is invalid: {}", causes.join("; "))
        }
        Refusal::Forbidden { key, message } => format!("{key} is forbidden: {message}"),
        Refusal::TooMany { what, limit } => format!("too many {what}; the limit is {limit}"),
        Refusal::StaleIncarnation(node) => format!("the command is from an earlier incarnation of node ID {node}"),
        Refusal::UnknownNode(node) => format!("no member has node ID {node}"),
        Refusal::AlreadyInitialised => "the cluster is already initialized".to_owned(),
        Refusal::NodeNameTaken(name) => format!("a node named {name} already exists"),
        Refusal::JoinToken { id, fault } => format!("join token {id} {fault}"),
        Refusal::LevelTooLow { needed, level } => {
            format!("cluster level {needed} is required, but the cluster is at level {level}")
        }
        Refusal::Together { place, refusal } => format!("command {place} of the batch: {}", describe(refusal)),
        Refusal::NodeTooOld { name, version, needed } => {
            format!("node {name} runs version {version}, which does not support cluster level {needed}")
        }
        Refusal::NodeNotLive(name) => format!("node {name} is not live"),
    }
}
