//! A single node's lifecycle: init, traffic, restart and graceful shutdown.

use std::net::SocketAddr;

use guideway_chaos_tests::Addresses;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::node::{TestNode, by_address, echo, round_trip};
use crate::process::{Process, expect};
use crate::wait::until;

/// Starts a single-node cluster.
async fn solo(deadline: &str) -> (Addresses, TestNode, Process) {
    let block = Addresses::claim();
    let more = format!("shutdown.deadline = \"{deadline}\"");
    let node = TestNode::new("solo", block.host(1), &more);
    expect(0, ["init", "--config", &node.config()]).await;
    let process = node.run().await;
    (block, node, process)
}

#[tokio::test]
async fn node_serves_and_shuts_down_gracefully() {
    let (_block, node, mut process) = solo("500ms").await;
    let config = node.config();
    node.apply_route(by_address(echo().await)).await;
    let mut stream = node.session().await;
    until("the Gateway is programmed", async || {
        let gateway = node.gateway().await;
        let conditions = gateway["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let programmed = |condition: &Value| condition["type"] == "Programmed" && condition["status"] == "True";
        if conditions.iter().any(programmed) {
            Ok(())
        } else {
            Err(gateway["status"].to_string())
        }
    })
    .await;

    let (table, _) = expect(0, ["status", "--config", &config]).await;
    assert!(table.contains("solo") && table.contains("leader"), "{table}");
    assert!(table.contains("No listener has a problem."), "{table}");
    let (server, kubeconfig) = (node.client().server().to_owned(), node.kubeconfig());
    let asked = ["status", "-o", "json", "--server", &server, "--kubeconfig", &kubeconfig];
    let (json, _) = expect(0, asked).await;
    let report: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(report["nodes"][0]["name"], "solo", "{report}");
    assert_eq!(report["nodes"][0]["live"], true, "{report}");
    assert_eq!(report["nodes"][0]["sessions"], 1, "{report}");

    let page = node.metrics().await;
    for sample in [
        "guideway_node_ready 1",
        "guideway_build_info{version=",
        "guideway_process_open_fds ",
    ] {
        assert!(page.contains(sample), "{sample} is missing:\n{page}");
    }

    round_trip(&mut stream, "still here")
        .await
        .expect("the session is open");
    process.signal(Signal::TERM);
    let status = process.wait().await;
    assert_eq!(status.code(), Some(0), "{}", process.output());
    assert!(process.output().contains("sessions_closed=1"), "{}", process.output());
    round_trip(&mut stream, "too late")
        .await
        .expect_err("the session was closed at the deadline");

    let mut process = node.run().await;
    node.session().await;
    process.signal(Signal::INT);
    assert_eq!(process.wait().await.code(), Some(0), "{}", process.output());
}

#[tokio::test]
async fn shutdown_drains_until_second_signal() {
    let (_block, node, mut process) = solo("10m").await;
    node.apply_route(by_address(echo().await)).await;
    let mut stream = node.session().await;
    process.signal(Signal::TERM);
    until("/readyz fails", async || match node.probe("/readyz").await? {
        (200, text) => Err(text),
        _ => Ok(()),
    })
    .await;
    until("the listener is closed", async || {
        match TcpStream::connect(node.listener()).await {
            Ok(_) => Err("it accepts".to_owned()),
            Err(_) => Ok(()),
        }
    })
    .await;
    round_trip(&mut stream, "draining").await.expect("the session goes on");
    process.signal(Signal::TERM);
    assert_eq!(process.wait().await.code(), Some(1), "{}", process.output());
    assert!(process.output().contains("a second SIGTERM"), "{}", process.output());
}

#[tokio::test]
async fn route_to_management_socket_is_rejected() {
    let (block, node, process) = solo("0s").await;
    let metrics = SocketAddr::from((block.host(1), 7445));
    node.apply_route(by_address(metrics)).await;
    let mut stream = until("the listener is open", async || {
        let opened = TcpStream::connect(node.listener()).await;
        opened.map_err(|error| error.to_string())
    })
    .await;
    // It may have been closed before anything is sent.
    let _closed = stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.is_err();
    let mut answer = Vec::new();
    let _reset = stream.read_to_end(&mut answer).await.is_err();
    assert!(answer.is_empty(), "{}", String::from_utf8_lossy(&answer));
    until("the rejection is logged and counted", async || {
        let is_counted = node.metrics().await.contains("guideway_node_endpoints_refused 1");
        match process.output() {
            log if is_counted && log.contains("this node's own metrics.listen") => Ok(()),
            log => Err(log),
        }
    })
    .await;
}

#[tokio::test]
async fn port_of_a_host_service_is_reported_and_never_taken() {
    let (_block, node, mut process) = solo("0s").await;
    let config = node.config();
    let taken = TcpListener::bind(node.listener()).await.expect("the address is free");
    node.apply_route(by_address(echo().await)).await;
    let address = node.listener().to_string();
    until("status names node, address and errno", async || {
        let (table, _) = expect(0, ["status", "--config", &config]).await;
        let wanted = [
            "TCPRoute default/db: PortNotBound",
            "solo",
            &address,
            "EADDRINUSE",
            "guideway.dev/retry-bind",
        ];
        if wanted.iter().all(|text| table.contains(text)) {
            Ok(())
        } else {
            Err(table)
        }
    })
    .await;
    drop(taken);
    // As in a reboot in which the node starts before the service. It is ready only after it has tried its listeners.
    process.signal(Signal::KILL);
    process.wait().await;
    let _process = node.run().await;
    drop(
        TcpListener::bind(node.listener())
            .await
            .expect("the service can start again"),
    );

    let mut gateway = node.gateway().await;
    gateway["metadata"] = json!({"name": "db", "annotations": {"guideway.dev/retry-bind": "1"}});
    let manifest = format!("{config}.gateway.json");
    std::fs::write(&manifest, gateway.to_string()).expect("written");
    expect(0, ["apply", "--config", &config, "-f", &manifest]).await;
    node.session().await;
    until("the problem is gone", async || {
        let (table, _) = expect(0, ["status", "--config", &config]).await;
        if table.contains("No listener has a problem.") {
            Ok(())
        } else {
            Err(table)
        }
    })
    .await;
}

#[tokio::test]
async fn endpoint_hostname_is_resolved() {
    let (_block, node, mut process) = solo("0s").await;
    let endpoint = echo().await;
    node.apply_route(json!({"hostname": "localhost", "port": endpoint.port()}))
        .await;
    node.session().await;
    process.signal(Signal::TERM);
    process.wait().await;
    // The addresses are replicated: a start needs no resolver for them.
    let _process = node.run().await;
    node.session().await;
}
