//! Watches of what is computed: they tell what differs between two looks.

use std::time::Duration;

use guideway_api::Limits;
use guideway_model::NodeId;
use serde_json::{Value, json};

use super::client::{Client, Stream};
use crate::cluster::Server;

const OWN: &str = "/apis/guideway.dev/v1alpha1";

async fn start() -> (Server, Client) {
    let limits = Limits {
        looks: 2,
        look_interval: Duration::from_millis(10),
        ..Limits::default()
    };
    let server = Server::with_limits(limits).await;
    let client = Client::new(server.address);
    (server, client)
}

/// The first event that is like that; looks between may tell of other things.
async fn seek(watch: &mut Stream, wanted: impl Fn(&Value) -> bool) -> Value {
    loop {
        let event = watch.event().await.expect("the watch goes on");
        if wanted(&event) {
            return event;
        }
    }
}

fn is(event: &Value, kind: &str, name: &str) -> bool {
    event["type"] == kind && event["object"]["metadata"]["name"] == name
}

#[tokio::test]
async fn nodes_are_there_first_and_then_told_as_they_change() {
    let (server, client) = start().await;
    let mut watch = client.watch(&format!("{OWN}/nodes?watch=true")).await;
    let first = watch.expect("ADDED", "one").await;
    assert_eq!(first["object"]["kind"], "Node");
    assert_eq!(
        first["object"],
        client.get(&format!("{OWN}/nodes/one")).await.expect(200)
    );
    server.cluster.join("two");
    seek(&mut watch, |event| is(event, "ADDED", "two")).await;
    server.cluster.join("three");
    // What is applied is a figure of the node.
    seek(&mut watch, |event| is(event, "MODIFIED", "one")).await;
    let mut named = client.watch(&format!("{OWN}/nodes/two?watch=true")).await;
    named.expect("ADDED", "two").await;
}

/// Rights are looked up for the first selector: another one must not widen what it selects.
#[tokio::test]
async fn of_two_selectors_the_first_counts() {
    let (server, client) = start().await;
    server.cluster.join("two");
    let selectors = "fieldSelector=metadata.name=two&fieldSelector=metadata.name!=three";
    let mut watch = client.watch(&format!("{OWN}/nodes?watch=true&{selectors}")).await;
    watch.expect("ADDED", "two").await;
    server.cluster.join("four");
    server.cluster.join("five");
    let changed = watch.event().await.expect("the watch goes on");
    assert!(is(&changed, "MODIFIED", "two"), "{changed}");
}

#[tokio::test]
async fn what_is_not_there_any_more_is_deleted() {
    let (server, client) = start().await;
    let session = server.cluster.live.add(1, "10.1.0.1:1001", "10.0.0.1:80");
    let mut watch = client
        .watch(&format!("{OWN}/sessiongroups?watch=true&groupBy=client"))
        .await;
    watch.expect("ADDED", "10.1.0.1").await;
    server.cluster.live.end(&session, "client_fin");
    watch.expect("DELETED", "10.1.0.1").await;
}

#[tokio::test]
async fn each_look_ends_in_a_bookmark_that_says_what_is_missing() {
    let (server, client) = start().await;
    server.cluster.join("two");
    server.cluster.live.add(1, "10.1.0.1:1001", "10.0.0.1:80");
    server.cluster.live.silent.lock().expect("lock").push(NodeId(2));
    let query = "watch=true&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let mut watch = client.watch(&format!("{OWN}/sessiongroups?{query}")).await;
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
async fn there_is_no_past_to_go_on_from() {
    let (_server, client) = start().await;
    let list = client.get(&format!("{OWN}/nodes")).await.expect(200);
    assert_eq!(list["metadata"]["resourceVersion"], "0");
    let mut watch = client.watch(&format!("{OWN}/nodes?watch=true&resourceVersion=0")).await;
    watch.expect("ADDED", "one").await;
    let refused = client
        .get(&format!("{OWN}/nodes?watch=true&resourceVersion=3"))
        .await
        .expect(410);
    let message = refused["message"].as_str().expect("text");
    assert!(message.contains("watch from 0"), "{message}");
    // What cannot be selected is an answer, not an event.
    let colours = client
        .get(&format!("{OWN}/sessiongroups?watch=true&groupBy=colour"))
        .await;
    colours.expect(400);
}

#[tokio::test]
async fn who_watches_the_same_shares_the_looks() {
    let (_server, client) = start().await;
    let nodes = format!("{OWN}/nodes?watch=true");
    let mut watches = Vec::new();
    for query in ["", "&resourceVersion=0", "&allowWatchBookmarks=true&timeoutSeconds=60"] {
        let mut watch = client.watch(&format!("{nodes}{query}")).await;
        watch.expect("ADDED", "one").await;
        watches.push(watch);
    }
    watches.push(client.watch("/api/v1/events?watch=true").await);
    // Two questions are open, which is the limit of this server.
    let refused = client.get(&format!("{OWN}/pools?watch=true")).await.expect(429);
    let message = refused["message"].as_str().expect("text");
    assert!(message.contains("2 distinct watches"), "{message}");
}
