//! `guideway status`: the nodes of a cluster and what is wrong with its listeners and routes, read through the
//! public API.

mod writers;

use std::time::Duration;

use guideway_client::addresses::GROUP;
use guideway_client::nodes::{NodeRow, Staleness, items, nodes};
use guideway_client::{Access, Client, RequestError};
use guideway_dataplane::Driver;
use guideway_model::State;
use guideway_model::resource::FloatingAddress;
use guideway_system::text::{columns, terminal};
use serde::Serialize;
use serde_json::Value;

use crate::survival::{self, RouteSurvival};
use crate::{address, firewall, problems};

const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io/v1";

/// Longer than the API waits for a quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Listener conditions that indicate a problem unless they are `True`.
const WANTED_CONDITIONS: [&str; 3] = ["Accepted", "ResolvedRefs", "Programmed"];

const TWO_VOTERS: &str = "\
With two voters, losing either loses the quorum. The other keeps serving and takes over Layer 2 addresses,
but accepts no changes, calls no hook and closes single-writer routes. Add a third: `guideway join --witness`.
";

/// Why there is no status, or only an old one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("{0}\nSpecify a running node with --server URL or --config FILE.")]
    Request(#[from] RequestError),
    #[error("no quorum: {node} has had no leader since {since}, and reaches {reachable} of {voters} voters. {remedy}")]
    NoQuorum {
        node: String,
        since: String,
        reachable: u64,
        voters: u64,
        remedy: &'static str,
    },
    #[error("problems found: {0}")]
    Problems(usize),
}

/// The cluster's status, according to one node's API.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    server: String,
    nodes: Vec<NodeRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<FloatingAddress>,
    problems: Vec<Problem>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    traffic_problems: Vec<problems::Problem>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unconfirmed_revisions: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    survival: Vec<RouteSurvival>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    writers: Vec<writers::Writer>,
    /// Forwarded routes that neither a firewall nor an ACL protects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unfiltered_routes: Vec<String>,
}

/// A condition of a listener that should not be so.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Problem {
    gateway: String,
    listener: String,
    condition: String,
    status: String,
    reason: String,
    message: String,
}

/// Asks the API that `access` leads to.
pub(crate) async fn fetch(access: Access) -> Result<Report, StatusError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    // Both wait for a node that does not respond.
    let (nodes, traffic) = tokio::join!(nodes(&client), problems::fetch(&client, None, "spec.scope!=Endpoint"));
    let (nodes, mut traffic_problems) = (nodes?, if_available(traffic)?);
    traffic_problems.retain(|problem| problem.scope != "Listener" || problem.object.contains("/ListenerSet:"));
    let unconfirmed = format!("{GROUP}/revisions?resourceVersion=0&fieldSelector=status.phase%3DAwaitingConfirmation");
    let unconfirmed = if_available(client.get(&unconfirmed).await)?;
    // Local state is enough, and it is there also without a quorum, when the status is wanted most.
    let gateways = client.get(&format!("{GATEWAY_API}/gateways?resourceVersion=0")).await?;
    let mut addresses = guideway_client::addresses::visible(&client).await?;
    guideway_client::addresses::correct_holders(&mut addresses, &nodes);
    let mut survival = Vec::new();
    // Below that level a forwarded route looks like a proxied one.
    if (nodes.iter()).any(|node| {
        node.cluster_level
            .is_some_and(|level| level >= u64::from(State::AUTO_FORWARDING))
    }) {
        for routes in survival::ROUTES {
            let list = client.get(&format!("{GATEWAY_API}/{routes}?resourceVersion=0")).await;
            survival.extend(survival::of_list(&if_available(list)?));
        }
    }
    let backends = if_available(client.get(&format!("{GROUP}/backends?resourceVersion=0")).await)?;
    Ok(Report {
        unfiltered_routes: if_available(firewall::unfiltered_routes(&client, None).await)?,
        writers: writers::of_list(&backends),
        survival,
        server: client.server().to_owned(),
        nodes,
        addresses,
        problems: items(&gateways).flat_map(problems).collect(),
        traffic_problems,
        unconfirmed_revisions: items(&unconfirmed)
            .filter(|one| one["status"]["message"].is_null())
            .cloned()
            .collect(),
    })
}

/// Empty where the node is of an older version, or the user's role does not include the resource.
fn if_available<T: Default>(result: Result<T, RequestError>) -> Result<T, RequestError> {
    match result {
        Err(error @ RequestError::Refused { .. }) if !error.is_transient() => Ok(T::default()),
        result => result,
    }
}

impl Report {
    /// Fails if the node has no leader, and with `check` if there is any problem.
    pub(crate) fn exit_status(&self, check: bool) -> Result<(), StatusError> {
        self.require_quorum()?;
        let of_hosts = self.nodes.iter().map(|node| node.host_problems.len());
        let of_addresses = self
            .addresses
            .iter()
            .map(|address| guideway_client::addresses::failures(address).count());
        let others = [
            self.problems.len(),
            self.traffic_problems.len(),
            self.lost_nodes().count(),
        ];
        match of_hosts.chain(of_addresses).chain(others).sum() {
            problems @ 1.. if check => Err(StatusError::Problems(problems)),
            _ => Ok(()),
        }
    }

    fn lost_nodes(&self) -> impl Iterator<Item = [String; 3]> {
        let lost = self.nodes.iter().filter(|node| node.live == Some(false));
        lost.map(|node| {
            let remedy = match has_raft_problem(node) {
                true => "correct its host problem",
                false => "start it, or remove it with `guideway remove`",
            };
            let message = format!("the leader receives no heartbeats from it; {remedy}");
            [format!("node {}", node.name), "NodeLost".to_owned(), message]
        })
    }

    fn require_quorum(&self) -> Result<(), StatusError> {
        self.staleness().map_or(Ok(()), |(node, staleness)| {
            Err(StatusError::NoQuorum {
                node: node.to_owned(),
                since: staleness.since.clone(),
                reachable: staleness.reachable_voters,
                voters: staleness.voters,
                remedy: match self.nodes.iter().any(has_raft_problem) {
                    true => "Correct the nodes' host problems first",
                    false => "Start the other nodes, or check the network between their peer.listen ports; if they are lost, see `guideway recover --help`",
                },
            })
        })
    }

    fn staleness(&self) -> Option<(&str, &Staleness)> {
        (self.nodes.iter()).find_map(|node| Some((node.name.as_str(), node.staleness.as_ref()?)))
    }

    /// Text output.
    pub(crate) fn table(&self) -> String {
        let head = [
            "NAME", "ID", "ROLE", "LIVE", "ADDRESS", "VERSION", "APPLIED", "SESSIONS", "DRIVER", "DRAIN",
        ];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(self.nodes.iter().map(NodeRow::cells));
        let mut text = columns::aligned(&rows, "");
        for node in &self.nodes {
            if let Some(sessions) = node.old_process_sessions {
                text += &format!(
                    "TLS-terminated sessions in old processes of {}: {sessions}.\n",
                    node.name
                );
            }
            for problem in &node.host_problems {
                let [reason, message] =
                    ["reason", "message"].map(|field| terminal::field(problem[field].as_str().unwrap_or_default()));
                let first = self.nodes.iter().find(|other| other.host_problems.contains(problem));
                text += &match first.filter(|first| first.name != node.name) {
                    Some(first) => format!(
                        "{} has a host problem ({reason}), the same as {}.\n",
                        node.name, first.name
                    ),
                    None => format!("{} has a host problem ({reason}): {message}.\n", node.name),
                };
            }
            // The default driver needs no explanation.
            if let Some(driver) = node
                .driver
                .as_ref()
                .filter(|driver| driver.name != Driver::IoUring.name())
            {
                text += &format!("{} runs on {}: {}.\n", node.name, driver.name, driver.reason);
            }
        }
        if self.nodes.iter().filter(|node| node.votes()).count() == 2 {
            text += TWO_VOTERS;
        }
        text += &self.witness_notice().unwrap_or_default();
        text += &self.upgrade_notice().unwrap_or_default();
        if !self.addresses.is_empty() {
            text += &format!("\n{}", address::table(&self.addresses));
        }
        text += &writers::table(&self.writers);
        text += &survival::summary(
            &self.survival,
            self.nodes
                .iter()
                .filter(|node| node.live == Some(true) && !node.witness)
                .count(),
        );
        text += &firewall::notice(&self.unfiltered_routes);
        text += &self.problem_list();
        for revision in &self.unconfirmed_revisions {
            let (number, seconds) = (&revision["spec"]["number"], &revision["status"]["remainingSeconds"]);
            text += &format!(
                "Revision {number} is rolled back in {seconds} s unless you run `guideway confirm {number}`.\n"
            );
        }
        text
    }

    fn problem_list(&self) -> String {
        // Of a listener's conditions, Programmed repeats the cause of the others.
        let by_listener = self
            .problems
            .chunk_by(|one, other| (&one.gateway, &one.listener) == (&other.gateway, &other.listener));
        let listeners = by_listener.filter_map(|all| {
            all.iter()
                .max_by_key(|one| one.condition == "Programmed" && one.reason != "Pending")
        });
        let listeners = listeners.map(|one| {
            let condition = format!("{}={} ({})", one.condition, one.status, one.reason);
            [
                format!("{} {}", one.gateway, one.listener),
                condition,
                one.message.clone(),
            ]
        });
        let entries = self
            .lost_nodes()
            .chain(listeners)
            .chain(self.traffic_problems.iter().map(problems::Problem::entry));
        match problems::grouped(entries) {
            none if none.is_empty() => self.without_problems(),
            lines if self.problems.is_empty() || self.lost_nodes().next().is_some() => format!("\nProblems:\n{lines}"),
            lines => format!("\nListeners with problems:\n{lines}"),
        }
    }

    fn without_problems(&self) -> String {
        match self.staleness() {
            Some((_, staleness)) => format!("\nThe listeners' conditions date from {}.\n", staleness.since),
            None => "\nNo listener has a problem.\n".to_owned(),
        }
    }

    /// The advice to remove a witness beside an odd number of nodes. It raises the quorum there, and so tolerates no further failure.
    fn witness_notice(&self) -> Option<String> {
        let (witnesses, nodes): (Vec<_>, Vec<_>) = self.nodes.iter().partition(|node| node.witness);
        let [witness] = witnesses.as_slice() else { return None };
        let are_voting = nodes.iter().all(|node| node.live == Some(true) && node.votes());
        (are_voting && nodes.len() >= 3 && nodes.len() % 2 == 1).then(|| {
            format!(
                "With {} nodes, the cluster survives as many failures without its witness. Remove it: `guideway remove {}`.\n",
                nodes.len(),
                witness.name
            )
        })
    }

    /// The next step of an upgrade that is not finalized.
    fn upgrade_notice(&self) -> Option<String> {
        let level = self.nodes.first()?.cluster_level?;
        let newest = self.nodes.iter().filter_map(|node| node.supported_level).max();
        let newest = newest.filter(|newest| *newest > level)?;
        let older = self.nodes.iter().filter(|node| node.supported_level < Some(newest));
        let older: Vec<&str> = older.map(|node| node.name.as_str()).collect();
        let next = match older.as_slice() {
            [] => "Run".to_owned(),
            names => format!("Upgrade {}, then run", names.join(", ")),
        };
        Some(format!(
            "The cluster is at level {level}. {next} `guideway cluster finalize` to enable level {newest}.\n"
        ))
    }
}

/// Whether a node has a host problem that keeps it out of Raft.
fn has_raft_problem(node: &NodeRow) -> bool {
    (node.host_problems.iter()).any(|problem| {
        matches!(
            problem["reason"].as_str(),
            Some("StoreFailed" | "DiskFull" | "ClockSkew")
        )
    })
}

fn problems(gateway: &Value) -> Vec<Problem> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let metadata = &gateway["metadata"];
    let name = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
    let listeners = gateway["status"]["listeners"].as_array().into_iter().flatten();
    listeners
        .flat_map(|listener| {
            let conditions = listener["conditions"].as_array().into_iter().flatten();
            conditions.map(move |condition| (listener, condition))
        })
        .filter(|(_, condition)| is_bad(condition))
        .map(|(listener, condition)| Problem {
            gateway: name.clone(),
            listener: text(&listener["name"]),
            condition: text(&condition["type"]),
            status: text(&condition["status"]),
            reason: text(&condition["reason"]),
            message: text(&condition["message"]),
        })
        .collect()
}

fn is_bad(condition: &Value) -> bool {
    let holds = condition["status"] == "True";
    match condition["type"].as_str() {
        Some("Conflicted") => holds,
        Some(wanted) => !holds && WANTED_CONDITIONS.contains(&wanted),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_that_does_not_answer_shows_dashes() {
        let row = NodeRow::of(&json!({
            "metadata": {"name": "node-2"},
            "status": {"id": 2, "role": "follower", "live": false, "dataAddress": "127.0.0.2", "version": "0.1.0"}
        }));
        assert!(row.votes() && !row.leads());
        assert_eq!(
            row.cells(),
            [
                "node-2",
                "2",
                "follower",
                "NO",
                "127.0.0.2",
                "0.1.0",
                "-",
                "-",
                "-",
                "-"
            ]
        );
    }

    #[test]
    fn wildcard_node_shows_its_peer_address() {
        let row = NodeRow::of(&json!({"status": {"peerAddress": "192.0.2.1:7444"}}));
        assert_eq!(row.cells()[4], "192.0.2.1");
    }

    #[test]
    fn a_node_without_io_uring_says_why() {
        let node = |name: &str, driver: &str, reason: &str| {
            NodeRow::of(&json!({
                "metadata": {"name": name},
                "status": {"driver": {"name": driver, "reason": reason}}
            }))
        };
        let report = Report {
            server: String::new(),
            nodes: vec![
                node("node-1", "io_uring", "the kernel has all it needs"),
                node("node-2", "epoll", "io_uring cannot be had: Operation not permitted"),
            ],
            ..Report::default()
        };
        let table = report.table();
        assert!(
            table.contains("node-2 runs on epoll: io_uring cannot be had: Operation not permitted.\n"),
            "{table}"
        );
        assert!(!table.contains("node-1 runs"), "{table}");
    }

    #[test]
    fn an_unfinished_upgrade_names_its_next_step() {
        let notice = |cluster: u32, supported: [u32; 2]| {
            let node = |(name, level)| {
                let status = json!({"clusterLevel": cluster, "supportedLevel": level});
                NodeRow::of(&json!({"metadata": {"name": name}, "status": status}))
            };
            let report = Report {
                server: String::new(),
                nodes: ["a", "b"].into_iter().zip(supported).map(node).collect(),
                ..Report::default()
            };
            report.upgrade_notice()
        };
        assert_eq!(
            notice(6, [7, 6]).expect("a notice"),
            "The cluster is at level 6. Upgrade b, then run `guideway cluster finalize` to enable level 7.\n"
        );
        assert!(
            notice(6, [7, 7])
                .expect("a notice")
                .contains("6. Run `guideway cluster finalize`")
        );
        assert_eq!((notice(6, [6, 6]), notice(7, [7, 7])), (None, None));
    }

    #[test]
    fn a_witness_beside_three_nodes_is_spare() {
        let advises = |nodes: usize, is_live: bool| {
            let member = |name: String, witness: bool, live: bool| {
                NodeRow::of(
                    &json!({"metadata": {"name": name}, "status": {"role": "follower", "live": live, "witness": witness}}),
                )
            };
            let nodes = (0..nodes).map(|number| member(format!("n{number}"), false, is_live || number > 0));
            let report = Report {
                nodes: nodes.chain([member("w".to_owned(), true, true)]).collect(),
                ..Report::default()
            };
            report.table().contains("`guideway remove w`")
        };
        assert_eq!(
            [2, 3, 4, 5].map(|nodes| advises(nodes, true)),
            [false, true, false, true]
        );
        assert!(!advises(3, false), "a node is down");
    }

    #[test]
    fn only_bad_conditions_are_problems() {
        let condition =
            |kind: &str, status: &str| json!({"type": kind, "status": status, "reason": "R", "message": "M"});
        let gateway = json!({
            "metadata": {"namespace": "shop", "name": "front"},
            "status": {"listeners": [
                {"name": "good", "conditions": [
                    condition("Accepted", "True"), condition("Conflicted", "False"), condition("Programmed", "True")
                ]},
                {"name": "bad", "conditions": [condition("Conflicted", "True"), condition("Programmed", "False")]},
            ]}
        });
        let found: Vec<_> = problems(&gateway)
            .into_iter()
            .map(|problem| (problem.gateway, problem.listener, problem.condition))
            .collect();
        let expected = [("shop/front", "bad", "Conflicted"), ("shop/front", "bad", "Programmed")];
        assert_eq!(
            found,
            expected.map(|(gateway, listener, condition)| {
                (gateway.to_owned(), listener.to_owned(), condition.to_owned())
            })
        );
    }
}
