//! `guideway status`: the nodes of a cluster and what is wrong with its listeners and routes, read through the
//! public API.

mod writers;

use std::time::Duration;

use guideway_client::addresses::GROUP;
use guideway_client::list::{Page, local};
use guideway_client::nodes::{NodeRow, nodes};
use guideway_client::{Access, Client, RequestError};
use guideway_dataplane::Driver;
use guideway_resources::resource::FloatingAddress;
use guideway_system::text::columns;
use guideway_wire::node::NodeStaleness as Staleness;
use guideway_wire::problem::{ProblemBody, ProblemSeverity};
use guideway_wire::revision::RevisionBody;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::survival::{self, RouteSurvival};
use crate::{address, firewall, problems};

const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io/v1";

/// Longer than the API waits for a quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

const TWO_VOTERS: &str = "\
With two voters, losing either loses the quorum. The other keeps serving and takes over Layer 2 addresses,
but accepts no changes, calls no hook and closes single-writer routes. Add a third: `guideway join --witness`.
";

/// Why there is no status, or only an old one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("{0}\nSpecify a running node with --server URL or --config FILE.")]
    Request(#[from] RequestError),
    #[error("{}", .0.message())]
    Forbidden(RequestError),
    #[error("{0}")]
    NoLeader(String),
    #[error("problems found: {0}")]
    Problems(usize),
}

/// The cluster's status, according to one node's API.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    server: String,
    /// The only ones that the user sees. The report then has nothing but their problems.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    namespaces: Vec<String>,
    nodes: Vec<NodeRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<FloatingAddress>,
    all_problems: Vec<ProblemBody>,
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

/// Asks the API that `access` leads to.
pub(crate) async fn fetch(access: Access) -> Result<Report, StatusError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    // Both wait for a node that does not respond.
    let (nodes, all_problems) = tokio::join!(nodes(&client), problems::fetch(&client, None));
    let (nodes, all_problems) = match nodes.and_then(|nodes| Ok((nodes, all_problems?))) {
        Err(refusal) if refusal.has_status(StatusCode::FORBIDDEN) => return of_own_namespaces(&client, refusal).await,
        both => both?,
    };
    // Local state is enough, and it is there also without a quorum, when the status is wanted most.
    let unconfirmed = format!("{GROUP}/revisions?resourceVersion=0&fieldSelector=status.phase%3DAwaitingConfirmation");
    let unconfirmed = client.read::<Page<Value>>(&unconfirmed).await;
    let mut unconfirmed_revisions = if_available(unconfirmed.map(|page| page.items))?;
    unconfirmed_revisions.retain(|one| RevisionBody::deserialize(one).is_ok_and(|one| one.status.message.is_none()));
    let mut addresses = guideway_client::addresses::visible(&client).await?;
    guideway_client::addresses::correct_holders(&mut addresses, &nodes);
    let mut survival = Vec::new();
    for (kind, plural) in survival::ROUTES {
        let routes = if_available(local(&client, &format!("{GATEWAY_API}/{plural}")).await)?;
        survival.extend(survival::of_list(kind, &routes));
    }
    let backends = if_available(local(&client, &format!("{GROUP}/backends")).await)?;
    Ok(Report {
        all_problems,
        unfiltered_routes: if_available(firewall::unfiltered_routes(&client, None).await)?,
        writers: writers::of_list(backends),
        survival,
        server: client.server().to_owned(),
        namespaces: Vec::new(),
        nodes,
        addresses,
        unconfirmed_revisions,
    })
}

/// The report for a user who has roles only in namespaces.
async fn of_own_namespaces(client: &Client, refusal: RequestError) -> Result<Report, StatusError> {
    #[derive(Deserialize)]
    struct Account {
        #[serde(default)]
        namespaces: Vec<String>,
    }
    let Account { namespaces } = client.read("/sign-in").await?;
    let mut report = Report {
        server: client.server().to_owned(),
        ..Report::default()
    };
    for namespace in namespaces {
        match problems::fetch(client, Some(&namespace)).await {
            Err(error) if error.has_status(StatusCode::FORBIDDEN) => continue,
            found => report.all_problems.extend(found?),
        }
        report.namespaces.push(namespace);
    }
    report.all_problems.sort_by_key(|problem| problem.severity as u8);
    match report.namespaces.is_empty() {
        true => Err(StatusError::Forbidden(refusal)),
        false => Ok(report),
    }
}

/// Empty where the user's role does not include the resource.
fn if_available<T: Default>(result: Result<T, RequestError>) -> Result<T, RequestError> {
    match result {
        Err(error @ RequestError::Refused { .. }) if !error.is_transient() => Ok(T::default()),
        result => result,
    }
}

impl Report {
    /// Fails if the node has no leader, and with `check` if a problem affects clients or failover.
    pub(crate) fn exit_status(&self, check: bool) -> Result<(), StatusError> {
        if let Some((node, staleness)) = self.staleness() {
            let Staleness {
                since,
                reachable_voters: reachable,
                voters,
                ..
            } = staleness;
            return Err(StatusError::NoLeader(match 2 * reachable > *voters {
                true => format!("no leader: {node} has had none since {since}, although the other voters answer it"),
                false => format!(
                    "no quorum: {node} has had no leader since {since}, and reaches {reachable} of {voters} voters"
                ),
            }));
        }
        // A server that is down or drained while others serve does not fail the check.
        let fails =
            |problem: &&ProblemBody| matches!(problem.severity, ProblemSeverity::Critical | ProblemSeverity::Error);
        match self.all_problems.iter().filter(fails).count() {
            problems @ 1.. if check => Err(StatusError::Problems(problems)),
            _ => Ok(()),
        }
    }

    fn staleness(&self) -> Option<(&str, &Staleness)> {
        (self.nodes.iter()).find_map(|node| Some((node.name.as_str(), node.staleness.as_ref()?)))
    }

    /// Text output.
    pub(crate) fn table(&self) -> String {
        if !self.namespaces.is_empty() {
            return format!(
                "Your namespaces: {}\n{}",
                self.namespaces.join(", "),
                self.problem_list()
            );
        }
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
            text += &format!("\n{}", address::rows(&self.addresses));
        }
        text += &writers::table(&self.writers);
        text += &survival::summary(
            &self.survival,
            self.nodes.iter().filter(|node| node.live && !node.witness).count(),
        );
        text += &firewall::notice(&self.unfiltered_routes);
        text += &self.problem_list();
        for revision in self.unconfirmed_revisions.iter().flat_map(RevisionBody::deserialize) {
            let (number, seconds) = (revision.spec.number, revision.status.remaining_seconds.unwrap_or(0));
            text += &format!(
                "Revision {number} is rolled back in {seconds} s unless you run `guideway confirm {number}`.\n"
            );
        }
        text
    }

    fn problem_list(&self) -> String {
        let mut text = match self.all_problems.len() {
            0 => "\nNo listener has a problem.\n".to_owned(),
            count => format!("\nProblems: {count}\n"),
        };
        for group in self.all_problems.chunk_by(|one, other| one.severity == other.severity) {
            let severity = guideway_wire::name_of(group[0].severity);
            text += &format!("{severity}:\n{}", problems::grouped(group.iter().map(Into::into)));
        }
        if let Some((_, staleness)) = self.staleness() {
            text += &format!("The listeners' conditions date from {}.\n", staleness.since);
        }
        text
    }

    /// The advice to remove a witness beside an odd number of nodes. It raises the quorum there, and so tolerates no further failure.
    fn witness_notice(&self) -> Option<String> {
        let (witnesses, nodes): (Vec<_>, Vec<_>) = self.nodes.iter().partition(|node| node.witness);
        let [witness] = witnesses.as_slice() else { return None };
        let are_voting = nodes.iter().all(|node| node.live && node.votes());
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
        let level = self.nodes.first()?.cluster_level;
        let newest = self.nodes.iter().map(|node| node.supported_level).max();
        let newest = newest.filter(|newest| *newest > level)?;
        let older = self.nodes.iter().filter(|node| node.supported_level < newest);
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The row of a node with these fields, and usual values in the others.
    fn row(fields: &Value) -> NodeRow {
        let mut node = json!({"metadata": fields["metadata"], "status": {
            "id": 1, "role": "follower", "live": true, "version": "1", "supportedLevel": 1, "clusterLevel": 1,
            "peerAddress": "", "apiURL": "", "metricsURL": "", "addresses": [], "conditions": []}});
        node["metadata"]["uid"] = json!("");
        for (name, value) in fields["status"].as_object().expect("a status") {
            node["status"][name] = value.clone();
        }
        serde_json::from_value::<guideway_wire::Computed<_>>(node)
            .expect("a node")
            .into()
    }

    #[test]
    fn a_node_that_does_not_answer_shows_dashes() {
        let row = row(&json!({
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
        let row = row(&json!({"status": {"peerAddress": "192.0.2.1:7444"}}));
        assert_eq!(row.cells()[4], "192.0.2.1");
    }

    #[test]
    fn a_node_without_io_uring_says_why() {
        let node = |name: &str, driver: &str, reason: &str| {
            row(&json!({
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
                row(&json!({"metadata": {"name": name}, "status": status}))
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
                row(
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
}
