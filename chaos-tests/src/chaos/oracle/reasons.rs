//! The schedule explains every close reason in the access logs (docs/development/correctness.md).
//!
//! `Causes::explain` has the cause that each reason requires. No schedule explains any other reason: endpoints stay up,
//! no limit is set, and no session is idle for an hour.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use serde::Deserialize;

use crate::{Cluster, wait};

/// The run's actions that can end sessions.
#[derive(Clone, Debug, Default)]
pub struct Causes {
    /// Endpoints that have been out of the pool.
    pub removed: BTreeSet<SocketAddr>,
    /// Endpoints that were drained past a deadline.
    pub drained: BTreeSet<SocketAddr>,
    /// Node and client of the sessions that were deleted through the API.
    pub closed: BTreeSet<(usize, IpAddr)>,
    /// Nodes that got SIGTERM.
    pub stopped: BTreeSet<usize>,
    /// Whether a node has met a fault other than a graceful restart.
    pub has_failed: bool,
    /// The UDP listeners have been deleted.
    pub is_over: bool,
    /// The client of the forwarded connections, which only it may end.
    pub forwarded_client: Option<IpAddr>,
    /// Clients whose sessions [`Reasons::count_streams`] leaves out.
    pub uncounted: BTreeSet<IpAddr>,
}

/// Checks the access logs of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Reasons {
    /// The causes so far.
    pub causes: Causes,
    /// Sessions that ended, by reason.
    pub ended: BTreeMap<String, u64>,
    /// Sessions that ended without a cause.
    pub without_cause: u64,
    /// The first unexplained line for each protocol and reason.
    pub examples: BTreeMap<[String; 2], String>,
    /// Proxied TCP sessions that ended, by node.
    streams: BTreeMap<usize, usize>,
    /// The IDs in the lines of each forwarded connection, by its client.
    forwarded: BTreeMap<SocketAddr, Vec<Option<String>>>,
}

/// The relevant fields of an access log line.
#[derive(Clone, Debug, Deserialize)]
struct Line {
    id: Option<String>,
    protocol: String,
    client: SocketAddr,
    endpoint: Option<SocketAddr>,
    reason: String,
}

impl Causes {
    fn is_forwarded(&self, line: &Line) -> bool {
        self.forwarded_client == Some(line.client.ip())
    }

    /// Whether a known cause explains this close reason.
    fn explain(&self, node: usize, line: &Line) -> bool {
        let is_in =
            |endpoints: &BTreeSet<SocketAddr>| line.endpoint.is_some_and(|endpoint| endpoints.contains(&endpoint));
        match (line.reason.as_str(), line.protocol.as_str()) {
            // Clients may close or reset at any time.
            ("client_fin" | "client_rst", "tcp") => true,
            ("end_not_seen", "tcp") => self.has_failed,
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
    /// Checks the new lines of every access log. All nodes must be running.
    pub fn read(&mut self, cluster: &Cluster) {
        // A node reopens a renamed log within a second; the old file is complete then.
        let nodes = (0..cluster.size()).map(|node| (node, cluster.access_log(node)));
        let moved: Vec<_> = nodes
            .filter(|(_, path)| match std::fs::rename(path, path.with_extension("old")) {
                Ok(()) => true,
                Err(error) if error.kind() == ErrorKind::NotFound => false,
                Err(error) => panic!("{}: {error}", path.display()),
            })
            .collect();
        for (node, path) in moved {
            wait::until("the access log is reopened", || {
                path.exists().then_some(()).ok_or_else(|| path.display().to_string())
            });
            self.read_file(node, &path.with_extension("old"));
        }
    }

    /// Waits until a node has logged exactly `wanted` TCP sessions.
    ///
    /// # Errors
    /// It logged more, or fewer by the deadline.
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
                return Err(format!("{name} had {wanted} TCP sessions, and logged {found}"));
            }
        }
    }

    /// Waits until each of these forwarded connections is logged under one ID, and only once unless a node has failed.
    ///
    /// # Errors
    /// The first that is logged otherwise.
    pub fn count_forwarded(&mut self, cluster: &Cluster, clients: &[SocketAddr]) -> Result<(), String> {
        let begun = std::time::Instant::now();
        while clients.iter().any(|client| !self.forwarded.contains_key(client)) && begun.elapsed() < wait::DEADLINE {
            self.read(cluster);
        }
        clients.iter().try_for_each(|client| {
            let ids = self.forwarded.get(client).map_or(&[][..], Vec::as_slice);
            let has_one_id = ids
                .first()
                .is_some_and(|first| first.is_some() && ids.iter().all(|id| id == first));
            let is_right = has_one_id && (ids.len() == 1 || self.causes.has_failed);
            is_right
                .then_some(())
                .ok_or_else(|| format!("the forwarded connection of {client} is logged as {ids:?}"))
        })
    }

    fn read_file(&mut self, node: usize, path: &Path) {
        let file = File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for text in BufReader::new(file).lines() {
            let text = text.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            self.check(node, &text);
        }
    }

    fn check(&mut self, node: usize, text: &str) {
        let line: Result<Line, _> = serde_json::from_str(text);
        let is_explained = line.as_ref().is_ok_and(|line| self.causes.explain(node, line));
        let is_uncounted = (line.as_ref())
            .is_ok_and(|line| self.causes.is_forwarded(line) || self.causes.uncounted.contains(&line.client.ip()));
        if let Some(line) = line.as_ref().ok().filter(|line| self.causes.is_forwarded(line)) {
            self.forwarded.entry(line.client).or_default().push(line.id.clone());
        }
        let [protocol, reason] = line.map_or_else(|_| Default::default(), |line| [line.protocol, line.reason]);
        if protocol == "tcp" && !is_uncounted {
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
    fn close_reason_requires_its_cause() {
        let client = "192.0.2.9".parse().expect("an address");
        let endpoint = "192.0.2.7:53".parse().expect("an address");
        let causes = Causes {
            drained: BTreeSet::new(),
            removed: [endpoint].into(),
            closed: [(0, client)].into(),
            stopped: [0].into(),
            is_over: true,
            ..Causes::default()
        };
        for reason in ["endpoint_gone", "killed", "node_shutdown", "listener_closed"] {
            let found = |causes: &Causes, node| {
                let mut reasons = Reasons {
                    causes: causes.clone(),
                    ..Reasons::default()
                };
                reasons.check(node, &line("udp", reason));
                reasons.without_cause
            };
            assert_eq!(found(&causes, 0), 0, "{reason}");
            assert_eq!(found(&Causes::default(), 0), 1, "{reason}");
        }
    }

    #[test]
    fn shutdown_does_not_excuse_forwarded_close() {
        let mut reasons = Reasons::default();
        reasons.causes.stopped.insert(0);
        reasons.causes.forwarded_client = "192.0.2.9".parse().ok();
        reasons.check(0, &line("tcp", "client_rst"));
        assert_eq!(reasons.without_cause, 0);
        reasons.check(0, &line("tcp", "node_shutdown"));
        assert_eq!((reasons.without_cause, reasons.streams.len()), (1, 0));
    }

    #[test]
    fn unexpected_and_missing_reasons_are_caught() {
        let mut reasons = Reasons::default();
        reasons.check(0, &line("tcp", "client_fin"));
        assert_eq!(reasons.without_cause, 0);
        for text in [
            line("tcp", "overload"),
            line("udp", "client_fin"),
            line("tcp", "tired"),
            line("tcp", "client_fin").replace("reason", "motive"),
        ] {
            reasons.check(0, &text);
        }
        assert_eq!(
            (reasons.without_cause, reasons.examples.len()),
            (4, 4),
            "{:?}",
            reasons.examples
        );
    }
}
