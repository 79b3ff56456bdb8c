//! `dryRun=All`: every write responds as usual but persists nothing.

use guideway_plan::NodeId;
use guideway_state::impact::EffectCounts;
use serde_json::json;

use super::client::Client;
use super::manifests::{GATEWAYS, SERVICES, backend, gateway, route, service};
use crate::cluster::Server;

const BACKENDS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/backends";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/tcproutes";

#[tokio::test]
async fn dry_run_persists_nothing() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let created = client.post(SERVICES, &service("db", "pg")).await.expect(201);
    let before = server.cluster.state().revision();
    let path = format!("{SERVICES}/db");

    let other = client
        .post(&format!("{SERVICES}?dryRun=All"), &service("other", "x"))
        .await
        .expect(201);
    assert!(other["metadata"]["uid"].is_string());
    let taken = client
        .post(&format!("{SERVICES}?dryRun=All"), &service("db", "x"))
        .await
        .expect(409);
    assert_eq!(taken["reason"], "AlreadyExists");

    let mut changed = created.clone();
    changed["spec"]["ports"][0]["port"] = json!(9);
    let updated = client.put(&format!("{path}?dryRun=All"), &changed).await.expect(200);
    assert_eq!(updated["spec"]["ports"][0]["port"], 9);
    let patch = json!({ "metadata": { "labels": { "x": "y" } } });
    let patched = client
        .patch("merge", &format!("{path}?dryRun=All"), &patch)
        .await
        .expect(200);
    assert_eq!(patched["metadata"]["labels"]["x"], "y");
    client.delete(&format!("{path}?dryRun=All")).await.expect(200);

    assert_eq!(client.get(&path).await.expect(200), created);
    assert_eq!(server.cluster.state().revision(), before);
    client.delete(&format!("{path}?dryRun=Most")).await.expect(400);
}

/// Dry-runs the removal of one of a route's three endpoints.
#[tokio::test]
async fn traffic_impact_is_a_warning() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    server.cluster.join("two");
    client.post(GATEWAYS, &gateway("edge")).await.expect(201);
    let three = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];
    client.post(BACKENDS, &backend("db", &three)).await.expect(201);
    let created = client
        .post(&format!("{ROUTES}?dryRun=All"), &route("TCPRoute", "db", "db"))
        .await;
    created.expect(201);
    client.post(ROUTES, &route("TCPRoute", "db", "db")).await.expect(201);
    let live = &server.cluster.live;
    *live.counts.lock().expect("lock") = vec![
        (
            NodeId(1),
            EffectCounts {
                reset: 0,
                stays: 7,
                moved: 3,
                pinned: 12,
                closed: 1,
                closed_at_deadline: 0,
            },
        ),
        (
            NodeId(2),
            EffectCounts {
                stays: 9,
                ..EffectCounts::default()
            },
        ),
    ];
    live.dry_runs.lock().expect("lock").clear();

    let path = format!("{BACKENDS}/db?dryRun=All");
    let fewer = json!({ "spec": { "endpoints": [{ "ip": "10.0.0.1", "port": 1 }, { "ip": "10.0.0.2", "port": 1 }] } });
    let dry_run = client.patch("merge", &path, &fewer).await;
    dry_run.expect(200);
    let warnings = dry_run.warnings();
    assert_eq!(
        warnings[0],
        "299 - \"on node one: 3 active sessions would move to another endpoint, 12 be pinned, 1 be closed\""
    );
    assert!(warnings[1].starts_with("299 - \"default/db: 3"), "{warnings:?}");
    assert!(
        warnings[1].contains("% of new connections would move to another endpoint"),
        "{warnings:?}"
    );
    assert!(warnings[1].ends_with("; 10.0.0.3:1 would leave\""), "{warnings:?}");
    assert_eq!(warnings.len(), 2);
    let asked = live.dry_runs.lock().expect("lock").clone();
    assert_eq!(asked.len(), 1);
    assert_eq!(asked[0].commands.len(), 1);
    assert!(asked[0].before.listeners != asked[0].after.listeners);

    live.silent.lock().expect("lock").push(NodeId(2));
    let deleted = client.delete(&format!("{ROUTES}?dryRun=All")).await;
    deleted.expect(200);
    let text = deleted.warnings().join("\n");
    assert!(
        text.contains("no response from two: the impact on their active sessions is unknown"),
        "{text}"
    );
    assert!(text.contains("default/db: would no longer receive traffic"), "{text}");
    let one = client.delete(&format!("{ROUTES}/db?dryRun=All")).await;
    assert!(one.warnings().join("\n").contains("would no longer receive traffic"));
}

/// A node Drain changes no table, but closes the node's remaining sessions.
#[tokio::test]
async fn drain_warns_about_closes_at_deadline() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    server.cluster.join("two");
    let counts = EffectCounts {
        stays: 3,
        closed_at_deadline: 7,
        ..EffectCounts::default()
    };
    *server.cluster.live.counts.lock().expect("lock") = vec![(NodeId(2), counts)];
    let drain = |at_deadline: &str| {
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": "two"},
            "spec": {"target": {"node": {"name": "two"}}, "deadline": "1h", "atDeadline": at_deadline, "force": true},
        })
    };
    let path = "/apis/guideway.dev/v1alpha1/drains?dryRun=All";
    let dry_run = client.post(path, &drain("Close")).await;
    let expected = "299 - \"on node two: 0 active sessions would move to another endpoint, 0 be pinned, 0 be closed, 7 be \
                    closed at the deadline\"";
    assert_eq!(dry_run.warnings(), [expected]);
    dry_run.expect(201);
    let kept = client.post(path, &drain("Keep")).await;
    assert!(matches!(&kept.warnings()[..], [only] if only.contains("closes no session")));
}

#[tokio::test]
async fn no_impact_skips_warnings_and_node_queries() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    client.post(GATEWAYS, &gateway("edge")).await.expect(201);
    let label = json!({ "metadata": { "labels": { "a": "b" } } });
    let dry_run = client
        .patch("merge", &format!("{GATEWAYS}/edge?dryRun=All"), &label)
        .await;
    dry_run.expect(200);
    let unused = client
        .post(&format!("{SERVICES}?dryRun=All"), &service("db", "pg"))
        .await;
    unused.expect(201);
    assert_eq!((dry_run.warnings(), unused.warnings()), (vec![], vec![]));
    assert!(server.cluster.live.dry_runs.lock().expect("lock").is_empty());
}
