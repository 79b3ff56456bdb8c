//! Random changes to one service, each through a random way in. After each:
//! - the stored parts are the expansion of the stored service, and collapse to a service with the same expansion;
//! - what is in force equals that of a new service with the wanted settings, whatever way and order led there;
//! - the wanted settings are in force, and a separate policy still protects its own hostname and no other.

use std::collections::BTreeMap;

use guideway_maglev::TableSize;
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, parts};
use guideway_state::State;
use guideway_state::plan::compile_with;
use guideway_status::backend_ref::resolve;
use guideway_status::owner::Owner;
use guideway_status::{backend_traffic, client_traffic};
use proptest::collection::vec;
use proptest::prelude::Strategy;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};

use super::cluster::{Cluster, NAMESPACE};

const PROTECTED: &str = "admin.test";

#[derive(Clone, Copy, Debug)]
enum Way {
    File,
    /// A merge patch of one field, as `guideway expose` and the dashboard's form send it.
    MergePatch,
    JsonPatch,
    Put,
    KubectlApply,
    ServerSideApply,
    /// A file with the change, one without it, and a rollback of that.
    Rollback,
}

/// A field and its new value; null removes it.
type Change = (&'static str, Value);

fn changes() -> Vec<Change> {
    let values = json!({
        "hostnames": [[PROTECTED], ["new.test", PROTECTED], [PROTECTED, "*"], ["b.test", "a.test", PROTECTED]],
        "endpoints": [["10.0.0.1"], ["web-1=10.0.0.1:8443", "web-2=10.0.0.2:8443"]],
        "standby": [null, ["10.0.0.9:8443"]],
        "weights": [null, {"10.0.0.1": 3}],
        "allow": [["any"], ["10.1.0.0/16", "2001:db8::/32"]],
        "deny": [[], ["10.1.2.0/24"]],
        "check": [null, "http:/healthz", "tls"],
        "proxyProtocol": [null, "V2"],
        "idleTimeout": [null, "90s"],
        "affinity": [null, true],
        "clientPolicy": [null, {"connection": {"connectionLimit": {"value": 7}}}],
        "backendPolicy": [null, {"healthCheck": {"slowStart": {"window": "30s"}, "active": {"unhealthyThreshold": 5}}}],
    });
    let fields = "hostnames endpoints standby weights allow deny check proxyProtocol idleTimeout affinity clientPolicy backendPolicy";
    let of_field = |field: &'static str| {
        let all = values[field].as_array().cloned().unwrap_or_default();
        all.into_iter().map(move |value| (field, value))
    };
    fields.split(' ').flat_map(of_field).collect()
}

#[test]
fn a_service_depends_only_on_its_final_spec() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut runner = TestRunner::new(Config {
        cases: 16,
        max_shrink_iters: 50,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    });
    let ways = select(&[
        Way::File,
        Way::MergePatch,
        Way::JsonPatch,
        Way::Put,
        Way::KubectlApply,
        Way::ServerSideApply,
        Way::Rollback,
    ]);
    let result = runner.run(&vec((ways, select(changes())), 1..24).boxed(), |steps| {
        runtime.block_on(play(steps));
        Ok(())
    });
    if let Err(failure) = result {
        panic!("{failure}");
    }
}

async fn play(steps: Vec<(Way, Change)>) {
    let (cluster, reference) = (Cluster::start().await, Cluster::start().await);
    // A file may not omit a restriction that is stored, so every file has both lists.
    let mut wanted =
        json!({"ports": [443], "hostnames": [PROTECTED], "endpoints": ["10.0.0.1"], "allow": ["any"], "deny": []});
    create(&cluster, &wanted).await;
    for (way, change) in steps {
        let before = wanted.clone();
        wanted[change.0] = change.1.clone();
        wanted
            .as_object_mut()
            .expect("an object")
            .retain(|_, value| !value.is_null());
        write(&cluster, way, &change, &before, &wanted).await;

        let state = cluster.state();
        check_parts(&state);
        let in_force = in_force(&state);
        check_wanted(&in_force, &wanted);
        create(&reference, &wanted).await;
        assert_eq!(in_force, self::in_force(&reference.state()), "{way:?} {change:?}");
        reference.client.delete(&path()).await.expect(200);
    }
}

fn path() -> String {
    format!("{NAMESPACE}/exposedservices/site")
}

fn manifest(spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": "site"}, "spec": spec})
}

async fn apply(cluster: &Cluster, objects: Value, deletions: Value) {
    let set =
        json!({"metadata": {"name": "file"}, "spec": {"objects": objects, "deletions": deletions, "replace": true}});
    let path = format!("{NAMESPACE}/changesets?fieldManager=guideway");
    cluster.client.post(&path, &set).await.expect(201);
}

/// Creates the service, and a policy that limits the listener of one hostname.
async fn create(cluster: &Cluster, spec: &Value) {
    let mut hostnames = spec["hostnames"].as_array().into_iter().flatten();
    let number = hostnames.position(|name| name == PROTECTED).expect("the hostname") + 1;
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "site", "sectionName": format!("tls-{number}")});
    let policy = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy", "metadata": {"name": "admin"},
        "spec": {"targetRefs": [target], "connection": {"connectionLimit": {"perClient": 1}}},
    });
    apply(cluster, json!([manifest(spec), policy]), Value::Null).await;
}

async fn write(cluster: &Cluster, way: Way, (field, value): &Change, before: &Value, wanted: &Value) {
    let client = &cluster.client;
    let file = manifest(wanted);
    match way {
        Way::File => apply(cluster, json!([file]), Value::Null).await,
        Way::MergePatch => {
            let mut patch = json!({"spec": { *field: value }});
            // Settings are merged, so the patch alone would keep those that the new value lacks.
            if value.is_object() {
                patch["spec"]["reset"] = json!([field]);
            }
            client.patch("merge", &path(), &patch).await.expect(200);
        }
        Way::JsonPatch => {
            let patch = json!([{"op": "replace", "path": "/spec", "value": wanted}]);
            client.patch("json", &path(), &patch).await.expect(200);
        }
        Way::Put => drop(client.put(&path(), &file).await.expect(200)),
        Way::KubectlApply => {
            // Without an earlier `kubectl apply`, the patch does not name what the file lacks.
            let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": file.to_string()});
            let patch = json!({"metadata": {"annotations": annotations}, "spec": wanted});
            let path = format!("{}?fieldManager=kubectl-client-side-apply", path());
            client.patch("merge", &path, &patch).await.expect(200);
        }
        Way::ServerSideApply => {
            let (path, headers) = (
                format!("{}?fieldManager=kubectl&force=true", path()),
                [("content-type", "application/apply-patch+yaml")],
            );
            client
                .send(hyper::Method::PATCH, &path, &headers, file.to_string())
                .await
                .expect(200);
        }
        Way::Rollback => {
            apply(cluster, json!([file]), Value::Null).await;
            let revision = cluster.latest_revision();
            apply(cluster, json!([manifest(before)]), Value::Null).await;
            if cluster.latest_revision() > revision {
                cluster.undo().await;
            }
        }
    }
}

fn check_parts(state: &State) {
    let key = Name::new("default", "site").key(Kind::ExposedService);
    let Some(Object::ExposedService(service)) = state.get(&key) else {
        panic!("the service is not stored");
    };
    let stored = state.parts_of(&key);
    assert_eq!(guideway_expose::mismatch(service, &stored), None, "{service:?}");
    for part in &stored {
        assert_eq!(parts::owner(part).as_ref(), Some(&key));
        assert_eq!(part.meta().owner_references[0].uid, service.metadata.uid);
    }
    let collapsed = guideway_expose::collapse_unstored(&key, &stored).expect("a service");
    assert_eq!(guideway_expose::mismatch(&collapsed, &stored), None, "{collapsed:?}");
}

/// The settings that the nodes apply: those of each hostname's listener, and under the empty name those of the route.
fn in_force(state: &State) -> BTreeMap<String, Value> {
    assert_eq!(compile_with(state, None, TableSize::SMALLEST).listeners.len(), 1);
    let name = Name::new("default", "site");
    let gateway = Owner::of(state, &name.key(Kind::Gateway)).expect("the Gateway");
    let without_targets = |mut settings: Value| {
        settings["targetRefs"].take();
        settings
    };
    let mut found = BTreeMap::new();
    for listener in gateway.listeners {
        let merged = client_traffic::policies(state, &gateway, &listener.name).merged();
        let hostname = listener.hostname.as_deref().unwrap_or("*");
        found.insert(
            hostname.to_owned(),
            without_targets(json!(merged.map(|merged| merged.spec))),
        );
    }
    let key = name.key(Kind::TlsRoute);
    let route = state.get(&key).and_then(Object::as_route).expect("the route");
    let backend = resolve(state, &key, &route.spec.backend_refs()[0]).expect("the Backend");
    let merged = backend_traffic::policies(state, &route, &backend).merged();
    let mut settings = without_targets(json!(merged.map(|merged| merged.spec)));
    settings["healthCheck"] = json!(backend_traffic::health(state, &route, &backend).map(|(health, _)| health));
    settings["endpoints"] =
        state.get(&backend.key()).expect("the Backend").encode("v1alpha1")["spec"]["endpoints"].take();
    found.insert(String::new(), settings);
    found
}

fn check_wanted(in_force: &BTreeMap<String, Value>, wanted: &Value) {
    let has = |field: &str| wanted.get(field).is_some();
    for hostname in wanted["hostnames"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        let settings = &in_force[hostname];
        let limit = &settings["connection"]["connectionLimit"];
        assert_eq!(limit["perClient"] == 1, hostname == PROTECTED, "{hostname}: {settings}");
        assert_eq!(limit["value"] == 7, has("clientPolicy"));
        let acl = &settings["authorization"];
        assert_eq!(acl["defaultAction"], "Deny", "{acl}");
        assert_eq!(
            acl.to_string().contains("10.1.2.0/24"),
            wanted["deny"] != json!([]),
            "{acl}"
        );
        assert_eq!(
            acl.to_string().contains("0.0.0.0/0"),
            wanted["allow"] == json!(["any"]),
            "{acl}"
        );
    }
    let route = &in_force[""];
    let health = &route["healthCheck"];
    let probe = match wanted["check"].as_str() {
        None => "TCP",
        Some("tls") => "TLS",
        Some(_) => "HTTP",
    };
    assert_eq!(health["active"]["type"], probe);
    assert_eq!(health["active"]["http"]["path"] == "/healthz", probe == "HTTP");
    assert_eq!(health["slowStart"]["window"] == "30s", has("backendPolicy"));
    assert_eq!(route["proxyProtocol"]["version"], wanted["proxyProtocol"]);
    assert_eq!(route["timeout"]["tcp"]["idleTimeout"].is_string(), has("idleTimeout"));
    assert_eq!(route["affinity"]["type"] == "ClientIP", has("affinity"));
    assert_eq!(route["endpoints"][0]["weight"] == 3, has("weights"));
    assert_eq!(route["endpoints"].to_string().contains("backup"), has("standby"));
}
