//! `Node` of `guideway.dev/v1alpha1`: the current state of the cluster's members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::Explanation;
use guideway_plan::NodeId;
use guideway_plan::member::NodeView;
use guideway_plan::node::{BindAddress, BindResult, Role};
use guideway_resources::meta::{ObjectMeta, Timestamp};
use guideway_resources::resource::Announce;
use guideway_state::State;
use serde_json::Value;

use crate::context::Server;
use crate::http::names::uid;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::ports::Staleness;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types;
use crate::resources::types::node::{
    NodeAddress, NodeBody, NodeCondition, NodeDrain, NodeDriver, NodeHostProblem, NodeStaleness, NodeStatus,
};

/// Handles `GET` on one node.
pub(crate) async fn get(server: &Server, target: &Target) -> Result<Response<Body>, Status> {
    let members = Members::fetch(server).await;
    let found = (members.nodes.iter()).find(|node| node.record.facts.name == target.name());
    found
        .map(|node| response::json(StatusCode::OK, &target.view.one(target, members.encode(node, target))))
        .ok_or_else(|| Status::not_found(&target.resource, target.name()))
}

/// Lists the selected objects. There are few, so `limit` is ignored.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selector = parameters.selector()?;
    let members = Members::fetch(server).await;
    let items = (members.nodes.iter())
        .filter(|node| selector.matches(&metadata(node)))
        .map(|node| members.encode(node, target))
        .collect();
    Ok(Listing {
        items,
        warnings: Vec::new(),
        next: None,
    })
}

fn host_problem((reason, explanation): (&str, Explanation)) -> NodeHostProblem {
    NodeHostProblem {
        reason: reason.to_owned(),
        message: explanation.to_string(),
    }
}

fn metadata(node: &NodeView) -> ObjectMeta {
    ObjectMeta {
        name: node.record.facts.name.clone(),
        uid: uid(node.id),
        creation_timestamp: Some(Timestamp::from(node.record.joined)),
        ..ObjectMeta::default()
    }
}

/// The members by name, as this node sees them.
pub(super) struct Members {
    pub(super) nodes: Vec<NodeView>,
    state: Arc<State>,
    pub(super) staleness: Option<Staleness>,
    /// Host problems of the members that did not answer.
    pub(super) silent: BTreeMap<NodeId, (&'static str, Explanation)>,
}

impl Members {
    pub(super) async fn fetch(server: &Server) -> Members {
        let (mut nodes, staleness) = (server.cluster.nodes().await, server.cluster.staleness());
        nodes.sort_by(|one, other| one.record.facts.name.cmp(&other.record.facts.name));
        for node in &mut nodes {
            if let Some(staleness) = &staleness {
                let was_live = node.record.live;
                node.record.live = node.figures.is_some() || staleness.heard.contains(&node.id);
                if was_live || node.record.live {
                    node.record.since = staleness.since;
                }
                if node.role == Role::Leader {
                    node.role = Role::Follower;
                }
            }
            // A node that is lost without a quorum is marked down only once there is one again.
            if let Some(last_answer) = node.last_answer.filter(|_| !node.record.live) {
                node.record.since = node.record.since.min(last_answer);
            }
        }
        let silent = nodes.iter().filter(|node| node.figures.is_none());
        let silent = silent.filter_map(|node| Some((node.id, server.cluster.problem_of_silent_node(node.id)?)));
        Members {
            silent: silent.collect(),
            nodes,
            state: server.cluster.watch().borrow().state.clone(),
            staleness,
        }
    }

    fn encode(&self, node: &NodeView, target: &Target) -> Value {
        let mut status = status(node, &self.state);
        let problem = self.silent.get(&node.id).cloned();
        status.host_problems.extend(problem.map(host_problem));
        if let Some(staleness) = &self.staleness {
            status.conditions = vec![ready_without_leader(node)];
            status.staleness = (node.id == staleness.node).then(|| NodeStaleness {
                since: Timestamp::from(staleness.since),
                reachable_voters: staleness.reachable,
                voters: staleness.voters,
                address_holders: self.address_holders(staleness),
            });
        }
        types::object(target, metadata(node), NodeBody { status })
    }

    /// Heartbeats do not list BGP addresses, so a live peer counts as a holder if it last reported to be one.
    fn address_holders(&self, staleness: &Staleness) -> BTreeMap<String, Vec<String>> {
        let assignments = self.state.address_assignments().into_iter();
        let holders = assignments.map(|assignment| {
            let reported = |node: &NodeView| {
                let stored = self.state.floating_address(assignment.address);
                node.record.live && stored.is_some_and(|stored| stored.status.nodes.contains(&node.record.facts.name))
            };
            let holders = self.nodes.iter().filter(|node| match assignment.announce {
                Announce::Bgp if node.id != staleness.node => reported(node),
                _ => staleness.owners.get(&assignment.address) == Some(&node.id),
            });
            let names = holders.map(|node| node.record.facts.name.clone());
            (assignment.address.to_string(), names.collect())
        });
        holders.collect()
    }
}

fn status(node: &NodeView, state: &State) -> NodeStatus {
    let info = &node.record.facts;
    let stats = node.figures.as_ref();
    let driver = stats.and_then(|stats| stats.driver.as_ref());
    let drain = state.draining_nodes().find(|(id, _)| *id == node.id);
    NodeStatus {
        id: node.id.0,
        role: node.role.into(),
        witness: info.witness,
        live: node.record.live,
        version: info.version.clone(),
        supported_level: info.level,
        cluster_level: state.level(),
        peer_address: info.peer_address.clone(),
        api_url: info.api_url.clone(),
        metrics_url: info.metrics_url.clone(),
        data_address: info.data_address,
        addresses: addresses(node),
        term: stats.map(|stats| stats.term),
        applied_index: stats.map(|stats| stats.applied_index),
        sessions: stats.map(|stats| stats.sessions),
        plan_generation: stats.map(|stats| stats.plan_generation),
        active_generation: stats.map(|stats| stats.active_generation),
        prepared_generation: stats.and_then(|stats| stats.prepared_generation),
        old_process_sessions: stats
            .map(|stats| stats.old_process_sessions)
            .filter(|sessions| *sessions > 0),
        source_addresses: stats.map(|stats| stats.source_addresses.clone()),
        host_problems: (stats.iter().flat_map(|stats| stats.explained_problems()))
            .map(host_problem)
            .collect(),
        driver: driver.map(|driver| NodeDriver {
            name: driver.name.clone(),
            reason: driver.reason.clone(),
        }),
        drain: drain.map(|(_, drain)| NodeDrain {
            name: drain.metadata.name.clone(),
            phase: drain.status.phase,
        }),
        staleness: None,
        conditions: vec![ready(node)],
    }
}

/// The node's data address and the Gateway addresses on which it listens.
fn addresses(node: &NodeView) -> Vec<NodeAddress> {
    let listens = node
        .record
        .binds
        .iter()
        .filter_map(|(socket, result)| match socket.address {
            BindAddress::Exactly(address) if *result == BindResult::Bound => Some(address),
            BindAddress::Exactly(_) | BindAddress::NodeDefault => None,
        });
    let own = node.record.facts.data_address;
    let shared: BTreeSet<IpAddr> = listens.filter(|address| Some(*address) != own).collect();
    let all = own.map(|address| ("Data", address)).into_iter();
    let all = all.chain(shared.into_iter().map(|address| ("VIP", address)));
    all.map(|(kind, address)| NodeAddress {
        kind: kind.into(),
        address,
    })
    .collect()
}

fn ready(node: &NodeView) -> NodeCondition {
    let (status, reason, message) = match (node.record.live, &node.record.incarnation, &node.figures) {
        (false, None, _) => ("False", "NeverStarted", "the node has joined but has never started"),
        (false, Some(_), _) => ("False", "NotLive", "the leader receives no heartbeats from this node"),
        (true, _, None) => (
            "Unknown",
            "NoAnswer",
            "the node is live, but did not report its statistics in time",
        ),
        (true, _, Some(_)) => ("True", "Live", "the node is live and responding"),
    };
    NodeCondition {
        kind: "Ready".into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        last_transition_time: Timestamp::from(node.record.since),
    }
}

fn ready_without_leader(node: &NodeView) -> NodeCondition {
    NodeCondition {
        kind: "Ready".into(),
        status: "Unknown".into(),
        reason: "NoQuorum".into(),
        message: match node.record.live {
            true => "the node is running, but the node that served the request has no leader".into(),
            false => "the node that served the request has no leader, and does not hear from this node".into(),
        },
        last_transition_time: Timestamp::from(node.record.since),
    }
}
