//! Replaces node IDs with node names in messages.
//!
//! Errors of the consensus layer and `Refusal` hold only IDs, and display one as `node ID`. They also nest, and
//! arrive from peers as text, so the names are substituted in the finished message.

use std::fmt::Display;

use guideway_plan::node::NodeId;

use super::State;

impl State {
    /// The message with each `node ID` of a member replaced by `node NAME`. Other IDs stay.
    pub fn with_node_names(&self, message: &dyn Display) -> String {
        let name_of = |id| self.node(id).map(|record| record.facts.name.as_str());
        substitute(&message.to_string(), name_of)
    }
}

fn substitute<'a>(message: &str, name_of: impl Fn(NodeId) -> Option<&'a str>) -> String {
    let mut parts = message.split("node ");
    let mut named = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        let id = part[..part.len() - rest.len()].parse().ok().map(NodeId);
        let is_word =
            (named.is_empty() || named.ends_with(' ')) && (rest.is_empty() || rest.starts_with([' ', ',', ':', ';']));
        // "node 2 of cluster X" may belong to another cluster.
        let name = id
            .filter(|_| is_word && !rest.starts_with(" of cluster "))
            .and_then(&name_of);
        match name {
            Some(name) => named.extend(["node ", name, rest]),
            None => named.extend(["node ", part]),
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(message: &str) -> String {
        substitute(message, |id| (id == NodeId(2)).then_some("box-b"))
    }

    #[test]
    fn member_ids_are_replaced_by_names() {
        assert_eq!(
            named("node 2 has 5 entries; request to node 2 failed: the leader is node 2"),
            "node box-b has 5 entries; request to node box-b failed: the leader is node box-b"
        );
    }

    #[test]
    fn other_numbers_are_unchanged() {
        for message in [
            "node 3 is not a member",
            "node 22 is the only voter",
            "node 2b is down",
            "inode 2 is corrupt",
            "\"/srv/node 2/data\" is full",
            "this is node 2 of cluster other",
            "node 99999999999999999999999",
            "this node is shutting down",
        ] {
            assert_eq!(named(message), message);
        }
    }
}
