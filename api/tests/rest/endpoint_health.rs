//! `EndpointHealth` objects and health Events.

use guideway_plan::health::{CheckTarget, LocalHealth};
use guideway_plan::{Incarnation, NodeId};
use guideway_state::{Command, Outcome};
use serde_json::{Value, json};

use super::client::Client;
use super::manifests::{backend, route};
use crate::cluster::Server;

const HEALTHS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/endpointhealths";

/// A route to two endpoints that are checked, on a cluster of one node.
async fn checked() -> (Server, Client) {
    let server = Server::start().await;
    let client = Client::new(server.address);
    server.cluster.start_node(NodeId(1), Incarnation(0xabc));
    let mut body = backend("web", &["10.0.0.1:80", "fd00::1:80"]);
    body["spec"]["healthCheck"] = json!({"active": {"type": "HTTP"}});
    let backends = "/apis/guideway.dev/v1alpha1/namespaces/default/backends";
    client.post(backends, &body).await.expect(201);
    let routes = "/apis/gateway.networking.k8s.io/v1/namespaces/default/tcproutes";
    client.post(routes, &route("TCPRoute", "web", "web")).await.expect(201);
    (server, client)
}

/// Casts the node's health vote for the first endpoint.
fn vote(server: &Server, up: bool) {
    let state = server.cluster.state();
    let watched: CheckTarget = state.check_targets().next().expect("an endpoint").clone();
    let reason = if up { "" } else { "status 503" }.to_owned();
    let command = Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(0xabc),
        changes: vec![(watched, Some(LocalHealth::new(up, reason)))],
    };
    assert_eq!(server.cluster.apply(command).outcome, Outcome::Done);
}

fn names(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().expect("items").iter();
    items
        .map(|item| item["metadata"]["name"].as_str().expect("name"))
        .collect()
}

#[tokio::test]
async fn shows_cluster_status_and_node_votes() {
    let (server, client) = checked().await;
    let list = client.get(HEALTHS).await.expect(200);
    assert_eq!(names(&list), ["tcproute-web-10-0-0-1-80", "tcproute-web-fd00--1-80"]);
    let first = &list["items"][0];
    assert_eq!(
        (&first["spec"]["endpoint"], &first["spec"]["check"]["type"]),
        (&json!("10.0.0.1:80"), &json!("HTTP"))
    );
    assert_eq!(
        (&first["status"]["health"], &first["status"]["takesSessions"]),
        (&json!("Up"), &json!(true))
    );
    assert_eq!(first["status"]["nodes"][0]["vote"], "NoObjection");
    vote(&server, false);
    let one = client
        .get(&format!("{HEALTHS}/tcproute-web-10-0-0-1-80"))
        .await
        .expect(200);
    let status = &one["status"];
    assert_eq!(
        (&status["health"], &status["takesSessions"]),
        (&json!("Down"), &json!(false))
    );
    assert_eq!(
        (&status["reason"], &status["nodes"][0]["vote"]),
        (&json!("status 503"), &json!("Down"))
    );
    assert!(status["since"].is_string(), "{status}");
    let probe = json!({"passed": false, "tookUs": 250, "ageMs": 40, "reason": "status 503"});
    assert_eq!(status["nodes"][0]["lastProbe"], probe);
    client.get(&format!("{HEALTHS}/nothing")).await.expect(404);
}

#[tokio::test]
async fn selectors_and_pagination() {
    let (server, client) = checked().await;
    vote(&server, false);
    for (selector, expected) in [
        ("status.health=Down", &["tcproute-web-10-0-0-1-80"][..]),
        ("status.health=Up", &["tcproute-web-fd00--1-80"]),
        ("spec.endpoint=10.0.0.1:80", &["tcproute-web-10-0-0-1-80"]),
        ("spec.route=default/other", &[]),
    ] {
        let list = client
            .get(&format!("{HEALTHS}?fieldSelector={selector}"))
            .await
            .expect(200);
        assert_eq!(names(&list), expected, "{selector}");
    }
    let page = client.get(&format!("{HEALTHS}?limit=1")).await.expect(200);
    assert_eq!(names(&page), ["tcproute-web-10-0-0-1-80"]);
    let token = page["metadata"]["continue"].as_str().expect("there is more");
    let rest = client
        .get(&format!("{HEALTHS}?limit=1&continue={token}"))
        .await
        .expect(200);
    assert_eq!(names(&rest), ["tcproute-web-fd00--1-80"]);
    assert_eq!(rest["metadata"]["continue"], Value::Null);
    client.get(&format!("{HEALTHS}?continue=other")).await.expect(400);
    client
        .get(&format!("{HEALTHS}?continue=eph.default/gone"))
        .await
        .expect(410);
}

#[tokio::test]
async fn health_changes_emit_events() {
    let (server, client) = checked().await;
    vote(&server, false);
    vote(&server, true);
    let list = client.get("/api/v1/namespaces/default/events").await.expect(200);
    let items = list["items"].as_array().expect("items");
    let of_endpoints = |event: &&Value| {
        event["reason"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("Endpoint"))
    };
    let items: Vec<&Value> = items.iter().filter(of_endpoints).collect();
    let found: Vec<(&Value, &Value, &Value)> = items
        .iter()
        .map(|event| (&event["reason"], &event["type"], &event["involvedObject"]["name"]))
        .collect();
    let web = json!("web");
    assert_eq!(
        found,
        [
            (&json!("EndpointDown"), &json!("Warning"), &web),
            (&json!("EndpointUp"), &json!("Normal"), &web)
        ]
    );
    let message = items[0]["message"].as_str().expect("a message");
    assert!(
        message.contains("10.0.0.1:80") && message.contains("status 503"),
        "{message}"
    );
}
