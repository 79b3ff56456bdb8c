//! Unscheduled node losses: a busy machine may stall a node for a second.
//!
//! The guarantees are weaker when several losses and changes overlap (docs/concepts/sessions.md).

use std::collections::BTreeSet;

use crate::Cluster;
use crate::{manifest, wait};

/// The UIDs of the NodeLost Events seen so far.
#[derive(Debug, Default)]
pub(super) struct Losses {
    known: BTreeSet<String>,
}

impl Losses {
    /// The node of each new NodeLost Event, apart from one Event for each node in `planned`.
    pub(super) fn unplanned(&mut self, cluster: &Cluster, ask: usize, planned: &[usize]) -> Vec<String> {
        let path = format!("/api/v1/namespaces/{}/events", manifest::NAMESPACE);
        let events = wait::until("the events are listed", || cluster.api(ask).list(&path, 500));
        let mut planned: BTreeSet<&str> = planned.iter().map(|node| cluster.node(*node).name.as_str()).collect();
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let mut unplanned = Vec::new();
        for event in events.iter().filter(|event| event["reason"] == "NodeLost") {
            let node = text(&event["involvedObject"]["name"]);
            if self.known.insert(text(&event["metadata"]["uid"])) && !planned.remove(node.as_str()) {
                unplanned.push(node);
            }
        }
        unplanned
    }
}
