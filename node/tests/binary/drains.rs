//! Endpoint and node drains, through the API.

use guideway_chaos_tests::Addresses;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::node::{TestNode, by_address, echo, pair, round_trip};
use crate::process::expect;
use crate::wait::until;

const DRAINS: &str = "/apis/guideway.dev/v1alpha1/drains";
const BACKEND: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/backends/db";

async fn create(node: &TestNode, name: &str, spec: Value) {
    let drain = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": name}, "spec": spec
    });
    node.client().post(DRAINS, &drain).await.expect("the Drain is valid");
}

async fn status(node: &TestNode, name: &str) -> Value {
    let drain = node.client().get(&format!("{DRAINS}/{name}")).await.expect("exists");
    drain["status"].clone()
}

/// The endpoint of a client's session.
async fn endpoint_of(node: &TestNode, stream: &TcpStream) -> String {
    let client = stream.local_addr().expect("connected");
    let path = format!("/apis/guideway.dev/v1alpha1/sessions?fieldSelector=client%3D{client}");
    let list = node.client().get(&path).await.expect("sessions are listed");
    list["items"][0]["spec"]["endpoint"]
        .as_str()
        .expect("an endpoint")
        .to_owned()
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
async fn deadline_closes_only_drained_sessions() {
    let block = Addresses::claim();
    let node = TestNode::new("solo", block.host(1), "shutdown.deadline = \"0s\"");
    expect(0, ["init", "--config", &node.config()]).await;
    let mut process = node.run().await;
    let (drained, kept) = (echo().await, echo().await);
    node.apply_route(by_address(drained)).await;
    let backend = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Backend", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"endpoints": [by_address(drained), by_address(kept)]}
    });
    let mut at_drained = Vec::new();
    for _ in 0..8 {
        at_drained.push(node.session().await);
    }
    node.client()
        .put(BACKEND, &backend)
        .await
        .expect("the Backend is valid");
    let mut at_kept = until("a session goes to the new endpoint", async || {
        let stream = node.session().await;
        let endpoint = endpoint_of(&node, &stream).await;
        if endpoint == kept.to_string() {
            Ok(stream)
        } else {
            Err(endpoint)
        }
    })
    .await;

    let target = json!({"endpoint": {"ip": drained.ip(), "port": drained.port()}});
    create(
        &node,
        "one",
        json!({"target": target, "deadline": "1h", "atDeadline": "Close"}),
    )
    .await;
    until("the remaining sessions are reported", async || {
        let status = status(&node, "one").await;
        let left = status["remaining"][0]["sessions"].as_u64().unwrap_or_default();
        if left >= 8 && status["phase"] == "Draining" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
    for stream in &mut at_drained {
        round_trip(stream, "before the deadline")
            .await
            .expect("the session is open");
    }
    node.client().delete(&format!("{DRAINS}/one")).await.expect("cancelled");

    create(
        &node,
        "two",
        json!({"target": target, "deadline": "1s", "atDeadline": "Close"}),
    )
    .await;
    until("no session is left", async || {
        let status = status(&node, "two").await;
        if status["phase"] == "Drained" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
    for stream in &mut at_drained {
        round_trip(stream, "after the deadline")
            .await
            .expect_err("the session was closed");
    }
    round_trip(&mut at_kept, "not drained")
        .await
        .expect("the session is open");
    // A worker publishes its counts after the round in which it has closed the sessions.
    until("the closes are counted", async || {
        let metrics = node.metrics().await;
        metrics.contains("reason=\"drained\"").then_some(()).ok_or(metrics)
    })
    .await;
    process.signal(Signal::TERM);
    assert_eq!(process.wait().await.code(), Some(0), "{}", process.output());
}

#[tokio::test]
async fn draining_node_gives_up_readiness_and_leadership() {
    let block = Addresses::claim();
    let [(one, mut first), (two, mut second)] = pair(&block).await;
    let role = async |name: &str| {
        let node = two
            .client()
            .get(&format!("/apis/guideway.dev/v1alpha1/nodes/{name}"))
            .await;
        node.map(|node| node["status"]["role"].as_str().unwrap_or_default().to_owned())
            .map_err(|error| error.to_string())
    };
    until("both vote", async || {
        match (role("one").await?.as_str(), role("two").await?.as_str()) {
            ("leader", "follower") => Ok(()),
            (one, two) => Err(format!("{one}, {two}")),
        }
    })
    .await;

    create(&two, "replace-one", json!({"target": {"node": {"name": "one"}}})).await;
    until("the other leads", async || match role("two").await?.as_str() {
        "leader" => Ok(()),
        role => Err(role.to_owned()),
    })
    .await;
    until("/readyz fails", async || match one.probe("/readyz").await? {
        (503, text) if text.contains("[-]not-draining failed") => Ok(()),
        (_, text) => Err(text),
    })
    .await;
    until("status shows the drain on that node alone", async || {
        let (table, _) = expect(0, ["status", "--config", &two.config()]).await;
        let last = |name| {
            table
                .lines()
                .find(|line| line.starts_with(name))?
                .split_whitespace()
                .last()
        };
        match [last("NAME"), last("one"), last("two")] {
            [Some("DRAIN"), Some("Drained"), Some("-")] => Ok(()),
            _ => Err(table.clone()),
        }
    })
    .await;
    two.client()
        .delete(&format!("{DRAINS}/replace-one"))
        .await
        .expect("cancelled");
    until("/readyz succeeds", async || match one.probe("/readyz").await? {
        (200, _) => Ok(()),
        (_, text) => Err(text),
    })
    .await;
    for process in [&mut first, &mut second] {
        process.signal(Signal::TERM);
        assert_eq!(process.wait().await.code(), Some(0), "{}", process.output());
    }
}
