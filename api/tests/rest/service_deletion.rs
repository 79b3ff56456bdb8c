//! A service goes with the objects that apply only to it, and a new one is told about those that stayed.

use serde_json::{Value, json};

use super::client::{Client, Response};
use crate::cluster::Server;

const CLUSTER: &str = "/apis/guideway.dev/v1alpha1";
const POLICIES: &str = "namespaces/default/clienttrafficpolicies";

async fn expose(client: &Client, name: &str, port: u16, own_server: &str) -> Response {
    let spec = json!({"ports": [port], "endpoints": [format!("{own_server}:80"), "10.0.0.8:80", "10.0.0.9:80"]});
    let path = format!("{CLUSTER}/namespaces/default/exposedservices/{name}");
    client.patch("merge", &path, &json!({ "spec": spec })).await
}

async fn names(client: &Client) -> Vec<Value> {
    let mut all = Vec::new();
    for plural in [POLICIES, "bans", "drains"] {
        let list = client.get(&format!("{CLUSTER}/{plural}")).await.expect(200);
        all.extend(
            list["items"]
                .as_array()
                .expect("a list")
                .iter()
                .map(|one| one["metadata"]["name"].clone()),
        );
    }
    all
}

#[tokio::test]
async fn shared_objects_stay_and_are_named_later() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    expose(&client, "db", 1001, "10.0.0.1").await.expect(201);
    expose(&client, "web", 1002, "10.0.0.2").await.expect(201);
    for (name, gateways, ip, mut policy) in [
        ("own", &["db"][..], "10.0.0.1", json!({"refusalAction": "Drop"})),
        (
            "shared",
            &["db", "web"],
            "10.0.0.9",
            json!({"connection": {"connectionLimit": {"value": 5}}}),
        ),
    ] {
        let each = |to: fn(&&str) -> Value| Vec::from_iter(gateways.iter().map(to));
        policy["targetRefs"] = json!(each(
            |name| json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": name})
        ));
        let ban =
            json!({"cidrs": ["192.0.2.1"], "gateways": each(|name| json!({"namespace": "default", "name": name}))});
        let drain = json!({"target": {"endpoint": {"ip": ip, "port": 80}}});
        for (plural, spec) in [(POLICIES, policy), ("bans", ban), ("drains", drain)] {
            let object = json!({"metadata": {"name": name}, "spec": spec});
            client.post(&format!("{CLUSTER}/{plural}"), &object).await.expect(201);
        }
    }

    client
        .delete(&format!("{CLUSTER}/namespaces/default/exposedservices/db"))
        .await
        .expect(200);
    assert_eq!(names(&client).await, ["shared"; 3]);
    let warnings = expose(&client, "db", 1001, "10.0.0.1").await.warnings().concat();
    for met in ["Drain shared", "Ban shared", "ClientTrafficPolicy default/shared"] {
        assert!(warnings.contains(met), "{warnings}");
    }
}
