//! `Node` of `guideway.dev/v1alpha1`: members as they are when they are asked.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_model::State;
use guideway_model::meta::{ObjectMeta, Timestamp};
use guideway_model::node::{BindAddress, BindResult, NodeView};
use serde_json::{Map, Value, json};

use crate::context::Server;
use crate::http::names::uid;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::computed::Listing;

/// Answers `GET` on one node.
pub(crate) async fn get(server: &Server, target: &Target) -> Result<Response<Body>, Status> {
    let nodes = server.cluster.nodes().await;
    let state = server.cluster.watch().borrow().state.clone();
    let found = nodes.iter().find(|node| node.record.facts.name == target.name());
    found
        .map(|node| response::json(StatusCode::OK, &target.view.one(target, encode(node, &state, target))))
        .ok_or_else(|| Status::not_found(&target.resource, target.name()))
}

/// The nodes that are selected. There are few, so they come whole, whatever the limit.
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
    json!({
        "apiVersion": format!("{}/{}", target.resource.group, target.version),
        "kind": target.resource.name,
        "metadata": serde_json::to_value(metadata(node)).unwrap_or_default(),
        "status": status(node, state),
    })
}

fn status(node: &NodeView, state: &State) -> Value {
    let facts = &node.record.facts;
    let mut status = Map::new();
    let mut set = |field: &str, value: Value| {
        status.insert(field.to_owned(), value);
    };
    set("id", Value::from(node.id.0));
    set("role", serde_json::to_value(node.role).unwrap_or_default());
    set("live", Value::from(node.record.live));
    set("version", Value::from(facts.version.as_str()));
    set("supportedLevel", Value::from(facts.level));
    set("clusterLevel", Value::from(state.level()));
    set("peerAddress", Value::from(facts.peer_address.as_str()));
    set("apiURL", Value::from(facts.api_url.as_str()));
    set("metricsURL", Value::from(facts.metrics_url.as_str()));
    if let Some(address) = facts.data_address {
        set("dataAddress", Value::from(address.to_string()));
    }
    set("addresses", addresses(node));
    if let Some(figures) = &node.figures {
        set("term", Value::from(figures.term));
        set("appliedIndex", Value::from(figures.applied_index));
        set("sessions", Value::from(figures.sessions));
        set("planGeneration", Value::from(figures.plan_generation));
        set("activeGeneration", Value::from(figures.active_generation));
        if let Some(prepared) = figures.prepared_generation {
            set("preparedGeneration", Value::from(prepared));
        }
        set("sourceAddresses", json!(figures.source_addresses));
        if let Some(driver) = &figures.driver {
            set("driver", json!({ "name": driver.name, "reason": driver.reason }));
        }
    }
    if let Some((_, drain)) = state.draining_nodes().find(|(id, _)| *id == node.id) {
        set(
            "drain",
            json!({ "name": drain.metadata.name, "phase": drain.status.phase }),
        );
    }
    set("conditions", json!([ready(node)]));
    Value::Object(status)
}

/// Where clients find the node: its own address, and those of Gateways on which it listens.
fn addresses(node: &NodeView) -> Value {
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
    all.map(|(kind, address)| json!({ "type": kind, "address": address.to_string() }))
        .collect()
}

fn ready(node: &NodeView) -> Value {
    let since = Timestamp::from(node.record.since).to_string();
    let (status, reason, message) = match (node.record.live, &node.record.incarnation, &node.figures) {
        (false, None, _) => ("False", "NeverStarted", "the node has joined and was never started"),
        (false, Some(_), _) => ("False", "NotLive", "the leader does not hear from this node"),
        (true, _, None) => (
            "Unknown",
            "NoAnswer",
            "the node is live, but did not give its figures in time",
        ),
        (true, _, Some(_)) => ("True", "Live", "the node is live and answers"),
    };
    json!({
        "type": "Ready",
        "status": status,
        "reason": reason,
        "message": message,
        "lastTransitionTime": since,
    })
}
