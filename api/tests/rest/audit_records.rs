//! `AuditRecord`: pagination, selectors and warnings across nodes. `roles.rs` tests authorization.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use guideway_api::{AuditConfig, AuditLog, Limits, Transport};
use guideway_plan::{Incarnation, NodeId};
use serde_json::{Value, json};

use super::client::{Client, DEADLINE};
use crate::cluster::{MemoryCluster, Server};

const RECORDS: &str = "/apis/guideway.dev/v1alpha1/auditrecords";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Starts a node's server, and registers its audit log with the cluster.
async fn node(cluster: &Arc<MemoryCluster>, number: u64, name: &str, directory: &Path) -> Server {
    cluster.start_node(NodeId(number), Incarnation(number));
    let audit = AuditLog::open(AuditConfig {
        path: directory.join(name),
        max_bytes: 1000,
        kept_files: 20,
        queue: 16,
        timeout: Duration::from_secs(30),
        node: name.to_owned(),
    });
    let audit = audit.expect("opened");
    cluster
        .audits
        .lock()
        .expect("lock")
        .push((NodeId(number), audit.clone()));
    Server::with(Arc::clone(cluster), Limits::default(), Transport::Plain, audit).await
}

async fn create(client: &Client, name: &str) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    client.post(MAPS, &map).await.expect(201);
}

/// Returns `field` of every record. Waits for `count` records, because they are written after the response.
async fn all(client: &Client, query: &str, count: usize, field: &str) -> Vec<String> {
    let whole = async {
        loop {
            let found = pages(client, query).await;
            if found.len() >= count {
                return found;
            }
            tokio::task::yield_now().await;
        }
    };
    let found = tokio::time::timeout(DEADLINE, whole).await.expect("they are written");
    let texts = found.iter().map(|record| record[field].as_str().unwrap_or_default());
    texts.map(str::to_owned).collect()
}

async fn pages(client: &Client, query: &str) -> Vec<Value> {
    let (mut found, mut more) = (Vec::new(), String::new());
    loop {
        let page = client.get(&format!("{RECORDS}?{query}{more}")).await.expect(200);
        found.extend(page["items"].as_array().expect("items").iter().cloned());
        match page["metadata"]["continue"].as_str() {
            Some(token) => more = format!("&continue={token}"),
            None => return found,
        }
    }
}

#[tokio::test]
async fn records_are_merged_paged_and_filtered() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = Arc::new(MemoryCluster::new());
    cluster.join("two");
    let one = node(&cluster, 1, "one", directory.path()).await;
    let two = node(&cluster, 2, "two", directory.path()).await;
    let clients = [Client::new(one.address), Client::new(two.address)];
    for number in 0..24 {
        create(&clients[number % 2], &format!("m{number}")).await;
    }
    clients[1].delete(&format!("{MAPS}/gone")).await.expect(404);
    let root = &clients[0];
    for limit in [1, 7, 500] {
        let times = all(root, &format!("limit={limit}"), 25, "time").await;
        assert_eq!(times.len(), 25, "each record appears once");
        assert!(times.is_sorted_by(|newer, older| newer >= older), "{times:?}");
    }
    assert!(directory.path().join("one.2").exists(), "the log was rotated");
    let of_one = all(root, "limit=5&fieldSelector=node=one", 12, "name").await;
    let even: Vec<String> = (0..12).rev().map(|half| format!("m{}", half * 2)).collect();
    assert_eq!(of_one, even, "in the order of its log");
    for (selector, names) in [
        ("name=m3", "m3"),
        ("outcome=failed,verb=delete", "gone"),
        ("resource=configmaps,outcome!=done,since=1h", "gone"),
        ("code=404,source=127.0.0.1,user=root,namespace=default", "gone"),
        ("user=jane", ""),
        ("since=2999-01-01T00:00:00Z", ""),
    ] {
        let found = all(root, &format!("fieldSelector={selector}"), 0, "name").await;
        assert_eq!(found.join(" "), names, "{selector}");
    }
    let record = &pages(root, "fieldSelector=name=m3").await[0];
    assert_eq!(
        (&record["kind"], &record["node"]),
        (&json!("AuditRecord"), &json!("two"))
    );
    assert_eq!(record["metadata"]["creationTimestamp"], record["time"]);
    for wrong in [
        "fieldSelector=since!=1h",
        "fieldSelector=since=soon",
        "fieldSelector=colour=red",
        "continue=x",
    ] {
        root.get(&format!("{RECORDS}?{wrong}")).await.expect(400);
    }
}

#[tokio::test]
async fn unresponsive_and_disabled_nodes_cause_warnings() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = Arc::new(MemoryCluster::new());
    for name in ["two", "three", "four"] {
        cluster.join(name);
    }
    let one = node(&cluster, 1, "one", directory.path()).await;
    cluster.start_node(NodeId(2), Incarnation(2));
    cluster.start_node(NodeId(3), Incarnation(3));
    cluster.audits.lock().expect("lock").push((NodeId(3), AuditLog::off()));
    let root = Client::new(one.address);
    create(&root, "m").await;
    assert_eq!(all(&root, "", 1, "name").await, ["m"]);
    let warnings = root.get(RECORDS).await.warnings();
    for (warning, part) in warnings
        .iter()
        .zip(["no response from two, four", "disabled on three", "since=168h"])
    {
        assert!(warning.contains(part), "{warnings:?}");
    }
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    let asked = root.get(&format!("{RECORDS}?fieldSelector=since=1h")).await.warnings();
    assert_eq!(asked.len(), 2, "an explicit since gets no hint: {asked:?}");
}
