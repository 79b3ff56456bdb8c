//! Reads and prints the API's list of problems.

use guideway_client::addresses::{GROUP, failures};
use guideway_client::list::matching;
use guideway_client::{Client, RequestError};
use serde::{Deserialize, Serialize};

use super::Report;
use crate::problems;

/// A Problem.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    object: Object,
    reason: String,
    cause: String,
    remedy: String,
    severity: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Object {
    kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
}

impl Entry {
    /// A server that is down or drained while others serve does not fail `--check`.
    pub(super) fn fails_check(&self) -> bool {
        !matches!(self.severity.as_str(), "Warning" | "Info")
    }

    /// The object, the reason and the message.
    fn parts(&self) -> [String; 3] {
        let Object { kind, namespace, name } = &self.object;
        let object = match (kind.as_str(), namespace.as_str()) {
            ("Node" | "Cluster" | "Namespace", _) => format!("{} {name}", kind.to_lowercase()),
            (_, "") => format!("{kind} {name}"),
            _ => format!("{kind} {namespace}/{name}"),
        };
        let separator = if self.remedy.is_empty() { "" } else { "; " };
        [
            object.trim().to_owned(),
            self.reason.clone(),
            format!("{}{separator}{}", self.cause, self.remedy),
        ]
    }
}

pub(super) async fn fetch(client: &Client) -> Result<Vec<Entry>, RequestError> {
    let items = matching(client, &format!("{GROUP}/problems"), None).await?;
    Ok(items
        .into_iter()
        .filter_map(|item| serde_json::from_value(item).ok())
        .collect())
}

/// The list for a user who may not read statistics.
pub(super) fn without_statistics(report: &Report) -> Vec<Entry> {
    let mut all = Vec::new();
    let mut add = |kind: &str, name: &str, reason: &str, cause: &str| {
        all.push(Entry {
            object: Object {
                kind: kind.to_owned(),
                namespace: String::new(),
                name: name.to_owned(),
            },
            reason: reason.to_owned(),
            cause: cause.to_owned(),
            severity: "Error".to_owned(),
            ..Entry::default()
        });
    };
    for node in &report.nodes {
        if node.live == Some(false) {
            add(
                "Node",
                &node.name,
                "NodeLost",
                "the leader receives no heartbeats from it",
            );
        }
        for problem in &node.host_problems {
            let [reason, message] = ["reason", "message"].map(|field| problem[field].as_str().unwrap_or_default());
            add("Node", &node.name, reason, message);
        }
    }
    for address in &report.addresses {
        failures(address).for_each(|one| add("FloatingAddress", &address.metadata.name, &one.reason, &one.message));
    }
    for one in &report.problems {
        add(
            "Listener",
            &format!("{}/{}", one.gateway, one.listener),
            &one.reason,
            &one.message,
        );
    }
    (report.traffic_problems.iter()).for_each(|one| add("", &one.object, &one.reason, &one.message));
    all
}

/// The problems by severity. Each cause takes one entry, with the start of its first object.
pub(super) fn text(all: &[Entry]) -> String {
    if all.is_empty() {
        return "\nNo listener has a problem.\n".to_owned();
    }
    let mut text = format!("\nProblems: {}\n", all.len());
    for group in all.chunk_by(|one, other| one.severity == other.severity) {
        let entries = group.iter().map(|entry| (entry.parts(), entry.since.as_deref()));
        text += &format!("{}:\n{}", group[0].severity, problems::grouped_since(entries));
    }
    text
}
