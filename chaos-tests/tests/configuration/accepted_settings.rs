//! Promise: an accepted setting takes effect or is named in a warning, and `kubectl get` is not green while traffic
//! fails.
//!
//! Needs kubectl.

use std::collections::BTreeSet;

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, binary, manifest, namespace, wait};
use serde_json::{Value, json};

/// Three endpoints with one port, and the Endpoints object of the Service `db` that lists them.
fn endpoints(cluster: &Cluster) -> (Vec<Endpoint>, Value) {
    let port = cluster.free_port();
    let start =
        |number: u8| Endpoint::start_at(&number.to_string(), (cluster.addresses().endpoint(number), port).into());
    let servers: Vec<Endpoint> = (0..3).map(start).collect();
    let addresses: Vec<Value> = servers
        .iter()
        .map(|server| json!({"ip": server.address().ip()}))
        .collect();
    let object = json!({
        "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "db", "namespace": namespace::current()},
        "subsets": [{"addresses": addresses, "ports": [{"name": "main", "port": port}]}],
    });
    (servers, object)
}

pub(crate) fn service_endpoints_and_affinity_take_effect(cluster: &Cluster) {
    let (api, port) = (cluster.api(0), cluster.free_port());
    let (_servers, mut listed) = endpoints(cluster);
    let mut service = manifest::service("db", 5432);
    let route = manifest::tcp_route("db", "edge", "db", &[("db", 5432, 1)]);
    api.apply_all(&[
        service.clone(),
        listed.clone(),
        manifest::gateway("edge", &[("db", port)]),
        route,
    ]);
    let reaches = |what: &str, count: usize| {
        wait::until(what, || {
            let ask =
                |number: usize| traffic::ask(cluster.listener(number % 3, port), cluster.addresses().client(1)).ok();
            let answers: BTreeSet<Option<Answer>> = (0..30).map(ask).collect();
            let is_served = answers.iter().all(|answer| matches!(answer, Some(Answer::Label(_))));
            (is_served && answers.len() == count)
                .then_some(())
                .ok_or(format!("{answers:?}"))
        });
    };
    reaches("every endpoint", 3);
    let last = listed["subsets"][0]["addresses"].as_array_mut().expect("a list").pop();
    listed["subsets"][0]["notReadyAddresses"] = json!([last]);
    api.apply(&listed);
    reaches("the ready endpoints", 2);
    service["spec"]["publishNotReadyAddresses"] = true.into();
    api.apply(&service);
    reaches("the endpoint that is not ready too", 3);
    service["spec"]["sessionAffinity"] = "ClientIP".into();
    api.apply(&service);
    reaches("one endpoint", 1);
}

fn wait_for_last_cells(kubectl: &Kubectl, object: &str, expected: &[&str]) {
    wait::until(&format!("{object} shows {expected:?}"), || {
        let row = kubectl.must(&["get", "--no-headers", object]);
        let cells: Vec<&str> = row.split_whitespace().collect();
        cells.ends_with(expected).then_some(()).ok_or_else(|| row.clone())
    });
}

#[test]
fn warnings_and_columns_say_why_traffic_fails() {
    let cluster = Cluster::start_single();
    let kubectl = Kubectl::new(cluster.kubeconfig());
    let run = |lines: &str, objects: &[Value]| {
        let variables = [
            ("OBJECTS", manifest::stream(objects)),
            ("GUIDEWAY", binary::guideway().display().to_string()),
        ];
        kubectl.shell(lines, &variables)
    };
    let apply = |objects: &[Value]| run("kubectl apply -f - <<<$OBJECTS", objects).expect("applied");
    let shows = |object: &str, expected: &[&str]| wait_for_last_cells(&kubectl, object, expected);
    let mut foreign = manifest::gateway("foreign", &[("a", cluster.free_port())]);
    foreign["spec"]["gatewayClassName"] = "envoy-gateway".into();
    let mut selecting = manifest::service("pods", 80);
    selecting["spec"]["selector"] = json!({"app": "db"});
    let routes = ["foreign", "typo"].map(|parent| manifest::tcp_route(parent, parent, "a", &[("pods", 80, 1)]));
    let said = apply(&[&[foreign, selecting], &routes[..]].concat());
    for warning in [
        "spec.gatewayClassName: there is no GatewayClass \"envoy-gateway\"",
        "spec.selector: selects nothing",
        "spec.parentRefs[0]: Gateway default/foreign carries no traffic",
        "spec.parentRefs[0]: there is no Gateway default/typo",
    ] {
        assert!(said.contains(&format!("Warning: {warning}")), "{said}");
    }
    shows("gateway/foreign", &["UnknownGatewayClass", "0/0"]);
    shows("tcproute/typo", &["NoParent", "0/0"]);

    let (mut servers, _) = endpoints(&cluster);
    let mut backend = manifest::backend("db", &servers.iter().map(Endpoint::address).collect::<Vec<_>>());
    backend["spec"]["healthCheck"] = json!({"active": {"interval": "0.1s", "timeout": "5 sec"}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}});
    let route = manifest::tcp_route_to_backend("db", "edge", "db", "db");
    let objects = [
        route,
        deployment,
        manifest::gateway("edge", &[("db", cluster.free_port())]),
        backend,
    ];
    let refusal = run("$GUIDEWAY apply -f - <<<$OBJECTS", &objects).expect_err("a Deployment");
    assert!(refusal.contains("--skip-unknown"), "{refusal}");
    let said = run("$GUIDEWAY apply --skip-unknown -f - <<<$OBJECTS", &objects).expect("applied");
    assert!(
        said.contains("Deployment db skipped") && !said.contains("arning"),
        "{said}"
    );
    let all_show = |[health, up]: [&str; 2]| {
        shows("gateway/edge", &[health, up]);
        shows("backend/db", &[health, up]);
        // A proxied route does not survive its node.
        shows("tcproute/db", &[health, up, "False"]);
    };
    all_show(["Healthy", "3/3"]);
    servers.pop();
    all_show(["Healthy", "2/3"]);
    servers.clear();
    all_show(["NoEndpointUp", "0/3"]);

    // Another tool, and a replace, write the same configuration again.
    apply(&objects[3..]);
    run("kubectl replace -f - <<<$OBJECTS", &objects[3..]).expect("replaced");
    kubectl.must(&["label", "gateway/edge", "seen=yes"]);
    let events = wait::until("the event of a real change", || {
        let events = kubectl.must(&["get", "events", "--no-headers"]);
        events.contains("Changed").then_some(events.clone()).ok_or(events)
    });
    let changed: Vec<&str> = events.lines().filter(|line| line.contains("Changed")).collect();
    assert!(changed.len() == 1 && changed[0].contains("gateway/edge"), "{events}");
}
