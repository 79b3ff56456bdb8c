//! The configuration of a simulated cluster: one UDP listener, one route, one Backend.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::node::{BindAddress, NodeInfo, Protocol, SocketKey};
use guideway_resources::level;
use guideway_resources::meta::Uid;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::Command;
use guideway_state::command::Part;
use serde_json::{Value, json};

use crate::action::NODES;

const GATEWAY_PORT: u16 = 53;
const ENDPOINT_PORT: u16 = 5_353;

/// The socket group of the listener.
pub(crate) const LISTENER: SocketKey = SocketKey {
    protocol: Protocol::Udp,
    address: BindAddress::NodeDefault,
    port: GATEWAY_PORT,
};

/// Address of an endpoint by its number.
pub(crate) fn endpoint(number: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last_octet(number)], ENDPOINT_PORT))
}

/// Address of a client by its number.
pub(crate) fn client(number: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, last_octet(number)], 40_000))
}

fn last_octet(number: usize) -> u8 {
    u8::try_from(number + 1).unwrap_or(u8::MAX)
}

/// The metadata of the member with this index.
pub(crate) fn facts(number: usize) -> NodeInfo {
    NodeInfo {
        name: format!("n{number}"),
        peer_address: format!("192.0.2.{number}:7000"),
        api_url: String::new(),
        metrics_url: String::new(),
        data_address: None,
        version: String::new(),
        level: level::CURRENT,
        witness: false,
    }
}

/// The bootstrap commands: cluster, members and configuration.
pub(crate) fn bootstrap_commands(
    configuration: impl IntoIterator<Item = Command>,
    weights: &BTreeMap<usize, u32>,
) -> Vec<Command> {
    let cluster = Command::InitCluster {
        cluster: Uid("simulated".to_owned()),
        hash_seed: *b"a simulated seed",
        uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
        node: facts(0),
    };
    let others = (1..NODES).map(|number| Command::JoinNode { node: facts(number) });
    let configured = configuration.into_iter().chain([create(backend(weights))]);
    std::iter::once(cluster).chain(others).chain(configured).collect()
}

/// The commands that create the listener and its route.
pub(crate) fn listener_and_route() -> [Command; 2] {
    let gateway = json!({
        "kind": "Gateway",
        "metadata": {"name": "g", "namespace": "default"},
        "spec": {
            "gatewayClassName": "guideway",
            "listeners": [{"name": "dns", "port": GATEWAY_PORT, "protocol": "UDP"}],
        },
    });
    let backend = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
    let route = json!({
        "kind": "UDPRoute",
        "metadata": {"name": "r", "namespace": "default"},
        "spec": {"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [backend]}]},
    });
    [create(gateway), create(route)]
}

/// The Backend, with weights by endpoint index.
pub(crate) fn backend(weights: &BTreeMap<usize, u32>) -> Value {
    let endpoints = weights.iter().map(|(number, weight)| {
        let address = endpoint(*number);
        json!({"ip": address.ip(), "port": address.port(), "weight": weight})
    });
    json!({
        "kind": "Backend",
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {
            "endpoints": endpoints.collect::<Vec<Value>>(),
            "healthCheck": {"active": {"type": "TCP"}},
        },
    })
}

/// A Drain of an endpoint, without a deadline.
pub(crate) fn drain(number: usize) -> Command {
    drain_with(number, json!({}))
}

/// A Drain of an endpoint that closes sessions after a second.
pub(crate) fn drain_and_close(number: usize) -> Command {
    drain_with(number, json!({"deadline": "1s", "atDeadline": "Close"}))
}

fn drain_with(number: usize, mut spec: Value) -> Command {
    let address = endpoint(number);
    spec["target"] = json!({"endpoint": {"ip": address.ip(), "port": address.port()}});
    create(json!({"kind": "Drain", "metadata": {"name": drain_name(number)}, "spec": spec}))
}

/// Cancels the Drain of an endpoint.
pub(crate) fn end_drain(number: usize) -> Command {
    Command::Delete {
        key: ObjectKey {
            kind: Kind::Drain,
            namespace: String::new(),
            name: drain_name(number),
        },
        expected: None,
        uid: None,
    }
}

pub(crate) fn create(json: Value) -> Command {
    let uid = Uid(format!("{}-{}", json["kind"], json["metadata"]["name"]));
    Command::Create {
        object: object(json),
        uid,
    }
}

pub(crate) fn replace(json: Value) -> Command {
    Command::Replace {
        object: object(json),
        part: Part::Main,
        expected: None,
        uid: None,
    }
}

fn drain_name(number: usize) -> String {
    format!("d{number}")
}

#[expect(clippy::expect_used, reason = "the manifests are constants")]
pub(crate) fn object(json: Value) -> Object {
    serde_json::from_value(json).expect("a valid manifest")
}
