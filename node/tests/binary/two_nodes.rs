//! Two nodes: joining, removal, and starting without quorum.

use guideway_chaos_tests::Addresses;
use rustix::process::Signal;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::node::{TestNode, by_address, echo, pair, round_trip};
use crate::process::{Process, expect, join};
use crate::wait::until;

async fn voters(node: &TestNode) {
    until("both nodes vote", async || {
        let nodes = node.client().get("/apis/guideway.dev/v1alpha1/nodes").await;
        let nodes = nodes.map_err(|error| error.to_string())?;
        let items = nodes["items"].as_array().cloned().unwrap_or_default();
        let learners = items.iter().filter(|node| node["status"]["role"] == "learner").count();
        match (items.len(), learners) {
            (2, 0) => Ok(()),
            _ => Err(Value::from(items).to_string()),
        }
    })
    .await;
}

async fn end(mut process: Process) -> String {
    process.signal(Signal::TERM);
    assert_eq!(process.wait().await.code(), Some(0), "{}", process.output());
    process.output()
}

#[tokio::test]
async fn stale_start_serves_but_is_not_ready() {
    let block = Addresses::claim();
    let more = "start.wait = \"300ms\"\nshutdown.deadline = \"0s\"";
    let (one, two) = (
        TestNode::new("one", block.host(1), more),
        TestNode::new("two", block.host(2), more),
    );
    expect(0, ["init", "--config", &one.config()]).await;
    let first = one.run().await;
    let (out, _) = join(0, &two.config(), &one.config()).await;
    assert!(out.contains("two is node 2"), "{out}");
    let second = two.run().await;
    voters(&one).await;
    one.apply_route(by_address(echo().await)).await;
    one.session().await;
    two.session().await;
    let output = end(first).await;
    assert!(output.contains("transferred leadership to=two"), "{output}");
    end(second).await;

    let second = two.start();
    let mut stream = two.session().await;
    round_trip(&mut stream, "without a leader")
        .await
        .expect("the session is open");
    let (status, text) = two.probe("/readyz").await.expect("the API answers");
    assert_eq!(status, 503, "{text}");
    assert!(text.contains("[-]caught-up failed"), "{text}");
    assert!(second.output().contains("stale: "), "{}", second.output());
    let (table, _) = expect(0, ["status", "--config", &two.config()]).await;
    assert!(table.contains("one") && table.contains("two"), "{table}");

    let first = one.run().await;
    until("the waiting node is ready", async || {
        match two.probe("/readyz").await? {
            (200, _) => Ok(()),
            (_, text) => Err(text),
        }
    })
    .await;
    assert!(second.output().contains("no longer stale"), "{}", second.output());
    round_trip(&mut stream, "with one")
        .await
        .expect("the session lived through it");
    end(second).await;
    end(first).await;
}

#[tokio::test]
async fn node_is_removed_by_name() {
    let block = Addresses::claim();
    let [(one, first), (_two, _second)] = pair(&block).await;
    voters(&one).await;
    let (_, err) = expect(6, ["remove", "three", "--config", &one.config()]).await;
    assert!(err.contains("no node named \"three\""), "{err}");
    let (out, _) = expect(0, ["remove", "two", "--config", &one.config()]).await;
    assert!(out.starts_with("Removed node two "), "{out}");
    until("one member is left", async || {
        let nodes = one.client().get("/apis/guideway.dev/v1alpha1/nodes").await;
        let nodes = nodes.map_err(|error| error.to_string())?;
        match nodes["items"].as_array().map(Vec::as_slice) {
            Some([node]) if node["metadata"]["name"] == "one" => Ok(()),
            _ => Err(nodes.to_string()),
        }
    })
    .await;
    end(first).await;
}

#[tokio::test]
async fn duplicate_node_name_is_rejected() {
    let block = Addresses::claim();
    let (one, other) = (
        TestNode::new("same", block.host(1), ""),
        TestNode::new("same", block.host(2), ""),
    );
    expect(0, ["init", "--config", &one.config()]).await;
    let process = one.run().await;
    let (_, err) = join(6, &other.config(), &one.config()).await;
    assert!(err.contains(&format!("join through {}", one.peer())), "{err}");
    assert!(err.contains("has a node named same already"), "{err}");
    end(process).await;
}

#[tokio::test]
async fn catch_up_blocks_listeners_but_not_signals() {
    let block = Addresses::claim();
    let (one, two) = (
        TestNode::new("one", block.host(1), "shutdown.deadline = \"0s\""),
        TestNode::new("two", block.host(2), "start.wait = \"10m\""),
    );
    expect(0, ["init", "--config", &one.config()]).await;
    let first = one.run().await;
    join(0, &two.config(), &one.config()).await;
    let second = two.run().await;
    voters(&one).await;
    one.apply_route(by_address(echo().await)).await;
    two.session().await;
    end(second).await;
    end(first).await;

    let second = two.start();
    until("the node has opened its log", async || {
        let output = second.output();
        if output.contains("opened the Raft log") {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
    assert!(two.metrics().await.contains("guideway_node_ready 0"));
    for address in [
        two.listener().to_string(),
        two.client().server().replace("https://", ""),
    ] {
        TcpStream::connect(&address).await.expect_err("nothing listens yet");
    }
    let output = end(second).await;
    assert!(output.contains("stopped during startup"), "{output}");
}
