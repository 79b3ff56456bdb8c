//! `EffectivePolicy`, and the warning of a write that overrides a setting.

use serde_json::{Value, json};

use super::client::Client;
use crate::cluster::Server;

const GROUP: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";

#[tokio::test]
async fn each_setting_has_its_source_and_an_override_is_named() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let expose = async |spec: Value| {
        client
            .patch(
                "merge",
                &format!("{GROUP}/exposedservices/db"),
                &json!({ "spec": spec }),
            )
            .await
    };
    expose(json!({"ports": [5432], "endpoints": ["10.0.0.1"]}))
        .await
        .expect(201);
    let policy = json!({"metadata": {"name": "servers"}, "spec": {
        "targetRefs": [{"group": "guideway.dev", "kind": "Backend", "name": "db"}],
        "proxyProtocol": {"version": "V2"}, "timeout": {"tcp": {"idleTimeout": "1m"}},
    }});
    client
        .post(&format!("{GROUP}/backendtrafficpolicies"), &policy)
        .await
        .expect(201);

    let warnings = expose(json!({"idleTimeout": "8h"})).await.warnings().concat();
    let named = "spec.timeout.tcp.idleTimeout of BackendTrafficPolicy default/servers is not in force on TCPRoute default/db to Backend \
                 default/db: BackendTrafficPolicy default/db overrides it";
    assert!(warnings.contains(named), "{warnings}");

    for name in ["tcproute.db", "exposedservice.db"] {
        let found = client
            .get(&format!("{GROUP}/effectivepolicies/{name}"))
            .await
            .expect(200);
        let settings = found["status"]["settings"].as_array().expect("a list").iter();
        let rows = Vec::from_iter(settings.map(|one| json!([one["field"], one["value"], one["source"]])));
        assert_eq!(rows[0][2], "Backend default/db");
        assert_eq!(
            rows[1..],
            [
                json!(["proxyProtocol", "{version: V2}", "BackendTrafficPolicy default/servers"]),
                json!(["timeout.tcp.idleTimeout", "8h", "BackendTrafficPolicy default/db"])
            ]
        );
    }
    client
        .get(&format!("{GROUP}/effectivepolicies/tcproute.web"))
        .await
        .expect(404);
    client.get(&format!("{GROUP}/effectivepolicies/db")).await.expect(400);
}

#[tokio::test]
async fn namespace_has_what_all_its_exposure_policies_allow() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let path = format!("{GROUP}/effectivepolicies/namespace.default");
    let allowed = async || client.get(&path).await.expect(200)["status"]["allowed"].take();
    assert_eq!(allowed().await, Value::Null);
    for (name, range) in [("own", "192.0.2.0/28"), ("other", "198.51.100.0/28")] {
        let pool = json!({"metadata": {"name": name}, "spec": {"addresses": [range], "announce": "None"}});
        (client.post("/apis/guideway.dev/v1alpha1/ipaddresspools", &pool).await).expect(201);
    }
    let specs = [
        json!({"ports": [443, "8000-8999"], "addresses": ["192.0.2.0/24"], "hostnames": ["*.team.test"], "forwardingModes": ["Proxy", "NAT"]}),
        json!({"ports": ["400-8099"], "hostnames": ["db.team.test", "other.test"]}),
    ];
    for (name, spec) in ["first", "second"].into_iter().zip(specs) {
        let policy = json!({"metadata": {"name": name}, "spec": spec});
        (client.post(&format!("{GROUP}/exposurepolicies"), &policy).await).expect(201);
    }
    assert_eq!(
        allowed().await,
        json!({
            "ports": ["443", "8000-8099"], "addresses": ["192.0.2.0/24"], "addressPools": ["own"], "needsAddress": true,
            "hostnames": ["db.team.test"], "forwardingModes": ["Proxy", "NAT", "Auto"],
        })
    );
    (client.get(&format!("{GROUP}/effectivepolicies/namespace.other")).await).expect(404);
}
