//! Promise: an operator sees failures through any node: the counts of each listener, route and endpoint with their
//! history, and the sessions behind them. A tenant sees those of its namespace and no others.
//!
//! Needs kubectl.

use std::net::SocketAddr;

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, binary, manifest, namespace, program, wait};
use serde_json::{Value, json};

const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// Applies a Gateway `edge` with a listener, route and Backend `app`, and waits until every node listens.
fn expose(cluster: &Cluster, protocol: &str, endpoints: &[SocketAddr], more: &[Value]) -> u16 {
    let (api, port) = (cluster.api(0), cluster.free_port());
    let gateway = manifest::gateway_with("edge", json!([{"name": "app", "protocol": protocol, "port": port}]));
    let route = manifest::route_to_backend(&format!("{protocol}Route"), "app", "edge", "app", "app");
    let objects = [manifest::backend("app", endpoints), gateway.clone(), route];
    api.apply_together(&[&objects[..], more].concat());
    api.wait_condition(&gateway, "Programmed", "True");
    wait::until("every node has activated the route", || {
        (0..cluster.size()).try_for_each(|node| {
            let path = namespace::path("trafficstats?fieldSelector=spec.scope=Route");
            let list = cluster.api(node).get(&path).map_err(|error| error.to_string())?.json();
            let is_active = list["items"][0]["status"]["endpoints"]["up"] == endpoints.len();
            is_active.then_some(()).ok_or(list.to_string())
        })
    });
    port
}

/// An address at which nothing listens.
fn dead_endpoint(cluster: &Cluster) -> SocketAddr {
    let host = cluster.addresses().endpoint(1);
    SocketAddr::new(host.into(), cluster.addresses().free_port())
}

fn get(cluster: &Cluster, path: &str) -> Value {
    let response = cluster.api(1).get(path).expect("the API responds");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

/// Waits until the `status.total` of a TrafficStats has these counts; returns its `status`.
fn wait_counts(cluster: &Cluster, name: &str, counts: &[(&str, u64)]) -> Value {
    wait::until(&format!("{name} has {counts:?}"), || {
        let status = get(cluster, &namespace::path(&format!("trafficstats/{name}")))["status"].take();
        let is_reached = counts.iter().all(|(field, count)| status["total"][*field] == *count);
        if is_reached {
            Ok(status)
        } else {
            Err(status.to_string())
        }
    })
}

/// Waits until a selector finds so many closed sessions.
fn wait_closed(cluster: &Cluster, selector: &str, count: usize) -> Vec<Value> {
    wait::until(&format!("{count} closed sessions with {selector}"), || {
        let list = get(
            cluster,
            &namespace::path(&format!("closedsessions?fieldSelector={selector}")),
        );
        let items = list["items"].as_array().filter(|items| items.len() == count);
        items.cloned().ok_or(list.to_string())
    })
}

fn endpoint_name(protocol: &str, address: SocketAddr) -> String {
    format!("route:app:{protocol}:{address}")
}

fn guideway(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = program::command(&binary::guideway().display().to_string());
    program::must(command.args(arguments).arg("--kubeconfig").arg(cluster.kubeconfig()))
}

pub(crate) fn failures_are_summed_over_nodes_and_lead_to_their_sessions(cluster: &Cluster) {
    let dead = dead_endpoint(cluster);
    let port = expose(cluster, "TCP", &[dead], &[]);
    let client = |node: u8| cluster.addresses().client(node);
    for node in [0, 1, 2, 2] {
        let answer = traffic::ask(cluster.listener(usize::from(node), port), client(node));
        assert_eq!(answer.expect("an end"), Answer::Rejected);
    }

    let counts = [
        ("sessions", 4),
        ("errors", 4),
        ("connectFailures", 4),
        ("activeSessions", 0),
    ];
    for name in ["namespace", "listener:edge:app", &endpoint_name("tcp", dead)] {
        wait_counts(cluster, name, &counts);
    }
    let route = wait_counts(cluster, "route:app:tcp", &counts);
    assert_eq!(
        route["total"]["closeReasons"],
        json!([{"reason": "connect_failed", "count": 4}])
    );
    let nodes = route["nodes"].as_array().expect("nodes").iter();
    let mut shares: Vec<u64> = nodes.filter_map(|node| node["total"]["errors"].as_u64()).collect();
    shares.sort_unstable();
    assert_eq!(shares, [1, 1, 2], "{route}");

    wait_closed(cluster, "status.error=true,spec.route=app", 4);
    wait_closed(
        cluster,
        &format!("spec.endpoint={dead},status.closeReason=connect_failed"),
        4,
    );
    wait_closed(cluster, "status.closeReason=client_fin", 0);
    let found = wait_closed(cluster, &format!("spec.client={}", client(2)), 2);
    assert_eq!(found[0]["spec"]["node"], cluster.node(2).name);
    assert_eq!(found[0]["status"]["connectErrno"], 111);
    let name = found[0]["metadata"]["name"].as_str().expect("a name");
    assert_eq!(
        get(cluster, &namespace::path(&format!("closedsessions/{name}"))),
        found[0]
    );
    for (kind, count) in [("closedsessions", 4), ("trafficstats", 4)] {
        let paged = cluster.api(0).list(&namespace::path(kind), 1).expect("pages");
        assert_eq!(paged.len(), count, "{paged:?}");
    }

    let table = guideway(cluster, &["stats"]);
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[1][..2], ["TCPRoute", &namespace::qualified("app")], "{table}");
    let errors = rows[0].iter().position(|title| *title == "ERRORS").expect("a column");
    assert_eq!(
        [rows[2][0], rows[2][errors]],
        [dead.to_string().as_str(), "4"],
        "{table}"
    );

    wait::until("the cluster's history has the errors", || {
        let list = get(
            cluster,
            &format!("{GROUP}/trafficstats?fieldSelector=spec.scope=Cluster&history=1h"),
        );
        let steps = list["items"][0]["status"]["history"]["errors"]
            .as_array()
            .expect("steps");
        assert_eq!(steps.len(), 360);
        let errors: u64 = steps.iter().filter_map(Value::as_u64).sum();
        (errors == 4).then_some(()).ok_or(format!("{steps:?}"))
    });
}

pub(crate) fn retry_counts_against_the_endpoint_only(cluster: &Cluster) {
    let (live, dead) = (
        Endpoint::start("live", cluster.addresses().endpoint(0)),
        dead_endpoint(cluster),
    );
    let port = expose(cluster, "TCP", &[live.address(), dead], &[]);
    // Each tries the dead endpoint first with a chance of a half.
    let open = |_| Session::open(cluster.listener(0, port), cluster.addresses().client(0)).expect("opens");
    let mut sessions: Vec<Session> = (0..40).map(open).collect();
    sessions[0].echo("four").expect("echoes");

    let counts = [
        ("activeSessions", 40),
        ("sessions", 40),
        ("errors", 0),
        ("bytesFromClient", 5),
    ];
    let served = wait_counts(cluster, &endpoint_name("tcp", live.address()), &counts);
    assert!(served["total"]["connectTime"]["p99Microseconds"].is_u64(), "{served}");
    let route = wait_counts(cluster, "route:app:tcp", &counts);
    let failures = route["total"]["connectFailures"].as_u64().expect("a count");
    assert!(failures > 0, "{route}");
    let counts = [("errors", failures), ("retries", failures), ("activeSessions", 0)];
    wait_counts(cluster, &endpoint_name("tcp", dead), &counts);

    for session in sessions {
        session.end().expect("ends");
    }
    wait_closed(cluster, "status.outcome=Normal", 40);
    let selector = format!("status.failedEndpoints={dead},spec.endpoint={}", live.address());
    wait_closed(cluster, &selector, usize::try_from(failures).expect("at most 40"));
}

pub(crate) fn udp_flows_and_denied_datagrams_are_counted(cluster: &Cluster) {
    let endpoint = DatagramEndpoint::start(cluster.addresses().endpoint(0), false);
    let [allowed, denied] = [0, 1].map(|number| cluster.addresses().client(number));
    let rule = json!({"name": "one", "action": "Allow", "principal": {"clientCIDRs": [format!("{allowed}/32")]}});
    let acl = json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}});
    let policy = manifest::client_traffic_policy("edge", "app", acl);
    let listener = cluster.listener(0, expose(cluster, "UDP", &[endpoint.address()], &[policy]));

    let socket = datagrams::client(listener, allowed).expect("a socket");
    datagrams::ask(&socket, b"ping", |answer| answer == b"ping").expect("an echo");
    let denied_client = datagrams::client(listener, denied).expect("a socket");
    denied_client.send(b"ping").expect("sent");

    let counts = [("sessions", 2), ("activeSessions", 1), ("denials", 1), ("errors", 0)];
    wait_counts(cluster, "route:app:udp", &counts);
    wait_closed(cluster, &format!("status.outcome=Denied,spec.client={denied}"), 1);
    wait::until("the endpoint has the flow's bytes", || {
        let status = wait_counts(
            cluster,
            &endpoint_name("udp", endpoint.address()),
            &[("activeSessions", 1)],
        );
        let [sent, answered] = ["bytesFromClient", "bytesFromEndpoint"].map(|field| status["total"][field].as_u64());
        (sent >= Some(4) && sent == answered)
            .then_some(())
            .ok_or(status.to_string())
    });
}

pub(crate) fn a_tenant_sees_only_its_namespace_and_bad_queries_are_explained(cluster: &Cluster) {
    let port = expose(cluster, "TCP", &[dead_endpoint(cluster)], &[]);
    cluster.api(0).apply(&manifest::namespace("shop"));
    traffic::ask(cluster.listener(0, port), cluster.addresses().client(0)).expect("an end");
    wait_closed(cluster, "status.error=true", 1);
    let kubectl = Kubectl::new(cluster.kubeconfig());
    kubectl.must(&[
        "create",
        "rolebinding",
        "jane",
        "--clusterrole=view",
        "--user=jane",
        "-n",
        "shop",
    ]);
    cluster.wait_caught_up(&[0, 1, 2]);

    let as_jane = |path: String| kubectl.run(&["get", "--as=jane", "--raw", &path]);
    let own = |rest: &str| -> Value {
        let text = as_jane(format!("{GROUP}/namespaces/shop/{rest}")).expect("her namespace");
        serde_json::from_str(&text).expect("JSON")
    };
    let stats = own("trafficstats?history=24h");
    assert_eq!(stats["items"].as_array().map(Vec::len), Some(1), "{stats}");
    let status = &stats["items"][0]["status"];
    assert_eq!(status["total"]["sessions"], 0);
    assert_eq!(status["history"]["sessions"], json!(vec![0; 288]));
    let other = namespace::current();
    for selector in [
        "",
        &format!("metadata.namespace={other}"),
        &format!("spec.route={other}/app"),
    ] {
        assert_eq!(
            own(&format!("closedsessions?fieldSelector={selector}"))["items"],
            json!([])
        );
    }
    for place in [GROUP, &format!("{GROUP}/namespaces/{other}")] {
        for kind in ["trafficstats", "closedsessions"] {
            let refusal = as_jane(format!("{place}/{kind}")).expect_err("not her namespace");
            assert!(refusal.contains("forbidden"), "{refusal}");
        }
    }

    for (query, complaint) in [
        ("trafficstats?history=2d", "up to 24h"),
        ("trafficstats?node=nobody", "no node is named"),
        ("trafficstats?continue=x", "continue key is not valid"),
        ("closedsessions?fieldSelector=spec.client=x", "a CIDR"),
        ("closedsessions?fieldSelector=spec.colour=x", "spec.client"),
    ] {
        let response = cluster.api(0).get(&namespace::path(query)).expect("the API responds");
        assert_eq!(response.status, 400, "{query}: {}", response.text());
        assert!(response.text().contains(complaint), "{query}: {}", response.text());
    }
}
