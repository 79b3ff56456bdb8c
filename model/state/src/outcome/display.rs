//! The text of a [`Refusal`], for errors and logs.

use std::fmt;

use super::Refusal;

/// Shows nodes by ID; [`State::with_node_names`](crate::state::State::with_node_names) substitutes their names.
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
        Refusal::StaleIncarnation(node) => format!("the command comes from a stale incarnation of node {node}"),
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

#[cfg(test)]
mod tests {
    use super::*;
    use guideway_plan::node::NodeId;

    #[test]
    fn displayed_node_ids_can_be_substituted() {
        let unknown = Refusal::UnknownNode(NodeId(2)).to_string();
        assert_eq!(unknown, "node 2 is not a member");
        let stale = Refusal::StaleIncarnation(NodeId(2)).to_string();
        assert!(stale.ends_with(" node 2"), "{stale}");
    }
}
