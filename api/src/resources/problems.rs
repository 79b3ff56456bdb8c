//! `Problem` of `guideway.dev/v1alpha1`: the model's list, with what only the nodes know. It needs no quorum.

use std::sync::Arc;

use guideway_plan::Explanation;
use guideway_plan::member::NodeView;
use guideway_resources::meta::Timestamp;
use guideway_resources::name::Name;
use guideway_resources::{Kind, parts};
use guideway_state::State;
use guideway_state::problems::{self, Entry, Severity};
use serde_json::Value;

use crate::auth::authorization;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::clock::now;
use crate::http::query::{Freshness, Parameters};
use crate::http::status::Status;
use crate::ports::Staleness;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::nodes::Members;
use crate::resources::types::problem::{ProblemBody, ProblemObject, ProblemSeverity};
use crate::resources::types::{self, Metadata};

const FIELDS: &[&str] = &["metadata.namespace", "object.kind", "object.name", "reason", "severity"];

/// Prefix of a `continue` token; the number of problems on earlier pages follows.
const TOKEN_PREFIX: &str = "problems.";

/// The host problems that keep a node out of Raft. Such a node runs, so it is not lost.
const OUT_OF_RAFT: [&str; 4] = ["StoreFailed", "DiskFull", "ClockSkew", "PeerPortBlocked"];

/// One page of the selected problems, the worst first. Those of the cluster's own objects are in no namespace.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let skipped = selection.continue_token.as_deref().map_or(Ok(0), decode_token)?;
    let state = server.state(Freshness::Local).await?;
    let listed = Arc::clone(&state);
    let mut all = blocking(move || problems::list(&listed, now().into())).await?;
    match &target.namespace {
        Some(namespace) => all.retain(|entry| entry.namespace == *namespace),
        None => add_those_of_nodes(&mut all, &Members::fetch(server).await),
    }
    for (scope, resource) in [
        ("node", "nodes"),
        ("address", "floatingaddresses"),
        ("source", "kubernetessources"),
        ("drain", "drains"),
    ] {
        if !authorization::can_list(&state, &target.caller, resource) {
            all.retain(|entry| entry.scope != scope || !entry.namespace.is_empty());
        }
    }
    all.retain(|entry| selection.matches(|field| vec![value(entry, field)]));
    all.sort_by_key(|entry| entry.severity);
    let end = skipped.saturating_add(selection.limit);
    Ok(Listing {
        next: (all.len() > end).then(|| format!("{TOKEN_PREFIX}{end}")),
        items: all
            .into_iter()
            .take(end)
            .skip(skipped)
            .map(|entry| encode(&state, target, entry))
            .collect(),
        warnings: Vec::new(),
    })
}

fn add_those_of_nodes(all: &mut Vec<Entry>, members: &Members) {
    let of_hosts = Vec::from_iter(members.nodes.iter().flat_map(|node| of_host(node, members)));
    let out_of_raft = || of_hosts.iter().filter(|entry| OUT_OF_RAFT.contains(&&*entry.reason));
    all.retain(|entry| {
        entry.reason != "NodeLost" || (members.staleness.is_none() && out_of_raft().all(|own| own.name != entry.name))
    });
    for entry in all.iter_mut().filter(|entry| entry.reason == "NodeLost") {
        let node = members.nodes.iter().find(|node| node.record.facts.name == entry.name);
        entry.since = node.map(|node| node.record.since.into()).or(entry.since);
    }
    let mut first = Vec::new();
    if let Some(staleness) = &members.staleness {
        first.push(without_leader(staleness, out_of_raft().next().is_some()));
        let silent = members
            .nodes
            .iter()
            .filter(|node| !node.record.live)
            .map(|node| (&node.record.facts, node.record.since));
        first.extend(
            silent
                .filter(|(node, _)| out_of_raft().all(|own| own.name != node.name))
                .map(|(node, since)| {
                    let remedy = format!("start it, or check that this node reaches {}", node.peer_address);
                    let explanation = Explanation::new("it does not answer", remedy);
                    Entry::of_node(&node.name, "NodeLost", explanation, Some(since.into()))
                }),
        );
    }
    all.splice(..0, first.into_iter().chain(of_hosts));
}

fn of_host(node: &NodeView, members: &Members) -> Vec<Entry> {
    let stats = node.figures.as_ref();
    let reported = stats.into_iter().flat_map(|stats| stats.explained_problems());
    let entries = reported
        .chain(members.silent.get(&node.id).cloned())
        .map(|(reason, explanation)| {
            let mut starts = stats.into_iter().flat_map(|stats| &stats.host_problems_since);
            let since = starts.find(|(own, _)| own == reason).map(|(_, since)| *since);
            let since = since.or((!node.record.live).then_some(node.record.since));
            Entry::of_node(&node.record.facts.name, reason, explanation, since.map(Timestamp::from))
        });
    entries.collect()
}

fn without_leader(staleness: &Staleness, has_host_problem: bool) -> Entry {
    let (reachable, voters) = (staleness.reachable, staleness.voters);
    let (reason, cause) = match staleness.reaches_majority() {
        true => (
            "NoLeader",
            "this node has no leader, although the other voters answer it".to_owned(),
        ),
        false => (
            "NoQuorum",
            format!("this node has no leader, and reaches {reachable} of {voters} voters"),
        ),
    };
    let remedy = match (has_host_problem, staleness.reaches_majority()) {
        (true, _) => "correct the nodes' host problems first",
        (false, true) => "check that every node can reach the peer.listen address of every other",
        (false, false) => {
            "start the other nodes, or check the network between their peer.listen ports; if they are lost, see `guideway recover --help`"
        }
    };
    let mut entry = Entry::of_cluster(reason, Explanation::new(cause, remedy), Some(staleness.since.into()));
    entry.severity = Severity::Critical;
    entry
}

fn value(entry: &Entry, field: &str) -> String {
    match field {
        "metadata.namespace" => entry.namespace.clone(),
        "object.kind" => entry.kind.to_owned(),
        "object.name" => entry.name.clone(),
        "reason" => entry.reason.clone(),
        _ => types::to_json(ProblemSeverity::from(entry.severity))
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    }
}

fn decode_token(text: &str) -> Result<usize, Status> {
    let skipped = text.strip_prefix(TOKEN_PREFIX).and_then(|number| number.parse().ok());
    skipped.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of Problems; restart the list without it",
        )
    })
}

/// The name of the ExposedService whose part or listener has a problem.
fn service_of(state: &State, entry: &Entry) -> Option<String> {
    let (kind, name) = match entry.kind {
        "Listener" => (Kind::Gateway, entry.name.split('/').next()?),
        name => (
            parts::KINDS.into_iter().find(|kind| kind.info().name == name)?,
            entry.name.as_str(),
        ),
    };
    let part = state.get(&Name::new(&entry.namespace, name).key(kind))?;
    Some(parts::owner(part)?.name)
}

fn encode(state: &State, target: &Target, entry: Entry) -> Value {
    let revision = entry.revision.map(|number| format!(":{number}")).unwrap_or_default();
    let name = format!(
        "{}:{}:{}{revision}",
        entry.kind.to_lowercase(),
        entry.name.replace('/', ":"),
        entry.reason
    );
    let metadata = Metadata {
        uid: format!("problem-{}/{name}", entry.namespace),
        name,
        namespace: Some(entry.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        ..Metadata::default()
    };
    let body = ProblemBody {
        service: service_of(state, &entry),
        object: ProblemObject {
            kind: entry.kind.into(),
            namespace: entry.namespace,
            name: entry.name,
        },
        reason: entry.reason,
        cause: entry.cause,
        remedy: entry.remedy,
        severity: entry.severity.into(),
        since: entry.since,
        revision: entry.revision,
    };
    types::object(target, metadata, body)
}
