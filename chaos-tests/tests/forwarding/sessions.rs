//! Promise: forwarded sessions are ordinary sessions. They are listed, watched, closed, drained, logged and counted, for routes and for
//! Services, and a change of mode leaves them alone.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use std::io::ErrorKind;
use std::net::SocketAddr;

use guideway_chaos_tests::http::Watch;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::scenario::Case;
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use guideway_chaos_tests::workload::record::{self, Side};
use guideway_chaos_tests::workload::servers::{GREETING_BYTES, SMALL, Server};
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

const OWN: &str = "/apis/guideway.dev/v1alpha1";

pub(crate) fn cases() -> impl Iterator<Item = Case<Site>> {
    [
        Mode::in_both(listed_logged_and_counted),
        Mode::in_both(udp_flows_are_listed),
        Mode::in_both(watched_and_closed),
        Mode::in_both(drained),
        Mode::in_both(kept_when_the_mode_changes),
        Mode::in_both(load_balancer_service),
    ]
    .into_iter()
    .flatten()
}

/// What is reported for reply bytes.
fn replies(mode: Mode, bytes: usize) -> Value {
    json!((mode == Mode::Nat).then_some(bytes))
}

fn listed_logged_and_counted(site: &Site, mode: Mode) {
    let route = Route::served(site, "TCP", mode);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    for (connection, family) in connections.iter_mut().zip(FAMILIES) {
        connection.assert_echoes(5000);
        let endpoint = SocketAddr::new(site.host(connection.greeting.endpoint)[family], route.port);
        let wanted = json!([
            mode.name(),
            endpoint,
            "Established",
            5000,
            replies(mode, GREETING_BYTES + 5000)
        ]);
        wait::until(&format!("a session with {wanted}"), || {
            let session = route.session(site, connection.client);
            let (spec, status) = (&session["spec"], &session["status"]);
            let found = json!([
                spec["forwarding"],
                spec["endpoint"],
                status["state"],
                status["bytesFromClient"],
                status["bytesFromEndpoint"]
            ]);
            (found == wanted && status["choice"]["reason"].is_string())
                .then_some(())
                .ok_or_else(|| session.to_string())
        });
        connection.close().expect("an orderly close");
    }
    for (connection, family) in connections.iter().zip(FAMILIES) {
        let line = route.logged(site, connection.client, "client_fin");
        assert_eq!(
            json!([
                line["local"],
                line["source"],
                line["bytes_to_endpoint"],
                line["bytes_to_client"]
            ]),
            json!([
                route.target(family),
                (mode == Mode::Nat).then_some(connection.greeting.peer),
                5000,
                replies(mode, GREETING_BYTES + 5000)
            ]),
            "{line}"
        );
        assert_recorded(&route, connection);
    }
    assert_counted(site, &route);
}

/// The client and the server have seen the bytes that the log reports.
fn assert_recorded(route: &Route, connection: &Connection) {
    let seen = record::select(|record| match record.side {
        Side::Client => record.local == connection.client && record.peer.port() == route.port,
        Side::Server => record.peer == connection.greeting.peer && record.local.port() == route.port,
    });
    // An earlier connection may have had the same port.
    let last = |side| seen.iter().rfind(|record| record.side == side);
    let bytes = [Side::Client, Side::Server].map(|side| last(side).map(|one| (one.sent_bytes, one.received_bytes)));
    let replies = GREETING_BYTES + 5000;
    assert_eq!(bytes, [Some((5000, replies)), Some((replies, 5000))], "{seen:?}");
}

/// Two connections have sent 5 000 bytes each and closed.
fn assert_counted(site: &Site, route: &Route) {
    let gateway = ("gateway", route.name.as_str());
    site.wait_sample(
        &NODES,
        "guideway_dataplane_sessions_closed_total",
        &[gateway, ("reason", "client_fin")],
        2.0,
    );
    site.wait_sample(
        &NODES,
        "guideway_dataplane_relayed_bytes_total",
        &[gateway, ("direction", "to_endpoint")],
        10_000.0,
    );
    wait::until("TrafficStats count the bytes", || {
        let mut all = site.lab.api(2).list(&format!("{OWN}/trafficstats"), 500)?;
        all.retain(|stats| stats.to_string().contains(&route.name));
        let is_counted = all
            .iter()
            .any(|stats| stats["status"]["total"]["bytesFromClient"] == 10_000);
        is_counted.then_some(()).ok_or_else(|| format!("{all:?}"))
    });
}

fn udp_flows_are_listed(site: &Site, mode: Mode) {
    let route = Route::served(site, "UDP", mode);
    let flow = route.flow(IPV4);
    let session = route.session(site, flow.client);
    assert_eq!(
        json!([
            session["spec"]["forwarding"],
            session["status"]["packetsFromClient"],
            session["status"]["bytesFromClient"]
        ]),
        json!([mode.name(), 1, SMALL.bytes]),
        "{session}"
    );
}

fn watched_and_closed(site: &Site, mode: Mode) {
    let (route, api) = (Route::served(site, "TCP", mode), site.lab.api(2));
    let list = api.get(&format!("{OWN}/sessions")).expect("a list").json();
    let version = list["metadata"]["resourceVersion"].as_str().expect("a version");
    let query = format!(
        "watch=true&resourceVersion={version}&fieldSelector=spec.listener.name%3D{}",
        route.name
    );
    let mut watch = Watch::open(&api.url(&format!("{OWN}/sessions?{query}"))).expect("a watch");
    for family in FAMILIES {
        // The route's probes may still be reported after the watch has begun. None of them had this port, which is not ephemeral.
        let client = SocketAddr::new(site.host(OUTSIDE)[family], site.ports());
        let connection = Connection::open_from(route.target(family), client).expect("a connection");
        route.assert_mode(connection.client, connection.greeting);
        let mut next = |kind: &str| loop {
            let mut event = watch
                .event()
                .unwrap_or_else(|error| panic!("no {kind} for {connection:?}: {error}"));
            if event["type"] == kind && event["object"]["spec"]["client"] == json!(connection.client) {
                break event["object"].take();
            }
        };
        let added = next("ADDED");
        let name = added["metadata"]["name"].as_str().expect("a name");
        let path = format!("{OWN}/namespaces/{}/sessions/{name}", manifest::NAMESPACE);
        let answer = api
            .send_as("DELETE", &path, "application/json", b"")
            .expect("an answer");
        assert!(
            answer.is_success(),
            "{} for {connection:?}, added as {added}",
            answer.text()
        );
        connection.assert_reset();
        assert_eq!(next("DELETED")["status"]["closeReason"], "killed");
        route.logged(site, connection.client, "killed");
    }
}

fn drained(site: &Site, mode: Mode) {
    let (route, api, [first, second, _]) = (Route::served(site, "TCP", mode), site.lab.api(1), ENDPOINTS);
    let mut drain = manifest::drain(&route.name, SocketAddr::new(site.lab.v4(first), route.port));
    let mut kept = route.connect_to(IPV4, first);
    api.apply(&drain);
    route.wait_for_all(IPV4, "drained", |greeting| greeting.endpoint == second);
    wait::until("the drain counts the session", || {
        let status = api.read(&drain)["status"].take();
        let nodes = status["remaining"].as_array().into_iter().flatten();
        let remaining: u64 = nodes.filter_map(|node| node["sessions"].as_u64()).sum();
        (remaining == 1).then_some(()).ok_or_else(|| status.to_string())
    });
    kept.assert_echoes(SMALL.bytes);
    drop(kept);
    api.wait_condition(&drain, "Drained", "True");
    api.delete(&drain);

    let closed = route.connect_to(IPV4, first);
    drain["spec"]["deadline"] = json!("1s");
    drain["spec"]["atDeadline"] = json!("Close");
    api.apply(&drain);
    closed.assert_reset();
    route.logged(site, closed.client, "drained");
    api.wait_condition(&drain, "Drained", "True");
}

fn kept_when_the_mode_changes(site: &Site, mode: Mode) {
    let other = if mode == Mode::Nat {
        Mode::DirectReturn
    } else {
        Mode::Nat
    };
    let [mut tcp, mut udp] = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, mode));
    let (mut connections, mut flows) = (Vec::<Connection>::new(), Vec::<Flow>::new());
    for next in [Mode::Proxy, mode, other, Mode::Proxy] {
        for route in [&mut tcp, &mut udp] {
            route.mode = next;
            route.serve(site);
        }
        connections.extend(FAMILIES.map(|family| tcp.connect(family)));
        flows.extend(FAMILIES.map(|family| udp.flow(family)));
        connections
            .iter_mut()
            .for_each(|connection| connection.assert_echoes(SMALL.bytes));
        flows.iter_mut().for_each(|flow| flow.assert_kept(SMALL.bytes));
        // Other ports of the address belong to the host.
        for family in FAMILIES {
            let closed = SocketAddr::new(site.addresses[family], tcp.port + 1);
            let error = Connection::open(closed, site.host(OUTSIDE)[family]).expect_err("nothing listens");
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{closed}: {error}");
        }
    }
}

fn load_balancer_service(site: &Site, mode: Mode) {
    // They only lend their name, ports and servers.
    let [route, udp] = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, mode));
    let (name, address) = (&route.name, site.lab.v4(if mode == Mode::Nat { 101 } else { 102 }));
    if mode == Mode::DirectReturn {
        site.configure(&ENDPOINTS, &format!("--address {address}"));
    }
    // A DirectReturn endpoint must reply from the Service's address.
    let _servers = (mode == Mode::DirectReturn)
        .then(|| ENDPOINTS.map(|number| site.lab.inside(number, || Server::udp(number, udp.port, &[address]))));
    let mut service = manifest::service(name, route.port);
    let udp_port = json!({"name": "udp", "port": udp.port, "protocol": "UDP"});
    service["spec"]["ports"] = json!([service["spec"]["ports"][0], udp_port]);
    service["spec"]["type"] = json!("LoadBalancer");
    service["spec"]["loadBalancerIP"] = json!(address);
    let mut policy =
        manifest::backend_traffic_policy(name, "TCPRoute", name, json!({"forwarding": {"mode": mode.name()}}));
    policy["spec"]["targetRefs"] = json!([{"group": "", "kind": "Service", "name": name}]);
    let endpoints = ENDPOINTS.map(|number| SocketAddr::new(site.lab.v4(number), route.port));
    let api = site.lab.api(1);
    let mut slice = manifest::slice(name, name, &endpoints);
    slice["ports"] = service["spec"]["ports"].clone();
    api.apply_all(&[slice, policy, service.clone()]);
    api.wait_condition(&service, "guideway.dev/LoadBalancerReady", "True");
    let mut connection = wait::until(&format!("Service {name} is forwarded"), || {
        match Connection::open(SocketAddr::new(address, route.port), site.lab.v4(OUTSIDE)) {
            Ok(connection) if Mode::of(connection.greeting.peer.ip()) == mode => Ok(connection),
            other => Err(format!("{other:?}")),
        }
    });
    let mut flow = wait::until(&format!("UDP of Service {name} is forwarded"), || {
        match Flow::open(SocketAddr::new(address, udp.port), site.lab.v4(OUTSIDE)) {
            Ok(flow) if Mode::of(flow.greeting.peer.ip()) == mode => Ok(flow),
            other => Err(format!("{other:?}")),
        }
    });
    site.lab.move_to(address, site.lab.settled(address).0 % 3 + 1);
    flow.assert_kept(SMALL.bytes);
    connection.assert_echoes(SMALL.bytes);
}
