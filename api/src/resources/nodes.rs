//! `Node` of `guideway.dev/v1alpha1`: the current state of the cluster's members.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_model::State;
use guideway_model::meta::{ObjectMeta, Timestamp};
use guideway_model::node::{BindAddress, BindResult, NodeView};
use serde_json::Value;

use crate::context::Server;
use crate::http::names::uid;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types;
use crate::resources::types::node::{
    NodeAddress, NodeBody, NodeCondition, NodeDrain, NodeDriver, NodeHostProblem, NodeStatus,
};

/// Handles `GET` on one node.
pub(crate) async fn get(server: &Server, target: &Target) -> Result<Response<Body>, Status> {
    let nodes = server.cluster.nodes().await;
    let state = server.cluster.watch().borrow().state.clone();
    let found = nodes.iter().find(|node| node.record.facts.name == target.name());
    found
        .map(|node| response::json(StatusCode::OK, &target.view.one(target, encode(node, &state, target))))
        .ok_or_else(|| Status::not_found(&target.resource, target.name()))
}

/// Lists the selected objects. There are few, so `limit` is ignored.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selector = parameters.selector()?;
    let mut nodes = server.cluster.nodes().await;
    let state = server.cluster.watch().borrow().state.clone();
    nodes.sort_by(|one, other| one.record.facts.name.cmp(&other.record.facts.name));
    let items = nodes
        .iter()
        .filter(|node| selector.matches(&metadata(node)))
        .map(|node| encode(node, &state, target))
        .collect();
    Ok(Listing {
        items,
        warnings: Vec::new(),
        next: None,
    })
}

fn metadata(node: &NodeView) -> ObjectMeta {
    ObjectMeta {
        name: node.record.facts.name.clone(),
        uid: uid(node.id),
        creation_timestamp: Some(Timestamp::from(node.record.joined)),
        ..ObjectMeta::default()
    }
}

fn encode(node: &NodeView, state: &State, target: &Target) -> Value {
    let status = status(node, state);
    types::object(target, metadata(node), NodeBody { status })
}

fn status(node: &NodeView, state: &State) -> NodeStatus {
    let info = &node.record.facts;
    let stats = node.figures.as_ref();
    let driver = stats.and_then(|stats| stats.driver.as_ref());
    let drain = state.draining_nodes().find(|(id, _)| *id == node.id);
    NodeStatus {
        id: node.id.0,
        role: node.role.into(),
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
        host_problems: (stats.iter().flat_map(|stats| stats.host_problems.clone()))
            .map(|(reason, message)| NodeHostProblem { reason, message })
            .collect(),
        driver: driver.map(|driver| NodeDriver {
            name: driver.name.clone(),
            reason: driver.reason.clone(),
        }),
        drain: drain.map(|(_, drain)| NodeDrain {
            name: drain.metadata.name.clone(),
            phase: drain.status.phase,
        }),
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
    all.map(|(kind, address)| NodeAddress { kind, address }).collect()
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
        kind: "Ready",
        status,
        reason,
        message,
        last_transition_time: Timestamp::from(node.record.since),
    }
}
