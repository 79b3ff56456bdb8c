//! Watches of computed resources, which send the differences between polls.

use std::time::Duration;

use guideway_api::Limits;
use guideway_plan::NodeId;
use serde_json::{Value, json};

use super::client::{Client, Stream};
use crate::cluster::Server;

const GUIDEWAY_API: &str = "/apis/guideway.dev/v1alpha1";

async fn start() -> (Server, Client) {
    let limits = Limits {
        computed_watches: 2,
        look_interval: Duration::from_millis(10),
        ..Limits::default()
    };
    let server = Server::with_limits(limits).await;
    let client = Client::new(server.address);
    (server, client)
}

/// Returns the first matching event, skipping others.
async fn seek(watch: &mut Stream, wanted: impl Fn(&Value) -> bool) -> Value {
    loop {
        let event = watch.event().await.expect("the watch is still open");
        if wanted(&event) {
            return event;
        }
    }
}

fn is(event: &Value, kind: &str, name: &str) -> bool {
    event["type"] == kind && event["object"]["metadata"]["name"] == name
}

#[tokio::test]
async fn node_watch_sends_initial_state_then_changes() {
    let (server, client) = start().await;
    let mut watch = client.watch(&format!("{GUIDEWAY_API}/nodes?watch=true")).await;
    let first = watch.expect("ADDED", "one").await;
    assert_eq!(first["object"]["kind"], "Node");
    assert_eq!(
        first["object"],
        client.get(&format!("{GUIDEWAY_API}/nodes/one")).await.expect(200)
    );
    server.cluster.join("two");
    seek(&mut watch, |event| is(event, "ADDED", "two")).await;
    server.cluster.join("three");
    // The applied index is part of a node's status.
    seek(&mut watch, |event| is(event, "MODIFIED", "one")).await;
    let mut named = client.watch(&format!("{GUIDEWAY_API}/nodes/two?watch=true")).await;
    named.expect("ADDED", "two").await;
}

/// Only the first selector is authorized, so a second must not widen the selection.
#[tokio::test]
async fn repeated_selector_uses_first_value() {
    let (server, client) = start().await;
    server.cluster.join("two");
    let selectors = "fieldSelector=metadata.name=two&fieldSelector=metadata.name!=three";
    let mut watch = client
        .watch(&format!("{GUIDEWAY_API}/nodes?watch=true&{selectors}"))
        .await;
    watch.expect("ADDED", "two").await;
    server.cluster.join("four");
    server.cluster.join("five");
    let changed = watch.event().await.expect("the watch is still open");
    assert!(is(&changed, "MODIFIED", "two"), "{changed}");
}

#[tokio::test]
async fn vanished_object_emits_deleted() {
    let (server, client) = start().await;
    let session = server.cluster.live.add(1, "10.1.0.1:1001", "10.0.0.1:80");
    let mut watch = client
        .watch(&format!("{GUIDEWAY_API}/sessiongroups?watch=true&groupBy=client"))
        .await;
    watch.expect("ADDED", "10.1.0.1").await;
    server.cluster.live.end(&session, "client_fin");
    watch.expect("DELETED", "10.1.0.1").await;
}

#[tokio::test]
async fn bookmarks_carry_warnings() {
    let (server, client) = start().await;
    server.cluster.join("two");
    server.cluster.live.add(1, "10.1.0.1:1001", "10.0.0.1:80");
    server.cluster.live.silent.lock().expect("lock").push(NodeId(2));
    let query = "watch=true&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let mut watch = client.watch(&format!("{GUIDEWAY_API}/sessiongroups?{query}")).await;
    seek(&mut watch, |event| event["type"] == "ADDED").await;
    let annotations = |bookmark: &Value| bookmark["object"]["metadata"]["annotations"].clone();
    let missing = "no response from two: their sessions are missing";
    let first = watch.event().await.expect("a bookmark");
    assert_eq!(
        annotations(&first),
        json!({"k8s.io/initial-events-end": "true", "guideway.dev/warnings": missing})
    );
    let next = watch.event().await.expect("a bookmark");
    assert_eq!(
        (&next["type"], annotations(&next)),
        (&"BOOKMARK".into(), json!({"guideway.dev/warnings": missing}))
    );
}

#[tokio::test]
async fn nonzero_resource_version_returns_410() {
    let (_server, client) = start().await;
    let list = client.get(&format!("{GUIDEWAY_API}/nodes")).await.expect(200);
    assert_eq!(list["metadata"]["resourceVersion"], "0");
    let mut watch = client
        .watch(&format!("{GUIDEWAY_API}/nodes?watch=true&resourceVersion=0"))
        .await;
    watch.expect("ADDED", "one").await;
    let refused = client
        .get(&format!("{GUIDEWAY_API}/nodes?watch=true&resourceVersion=3"))
        .await
        .expect(410);
    let message = refused["message"].as_str().expect("text");
    assert!(message.contains("watch from 0"), "{message}");
    // An invalid query is an HTTP error instead of a watch event.
    let colours = client
        .get(&format!("{GUIDEWAY_API}/sessiongroups?watch=true&groupBy=colour"))
        .await;
    colours.expect(400);
}

#[tokio::test]
async fn identical_watches_share_a_poller() {
    let (_server, client) = start().await;
    let nodes = format!("{GUIDEWAY_API}/nodes?watch=true");
    let mut watches = Vec::new();
    for query in ["", "&resourceVersion=0", "&allowWatchBookmarks=true&timeoutSeconds=60"] {
        let mut watch = client.watch(&format!("{nodes}{query}")).await;
        watch.expect("ADDED", "one").await;
        watches.push(watch);
    }
    watches.push(client.watch("/api/v1/events?watch=true").await);
    // The server is at its limit of two pollers.
    let refused = client
        .get(&format!("{GUIDEWAY_API}/pools?watch=true"))
        .await
        .expect(429);
    let message = refused["message"].as_str().expect("text");
    assert!(message.contains("2 distinct watches"), "{message}");
}
