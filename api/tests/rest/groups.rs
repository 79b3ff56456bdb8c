//! `SessionGroup`: aggregated sessions.

use std::time::Duration;

use guideway_plan::node::Protocol;
use guideway_plan::{Incarnation, NodeId};
use guideway_state::Command;
use serde_json::{Value, json};

use super::client::Client;
use crate::cluster::Server;

const ALL: &str = "/apis/guideway.dev/v1alpha1/sessiongroups";

async fn start() -> (Server, Client) {
    let server = Server::start().await;
    server.cluster.join("two");
    let live = &server.cluster.live;
    for (node, client, endpoint, bytes) in [
        (1, "10.1.0.1:1001", "10.0.0.1:5432", [1000, 3000]),
        (1, "10.1.0.1:1002", "10.0.0.1:5432", [1000, 3000]),
        (2, "10.1.0.2:1003", "10.0.0.2:5432", [10, 30]),
    ] {
        live.add_with(node, client, endpoint, |_, row| {
            row.age = Duration::from_secs(10);
            row.bytes = bytes;
            row.rates = bytes.map(|bytes| bytes / 10);
        });
    }
    live.add_with(2, "10.1.0.3:1004", "10.0.0.3:53", |id, row| {
        id.local.protocol = Protocol::Udp;
        row.route = "shop/dns".into();
        row.age = Duration::from_secs(10);
        row.bytes = [10, 10];
    });
    let client = Client::new(server.address);
    (server, client)
}

/// `spec` and sessions of each group.
fn groups(list: &Value) -> Vec<(Value, u64)> {
    let items = list["items"].as_array().expect("items").iter();
    items
        .map(|item| {
            (
                item["spec"].clone(),
                item["status"]["sessions"].as_u64().expect("a number"),
            )
        })
        .collect()
}

#[tokio::test]
async fn groups_are_summed_and_sorted_by_throughput() {
    let (_server, client) = start().await;
    let list = client.get(ALL).await.expect(200);
    assert_eq!(
        groups(&list),
        [
            (json!({"route": "default/postgres", "endpoint": "10.0.0.1:5432"}), 2),
            (json!({"route": "default/postgres", "endpoint": "10.0.0.2:5432"}), 1),
            (json!({"route": "shop/dns", "endpoint": "10.0.0.3:53"}), 1),
        ]
    );
    let first = &list["items"][0];
    assert_eq!(first["kind"], "SessionGroup");
    assert_eq!(first["metadata"]["namespace"], "default");
    let status = &first["status"];
    assert_eq!(
        (&status["bytesFromClient"], &status["bytesFromEndpoint"]),
        (&json!(2000), &json!(6000))
    );
    assert_eq!(
        (
            &status["rates"]["bytesFromClient"],
            &status["rates"]["bytesFromEndpoint"]
        ),
        (&json!(200), &json!(600))
    );
    assert_eq!(status["rates"]["measuredMilliseconds"], 2000);
}

#[tokio::test]
async fn group_by_combines_with_selectors() {
    let (_server, client) = start().await;
    let by_node = client.get(&format!("{ALL}?groupBy=node")).await.expect(200);
    let mut found = groups(&by_node);
    found.sort_by_key(|(spec, count)| (spec.to_string(), *count));
    // Groups are per namespace, and node two has sessions in two namespaces.
    assert_eq!(
        found,
        [
            (json!({"node": "one"}), 2),
            (json!({"node": "two"}), 1),
            (json!({"node": "two"}), 1)
        ]
    );
    let client_of = client
        .get(&format!("{ALL}?groupBy=client&fieldSelector=spec.node%3Done"))
        .await
        .expect(200);
    assert_eq!(groups(&client_of), [(json!({"client": "10.1.0.1"}), 2)]);
    let shop = "/apis/guideway.dev/v1alpha1/namespaces/shop/sessiongroups?groupBy=protocol";
    assert_eq!(
        groups(&client.get(shop).await.expect(200)),
        [(json!({"protocol": "UDP"}), 1)]
    );
    let few = client.get(&format!("{ALL}?groupBy=client&limit=1")).await;
    assert_eq!(groups(&few.expect(200)).len(), 1);
    let across = client
        .get(&format!("{ALL}?groupBy=node&acrossNamespaces=true"))
        .await
        .expect(200);
    assert_eq!(
        groups(&across),
        [(json!({"node": "one"}), 2), (json!({"node": "two"}), 2)]
    );
    let named = format!("{ALL}?groupBy=client&fieldSelector=metadata.name%3D2-abc-t0-2-1");
    assert_eq!(
        groups(&client.get(&named).await.expect(200)),
        [(json!({"client": "10.1.0.2"}), 1)]
    );
    let largest = client
        .get(&format!("{ALL}?groupBy=client&rankBy=sessions&limit=1"))
        .await;
    assert_eq!(groups(&largest.expect(200))[0].0, json!({"client": "10.1.0.1"}));
    for query in [
        "rankBy=colour",
        "groupBy=colour",
        "groupBy=node,",
        "groupBy=node,node",
        "fieldSelector=spec.colour%3Dred",
    ] {
        client.get(&format!("{ALL}?{query}")).await.expect(400);
    }
    client.get(&format!("{ALL}/one")).await.expect(404);
}

/// Node two has 2 500 busier clients than the one that leads the cluster's ranking through node one.
#[tokio::test]
async fn leading_group_has_its_sessions_of_every_node() {
    let (server, client) = start().await;
    let live = &server.cluster.live;
    for number in 0..2500 {
        let address = format!("10.2.{}.{}:1", number / 250, number % 250);
        live.add_with(2, &address, "10.0.0.1:5432", |_, row| row.rates = [100, 0]);
    }
    for port in 1..=7 {
        live.add(2, &format!("10.1.0.1:{port}"), "10.0.0.1:5432");
    }
    for rank in ["throughput", "sessions"] {
        let response = client.get(&format!("{ALL}?groupBy=client&rankBy={rank}")).await;
        let found = groups(&response.expect(200));
        assert_eq!((found.len(), &found[0]), (1000, &(json!({"client": "10.1.0.1"}), 9)));
        assert!(
            response.warnings()[0].contains("1503 more groups"),
            "{:?}",
            response.warnings()
        );
    }
}

#[tokio::test]
async fn list_skips_to_any_place_of_its_order() {
    let (server, client) = start().await;
    for rate in 1..=10_100 {
        (server.cluster.live).add_with(rate % 2 + 1, "10.3.0.1:1", "10.0.0.1:5432", |_, row| {
            row.rates = [rate, 0]
        });
    }
    let list = "/apis/guideway.dev/v1alpha1/sessions?fieldSelector=spec.client%3D10.3.0.1&sortBy=rate&limit=3";
    for (skip, rates) in [
        (0, &[1, 2, 3][..]),
        (9999, &[10_000, 10_001, 10_002]),
        (10_099, &[10_100]),
        (20_000, &[]),
    ] {
        let page = client.get(&format!("{list}&skip={skip}")).await.expect(200);
        let items = page["items"].as_array().expect("items").iter();
        let found = Vec::from_iter(items.map(|item| item["status"]["rates"]["bytesFromClient"].clone()));
        assert_eq!(found, rates);
        let left = page["metadata"]["remainingItemCount"].as_i64().unwrap_or(0);
        assert_eq!(left, (10_097 - skip).max(0));
    }
    client.get(&format!("{list}&skip=1000001")).await.expect(400);
}

#[tokio::test]
async fn every_answer_names_a_node_that_is_down() {
    let (server, client) = start().await;
    let (node, incarnation) = (NodeId(2), Incarnation(7));
    server.cluster.start_node(node, incarnation);
    server.cluster.apply(Command::NodeDown { node, incarnation });
    let own = ["sessions", "sessiongroups", "closedsessions", "servers"]
        .map(|plural| format!("/apis/guideway.dev/v1alpha1/{plural}"));
    for path in own.iter().map(String::as_str).chain(["/api/v1/events"]) {
        let warnings = client.get(path).await.warnings();
        assert!(
            warnings.iter().any(|text| text.contains("no response from two")),
            "{path}: {warnings:?}"
        );
    }
    for path in &own[..3] {
        let warnings = client
            .get(&format!("{path}?fieldSelector=spec.node%3Done"))
            .await
            .warnings();
        assert!(warnings.is_empty(), "{path}: {warnings:?}");
    }
}

#[tokio::test]
async fn unresponsive_node_causes_warning() {
    let (server, client) = start().await;
    server.cluster.live.silent.lock().expect("lock").push(NodeId(2));
    let response = client.get(ALL).await;
    assert_eq!(groups(&response.expect(200)).len(), 1);
    assert!(response.warnings()[0].contains("two"), "{:?}", response.warnings());
}
