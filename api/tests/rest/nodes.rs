//! `Node`.

use guideway_plan::node::{BindAddress, BindResult, Protocol, SocketKey};
use guideway_plan::{Incarnation, NodeId};
use guideway_state::Command;
use hyper::Method;
use serde_json::json;

use super::client::Client;
use super::manifests;
use crate::cluster::Server;

const NODES: &str = "/apis/guideway.dev/v1alpha1/nodes";

#[tokio::test]
async fn node_reports_status_fields() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let list = client.get(NODES).await.expect(200);
    assert_eq!(list["kind"], "NodeList");
    let node = client.get(&format!("{NODES}/one")).await.expect(200);
    assert_eq!(list["items"][0], node);
    assert_eq!(node["kind"], "Node");
    assert_eq!(node["apiVersion"], "guideway.dev/v1alpha1");
    assert_eq!(node["metadata"]["name"], "one");
    let status = &node["status"];
    assert_eq!(status["id"], 1);
    assert_eq!(status["role"], "leader");
    assert_eq!(status["version"], "0.1.0");
    assert_eq!(status["sessions"], 3);
    assert_eq!(status["appliedIndex"], 2);
    assert_eq!(status["term"], 1);
    assert_eq!(status["dataAddress"], "127.0.0.1");
    assert_eq!(status["peerAddress"], "127.0.0.1:7000");
    assert_eq!(status["apiURL"], "http://127.0.0.1:7001");
    assert_eq!(status["conditions"][0]["type"], "Ready");
    assert_eq!(status["sourceAddresses"], serde_json::json!(["10.0.0.1", "10.0.0.2"]));
    assert!(status["conditions"][0]["lastTransitionTime"].is_string());
}

#[tokio::test]
async fn nodes_are_selectable_and_read_only() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let missing = client.get(&format!("{NODES}/two")).await.expect(404);
    assert_eq!(missing["message"], "nodes.guideway.dev \"two\" not found");
    let none = client
        .get(&format!("{NODES}?fieldSelector=metadata.name%3Dtwo"))
        .await
        .expect(200);
    assert_eq!(none["items"].as_array().map(Vec::len), Some(0));
    client.send(Method::POST, NODES, &[], "{}").await.expect(405);
}

#[tokio::test]
async fn node_lists_bound_gateway_addresses() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let mut gateway = manifests::gateway("g");
    gateway["spec"]["addresses"] = json!([{ "type": "IPAddress", "value": "192.0.2.10" }]);
    client.post(manifests::GATEWAYS, &gateway).await.expect(201);
    let socket = SocketKey {
        protocol: Protocol::Tcp,
        address: BindAddress::Exactly("192.0.2.10".parse().expect("an address")),
        port: 5432,
    };
    server.cluster.start_node(NodeId(1), Incarnation(1));
    server.cluster.apply(Command::ReportBinds {
        node: NodeId(1),
        incarnation: Incarnation(1),
        binds: vec![(socket, Some(BindResult::Bound))],
    });
    let node = client.get(&format!("{NODES}/one")).await.expect(200);
    assert_eq!(
        node["status"]["addresses"],
        json!([{ "type": "Data", "address": "127.0.0.1" }, { "type": "VIP", "address": "192.0.2.10" }])
    );
}
