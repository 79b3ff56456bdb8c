//! `Pool` and `PoolReview`: current and predicted table shares.

use serde_json::{Value, json};

use super::client::Client;
use super::manifests::{GATEWAYS, NAMESPACES, backend, gateway, namespace, route};
use crate::cluster::Server;

const POOLS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/pools";
const REVIEWS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/poolreviews";
const BACKENDS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/backends";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/tcproutes";

/// A route with 80% of its weight on two endpoints, and 20% on a third.
async fn start() -> (Server, Client) {
    let server = Server::start().await;
    let client = Client::new(server.address);
    client.post(GATEWAYS, &gateway("edge")).await.expect(201);
    client
        .post(BACKENDS, &backend("old", &["10.0.0.1:80", "10.0.0.2:80"]))
        .await
        .expect(201);
    client
        .post(BACKENDS, &backend("new", &["10.0.0.3:80"]))
        .await
        .expect(201);
    client.post(ROUTES, &weighted(80, 20)).await.expect(201);
    (server, client)
}

fn weighted(old: u32, new: u32) -> Value {
    let mut object = route("TCPRoute", "web", "old");
    let reference =
        |name: &str, weight: u32| json!({"group": "guideway.dev", "kind": "Backend", "name": name, "weight": weight});
    object["spec"]["rules"][0]["backendRefs"] = json!([reference("old", old), reference("new", new)]);
    object
}

fn review(object: Value) -> Value {
    let mut object = object;
    object["apiVersion"] = json!("gateway.networking.k8s.io/v1");
    json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "PoolReview",
        "metadata": {"name": "weights"},
        "spec": {"withObject": object},
    })
}

/// Rows as a percentage of the table.
fn percent(rows: &Value, of: &Value) -> u64 {
    let (rows, of) = (rows.as_u64().expect("a number"), of.as_u64().expect("a number"));
    (rows * 100 + of / 2) / of
}

#[tokio::test]
async fn pool_reports_rows_per_endpoint() {
    let (_server, client) = start().await;
    let pool = client.get(&format!("{POOLS}/tcproute.web.0")).await.expect(200);
    assert_eq!(
        (&pool["kind"], &pool["spec"]["route"]),
        (&json!("Pool"), &json!("default/web"))
    );
    assert_eq!(
        pool["spec"]["listeners"],
        json!([{"namespace": "default", "gateway": "edge", "name": "main"}])
    );
    let status = &pool["status"];
    let endpoints = status["endpoints"].as_array().expect("endpoints");
    let shares: Vec<(&str, &str, u64)> = endpoints
        .iter()
        .map(|one| {
            let text = |field: &str| one[field].as_str().expect("text");
            (text("endpoint"), text("origin"), percent(&one["rows"], &status["rows"]))
        })
        .collect();
    assert_eq!(
        shares,
        [
            ("10.0.0.1:80", "Backend/default/old", 40),
            ("10.0.0.2:80", "Backend/default/old", 40),
            ("10.0.0.3:80", "Backend/default/new", 20),
        ]
    );
    let sum: u64 = endpoints.iter().filter_map(|one| one["rows"].as_u64()).sum();
    assert_eq!(status["rows"], sum, "every row has an endpoint");
    let list = client.get(POOLS).await.expect(200);
    assert_eq!(
        (&list["items"][0]["spec"], &list["items"][0]["status"]),
        (&pool["spec"], &pool["status"])
    );
    client.get(&format!("{POOLS}/tcproute.web.1")).await.expect(404);
    client
        .get(&format!("{POOLS}?fieldSelector=spec.colour%3Dred"))
        .await
        .expect(400);
    let none = client
        .get(&format!("{POOLS}?fieldSelector=spec.route%3Ddefault/other"))
        .await
        .expect(200);
    assert_eq!(none["items"], json!([]));
}

#[tokio::test]
async fn invalid_ref_keeps_its_rows() {
    let (_server, client) = start().await;
    client.delete(&format!("{BACKENDS}/new")).await.expect(200);
    let pool = client.get(&format!("{POOLS}/tcproute.web.0")).await.expect(200);
    let rejected = &pool["status"]["rejected"][0];
    let next = percent(&rejected["nextRows"], &pool["status"]["rows"]);
    assert_eq!(next, 20, "{pool}");
    assert!(
        rejected["origin"].as_str().is_some_and(|origin| origin.contains("new")),
        "{pool}"
    );
}

#[tokio::test]
async fn review_predicts_weight_change() {
    let (server, client) = start().await;
    let before = server.cluster.state().revision();
    let response = client.post(REVIEWS, &review(weighted(50, 50))).await.expect(201);
    assert_eq!(server.cluster.state().revision(), before);
    let pools = response["status"]["pools"].as_array().expect("pools");
    assert_eq!(pools.len(), 1, "{response}");
    let pool = &pools[0];
    assert_eq!(
        (&pool["pool"], &pool["route"]),
        (&json!("tcproute.web.0"), &json!("default/web"))
    );
    assert!(percent(&pool["movedRows"], &pool["rows"]) >= 30, "{response}");
    let new = &pool["endpoints"][2];
    assert_eq!(new["endpoint"], "10.0.0.3:80");
    assert_eq!(
        [&new["rowsBefore"], &new["rowsAfter"]].map(|rows| percent(rows, &pool["rows"])),
        [20, 50]
    );
    let same = client.post(REVIEWS, &review(weighted(80, 20))).await.expect(201);
    assert_eq!(same["status"]["pools"], json!([]), "nothing would change");
}

#[tokio::test]
async fn invalid_review_is_rejected() {
    let (_server, client) = start().await;
    let mut nothing = review(weighted(1, 1));
    nothing["spec"] = json!({});
    let refused = client.post(REVIEWS, &nothing).await.expect(422);
    assert_eq!(refused["details"]["causes"][0]["field"], "spec.withObject");
    let mut wrong = review(weighted(1, 1));
    wrong["spec"]["withObject"]["spec"]["rules"] = json!("none");
    let refused = client.post(REVIEWS, &wrong).await.expect(422);
    let field = refused["details"]["causes"][0]["field"]
        .as_str()
        .expect("a field")
        .to_owned();
    assert!(field.starts_with("spec.withObject.spec.rules"), "{field}");
    let mut unknown = review(weighted(1, 1));
    unknown["spec"]["colour"] = json!("red");
    let refused = client
        .post(&format!("{REVIEWS}?fieldValidation=Strict"), &unknown)
        .await;
    assert!(refused.text.contains("spec.colour"), "{}", refused.text);
    refused.expect(400);
    // A review reports only on its own namespace.
    client.post(NAMESPACES, &namespace("shop")).await.expect(201);
    let elsewhere = "/apis/guideway.dev/v1alpha1/namespaces/shop/poolreviews";
    let response = client.post(elsewhere, &review(weighted(50, 50))).await.expect(201);
    assert_eq!(response["status"]["pools"], json!([]));
}
