//! `SessionGroup`: aggregated sessions.

use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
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
    // The first snapshot reports the mean over the sessions' ten seconds.
    assert_eq!(
        (
            &status["rates"]["bytesFromClient"],
            &status["rates"]["bytesFromEndpoint"]
        ),
        (&json!(200), &json!(600))
    );
    assert_eq!(status["rates"]["measuredMilliseconds"], Value::Null);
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
    assert!(few.warnings()[0].contains("2 more groups"), "{:?}", few.warnings());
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

#[tokio::test]
async fn snapshot_is_cached_between_requests() {
    let (server, client) = start().await;
    assert_eq!(
        groups(&client.get(&format!("{ALL}?groupBy=protocol")).await.expect(200)).len(),
        2
    );
    server.cluster.live.add(1, "10.1.0.9:1009", "10.0.0.9:5432");
    let again = client.get(&format!("{ALL}?groupBy=endpoint")).await.expect(200);
    let known = groups(&again)
        .iter()
        .any(|(spec, _)| spec["endpoint"] == "10.0.0.9:5432");
    // On a busy machine the cache may have expired, which the measurement interval then shows.
    let measured = again["items"][0]["status"]["rates"]["measuredMilliseconds"].as_u64();
    assert_eq!(known, measured.is_some_and(|over| over >= 1000), "{again}");
}

#[tokio::test]
async fn unresponsive_node_causes_warning() {
    let (server, client) = start().await;
    server.cluster.live.silent.lock().expect("lock").push(NodeId(2));
    let response = client.get(ALL).await;
    assert_eq!(groups(&response.expect(200)).len(), 1);
    assert!(response.warnings()[0].contains("two"), "{:?}", response.warnings());
}
