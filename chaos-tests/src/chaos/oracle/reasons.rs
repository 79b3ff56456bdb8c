//! No session ends without a reason of the closed list, and a cause that the run knows of.
//!
//! Source: docs/correctness.md, every close has a reason from one closed enum. Each node writes a line with it for every session that
//! has ended. What a reason needs for a cause is in `Causes::explain`; one that is not there has none in any schedule: endpoints
//! live, nothing is limited, and nobody is silent for an hour.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use serde::Deserialize;

use crate::{Cluster, wait};

/// What has been done that ends sessions.
#[derive(Clone, Debug, Default)]
pub struct Causes {
    /// Endpoints that are not in the set, or were not for a while.
    pub removed: BTreeSet<SocketAddr>,
    /// Endpoints that were drained past a deadline.
    pub drained: BTreeSet<SocketAddr>,
    /// Clients whose sessions were closed by hand, each with the node.
    pub closed: BTreeSet<(usize, IpAddr)>,
    /// Nodes that were told to end.
    pub stopped: BTreeSet<usize>,
    /// The listeners of the flows are gone.
    pub is_over: bool,
    /// The client of the forwarded connections, which only it may end.
    pub forwarded_client: Option<IpAddr>,
}

/// Reads the lines of all nodes, and judges them.
#[derive(Clone, Debug, Default)]
pub struct Reasons {
    /// What is known by now.
    pub causes: Causes,
    /// Sessions that ended, by reason.
    pub ended: BTreeMap<String, u64>,
    /// Sessions that ended without a cause.
    pub without_cause: u64,
    /// Of those, the first of each protocol and reason, for people.
    pub examples: BTreeMap<[String; 2], String>,
    /// Proxied TCP sessions that ended, by node.
    streams: BTreeMap<usize, usize>,
}

/// One line, as far as it matters here.
#[derive(Clone, Debug, Deserialize)]
struct Line {
    protocol: String,
    client: SocketAddr,
    endpoint: Option<SocketAddr>,
    reason: String,
}

impl Causes {
    fn is_forwarded(&self, line: &Line) -> bool {
        self.forwarded_client == Some(line.client.ip())
    }

    /// Says whether a session may have ended so.
    fn explain(&self, node: usize, line: &Line) -> bool {
        let is_in =
            |endpoints: &BTreeSet<SocketAddr>| line.endpoint.is_some_and(|endpoint| endpoints.contains(&endpoint));
        match (line.reason.as_str(), line.protocol.as_str()) {
            // Clients end theirs in order, or let them fall.
            ("client_fin" | "client_rst", "tcp") => true,
            _ if self.is_forwarded(line) => false,
            ("endpoint_gone", "udp") => is_in(&self.removed) || is_in(&self.drained),
            ("drained", "udp") => is_in(&self.drained),
            ("killed", _) => self.closed.contains(&(node, line.client.ip())),
            ("node_shutdown", _) => self.stopped.contains(&node),
            ("listener_closed", "udp") => self.is_over,
            _ => false,
        }
    }
}

impl Reasons {
    /// Judges what every node has written since the last time; each of them must run.
    pub fn read(&mut self, cluster: &Cluster) {
        // A log that is moved away is begun anew within a second, and then the old one is whole.
        let nodes = (0..cluster.size()).map(|node| (node, cluster.access_log(node)));
        let moved: Vec<_> = nodes
            .filter(|(_, path)| match std::fs::rename(path, path.with_extension("old")) {
                Ok(()) => true,
                Err(error) if error.kind() == ErrorKind::NotFound => false,
                Err(error) => panic!("{}: {error}", path.display()),
            })
            .collect();
        for (node, path) in moved {
            wait::until("the access log is begun anew", || {
                path.exists().then_some(()).ok_or_else(|| path.display().to_string())
            });
            self.read_file(node, &path.with_extension("old"));
        }
    }

    /// Waits until every one of so many TCP sessions that a node had has its line.
    ///
    /// # Errors
    /// There are more, or fewer.
    pub fn count_streams(&mut self, cluster: &Cluster, node: usize, wanted: usize) -> Result<(), String> {
        let begun = std::time::Instant::now();
        loop {
            self.read(cluster);
            let found = self.streams.get(&node).copied().unwrap_or_default();
            if found == wanted {
                return Ok(());
            }
            if found > wanted || begun.elapsed() > wait::DEADLINE {
                let name = &cluster.node(node).name;
                return Err(format!(
                    "{name} has had {wanted} TCP sessions, and says of {found} why they ended"
                ));
            }
        }
    }

    fn read_file(&mut self, node: usize, path: &Path) {
        let file = File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for text in BufReader::new(file).lines() {
            let text = text.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            self.judge(node, &text);
        }
    }

    fn judge(&mut self, node: usize, text: &str) {
        let line: Result<Line, _> = serde_json::from_str(text);
        let is_explained = line.as_ref().is_ok_and(|line| self.causes.explain(node, line));
        let is_forwarded = line.as_ref().is_ok_and(|line| self.causes.is_forwarded(line));
        let [protocol, reason] = line.map_or_else(|_| Default::default(), |line| [line.protocol, line.reason]);
        if protocol == "tcp" && !is_forwarded {
            *self.streams.entry(node).or_default() += 1;
        }
        *self.ended.entry(reason.clone()).or_default() += 1;
        if !is_explained {
            self.without_cause += 1;
            let example = || format!("node {node}: a session ended without a cause: {text}");
            self.examples.entry([protocol, reason]).or_insert_with(example);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(protocol: &str, reason: &str) -> String {
        format!(
            r#"{{"event":"close","protocol":"{protocol}","client":"192.0.2.9:4000","endpoint":"192.0.2.7:53","reason":"{reason}"}}"#
        )
    }

    #[test]
    fn a_reason_needs_its_cause() {
        let client = "192.0.2.9".parse().expect("an address");
        let endpoint = "192.0.2.7:53".parse().expect("an address");
        let causes = Causes {
            drained: BTreeSet::new(),
            removed: [endpoint].into(),
            closed: [(0, client)].into(),
            stopped: [0].into(),
            is_over: true,
            forwarded_client: None,
        };
        for reason in ["endpoint_gone", "killed", "node_shutdown", "listener_closed"] {
            let found = |causes: &Causes, node| {
                let mut reasons = Reasons {
                    causes: causes.clone(),
                    ..Reasons::default()
                };
                reasons.judge(node, &line("udp", reason));
                reasons.without_cause
            };
            assert_eq!(found(&causes, 0), 0, "{reason}");
            assert_eq!(found(&Causes::default(), 0), 1, "{reason}");
        }
    }

    #[test]
    fn a_shutdown_does_not_explain_the_end_of_a_forwarded_connection() {
        let mut reasons = Reasons::default();
        reasons.causes.stopped.insert(0);
        reasons.causes.forwarded_client = "192.0.2.9".parse().ok();
        reasons.judge(0, &line("tcp", "client_rst"));
        assert_eq!(reasons.without_cause, 0);
        reasons.judge(0, &line("tcp", "node_shutdown"));
        assert_eq!((reasons.without_cause, reasons.streams.len()), (1, 0));
    }

    #[test]
    fn what_no_schedule_does_is_found_and_so_is_a_line_without_a_reason() {
        let mut reasons = Reasons::default();
        reasons.judge(0, &line("tcp", "client_fin"));
        assert_eq!(reasons.without_cause, 0);
        for text in [
            line("tcp", "overload"),
            line("udp", "client_fin"),
            line("tcp", "tired"),
            line("tcp", "client_fin").replace("reason", "motive"),
        ] {
            reasons.judge(0, &text);
        }
        assert_eq!(
            (reasons.without_cause, reasons.examples.len()),
            (4, 4),
            "{:?}",
            reasons.examples
        );
    }
}
