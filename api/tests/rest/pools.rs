//! `Pool` and `PoolReview`: whose the rows are, and whose they would be.

use serde_json::{Value, json};

use super::client::Client;
use super::manifests::{GATEWAYS, NAMESPACES, backend, gateway, namespace, route};
use crate::cluster::Server;

const POOLS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/pools";
const REVIEWS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/poolreviews";
const BACKENDS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/backends";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/tcproutes";

/// A route with four fifths of its weight at two endpoints, and one at another.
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

/// Rows in hundredths of the table.
fn percent(rows: &Value, of: &Value) -> u64 {
    let (rows, of) = (rows.as_u64().expect("a number"), of.as_u64().expect("a number"));
    (rows * 100 + of / 2) / of
}

#[tokio::test]
async fn a_pool_says_how_many_rows_each_endpoint_has() {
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
    assert_eq!(status["rows"], sum, "every row leads somewhere");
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
async fn an_invalid_ref_keeps_its_rows_and_is_named() {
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
async fn a_review_says_what_other_weights_would_move_and_keeps_nothing() {
    let (server, client) = start().await;
    let before = server.cluster.state().revision();
    let answer = client.post(REVIEWS, &review(weighted(50, 50))).await.expect(201);
    assert_eq!(server.cluster.state().revision(), before);
    let pools = answer["status"]["pools"].as_array().expect("pools");
    assert_eq!(pools.len(), 1, "{answer}");
    let pool = &pools[0];
    assert_eq!(
        (&pool["pool"], &pool["route"]),
        (&json!("tcproute.web.0"), &json!("default/web"))
    );
    assert!(percent(&pool["movedRows"], &pool["rows"]) >= 30, "{answer}");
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
async fn what_cannot_be_reviewed_is_said() {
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
    // A review of one namespace tells of that namespace alone.
    client.post(NAMESPACES, &namespace("shop")).await.expect(201);
    let elsewhere = "/apis/guideway.dev/v1alpha1/namespaces/shop/poolreviews";
    let answer = client.post(elsewhere, &review(weighted(50, 50))).await.expect(201);
    assert_eq!(answer["status"]["pools"], json!([]));
}
