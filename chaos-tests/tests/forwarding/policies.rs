//! Promise: weights, affinity, health checks, redispatch, idle timeouts, ACLs, limits and port ranges apply to forwarded routes.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::scenario::Case;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::servers::{SMALL, Server};
use serde_json::json;

const FIRST: u8 = ENDPOINTS[0];
const SECOND: u8 = ENDPOINTS[1];
const THIRD: u8 = ENDPOINTS[2];

pub(crate) fn cases() -> impl Iterator<Item = Case<Site>> {
    [
        Mode::in_both(weights),
        Mode::in_both(affinity),
        Mode::in_both(health_checks),
        Mode::in_both(passive_health_checks),
        Mode::in_both(redispatch),
        Mode::in_both(idle_timeouts),
        Mode::in_both(acl_and_limits),
        Mode::in_both(accept_limits),
        Mode::in_both(circuit_breaker),
        Mode::in_both(port_ranges),
    ]
    .into_iter()
    .flatten()
    .chain([Case::new(retry_hides_a_restart)])
}

fn weights(site: &Site, mode: Mode) {
    let mut route = Route::new(site, "TCP", mode);
    route.set_weights(site, &[(FIRST, 4), (SECOND, 1)]);
    route.serve(site);
    for family in FAMILIES {
        let count = (0..300)
            .filter(|_| route.connect(family).greeting.endpoint == FIRST)
            .count();
        // The mean is 240, and the standard deviation 7.
        assert!((200..=280).contains(&count), "{}: {count} of 300", route.target(family));
    }
}

fn affinity(site: &Site, mode: Mode) {
    let [mut sticky, mut witness] = [(); 2].map(|()| Route::new(site, "TCP", mode));
    sticky.policy = json!({"affinity": {"type": "ClientIP"}});
    sticky.serve(site);
    witness.serve(site);
    let endpoints = FAMILIES.map(|family| sticky.connect(family).greeting.endpoint);
    for route in [&mut sticky, &mut witness] {
        route.set_weights(site, &[(FIRST, 1), (SECOND, 1), (THIRD, 100)]);
    }
    // The route without affinity shows when the change is active.
    site.lab
        .api(1)
        .apply_together(&[sticky.objects(), witness.objects()].concat());
    for family in FAMILIES {
        witness.connect_to(family, THIRD);
        let connections: Vec<_> = (0..20).map(|_| sticky.connect(family)).collect();
        let is_kept = connections
            .iter()
            .all(|connection| connection.greeting.endpoint == endpoints[family]);
        assert!(is_kept, "not all on box {}: {connections:?}", endpoints[family]);
        let session = sticky.session(site, connections[19].client);
        assert_eq!(session["status"]["choice"]["reason"], "affinity", "{session}");
    }
}

/// The endpoint fails its check on another port and goes on serving, so redispatch cannot explain the result.
fn health_checks(site: &Site, mode: Mode) {
    let mut route = Route::new(site, "TCP", mode);
    let port = route.port + 1;
    let [failing, _passing] = [FIRST, SECOND].map(|number| route.start_server(site, number, port));
    let active = json!({"type": "TCP", "interval": "1s", "overrides": {"port": port}});
    route.policy = json!({"healthCheck": {"active": active, "sessionsOnDown": "Close"}});
    route.serve(site);
    let [closed, mut kept] = [FIRST, SECOND].map(|number| route.connect_to(IPV4, number));
    drop(failing);
    closed.assert_reset();
    route.logged(site, closed.client, "endpoint_down");
    for family in FAMILIES {
        route.wait_for_all(family, "healthy", |greeting| greeting.endpoint == SECOND);
    }
    kept.assert_echoes(SMALL.bytes);
    let _recovered = route.start_server(site, FIRST, port);
    route.connect_to(IPV4, FIRST);
}

/// Drops the TCP segments for a port of the first endpoint. Returns the command that ends that.
fn silence_first(site: &Site, port: u16) -> String {
    let table = format!("inet down{port}");
    let chain = format!("add table {table}; add chain {table} input {{ type filter hook input priority 0; }}");
    site.lab.must(
        FIRST,
        &format!("nft '{chain}; add rule {table} input tcp dport {port} drop'"),
    );
    format!("nft delete table {table}")
}

/// The endpoint answers again before the result is checked, so redispatch cannot explain it.
fn passive_health_checks(site: &Site, mode: Mode) {
    let mut route = Route::new(site, "TCP", mode);
    route.set_weights(site, &[(FIRST, 20), (SECOND, 1)]);
    let passive = json!({"consecutiveLocalOriginFailures": 1, "baseEjectionTime": "300s"});
    route.policy = json!({"healthCheck": {"passive": passive}});
    route.serve(site);
    let mut kept = route.connect_to(IPV4, FIRST);
    let restore = silence_first(site, route.port);
    let endpoint = SocketAddr::new(site.lab.v4(FIRST), route.port).to_string();
    wait::until("the first endpoint is ejected", || {
        assert_eq!(route.connect(IPV4).greeting.endpoint, SECOND);
        let ejections = site.sample(&NODES, "guideway_dataplane_ejections_total", &[("endpoint", &endpoint)]);
        (ejections > 0.0).then_some(()).ok_or_else(|| ejections.to_string())
    });
    site.lab.must(FIRST, &restore);
    route.wait_for_all(IPV4, "not ejected", |greeting| greeting.endpoint == SECOND);
    kept.assert_echoes(SMALL.bytes);
}

fn circuit_breaker(site: &Site, mode: Mode) {
    let mut route = Route::served(site, "TCP", mode);
    route.policy = json!({"circuitBreaker": {"perEndpoint": {"maxConnections": 2}, "maxPendingRequests": 0}});
    route.apply(site);
    let mut open = wait::until("the fifth connection is refused", || {
        let open: io::Result<Vec<_>> = (0..4).map(|_| route.try_connect(IPV4)).collect();
        match (open, route.try_connect(IPV4)) {
            (Ok(open), Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                let on_first = open.iter().filter(|connection| connection.greeting.endpoint == FIRST);
                (on_first.count() == 2)
                    .then_some(open)
                    .ok_or_else(|| "an earlier one counts".to_owned())
            }
            other => Err(format!("{other:?}")),
        }
    });
    let labels = [("gateway", route.name.as_str()), ("reason", "endpoint_limit")];
    site.wait_sample(&NODES, "guideway_dataplane_sessions_closed_total", &labels, 1.0);
    let freed = open.remove(0).greeting.endpoint;
    route.connect_to(IPV4, freed);
    open.iter_mut()
        .for_each(|connection| connection.assert_echoes(SMALL.bytes));
}

fn redispatch(site: &Site, mode: Mode) {
    let mut route = Route::new(site, "TCP", mode);
    route.set_weights(site, &[(FIRST, 20), (SECOND, 1)]);
    route.serve(site);
    let assert_redispatched = |route: &Route| {
        for family in FAMILIES {
            wait::until("a session that began with the first endpoint", || {
                let mut connection = route.connect(family);
                assert_eq!(connection.greeting.endpoint, SECOND);
                connection.assert_echoes(SMALL.bytes);
                let session = route.session(site, connection.client);
                (session["status"]["choice"]["reason"] == "redispatch")
                    .then_some(())
                    .ok_or_else(|| session.to_string())
            });
        }
    };
    let restore = silence_first(site, route.port);
    assert_redispatched(&route);
    // With DirectReturn the endpoint's reset goes straight to the client.
    if mode == Mode::Nat {
        route.servers.remove(&FIRST);
        site.lab.must(FIRST, &restore);
        assert_redispatched(&route);
    }
}

fn retry_hides_a_restart(site: &Site) {
    for mode in [Mode::Proxy, Mode::Nat] {
        assert_retries(site, mode);
    }
}

fn assert_retries(site: &Site, mode: Mode) {
    let [mut patient, mut hasty] = ["1m", "1s"].map(|timeout| {
        let mut route = Route::new(site, "TCP", mode);
        route.set_weights(site, &[(FIRST, 1)]);
        route.policy = json!({"timeout": {"tcp": {"retryTimeout": timeout}}});
        route.serve(site);
        route
    });
    let (port, table) = (patient.port, format!("inet refusals{}", patient.port));
    site.lab.must(
        FIRST,
        &format!(
            "nft 'add table {table}; add chain {table} out {{ type filter hook output priority 0; }}; \
             add rule {table} out tcp sport {port} tcp sequence 0 tcp flags rst counter'"
        ),
    );
    patient.servers.clear();
    hasty.servers.clear();
    std::thread::scope(|scope| {
        let client = scope.spawn(|| patient.connect(IPV4));
        wait::until("the endpoint has refused the connection", || {
            let rules = site.lab.must(FIRST, &format!("nft list table {table}"));
            (!rules.contains("packets 0 ")).then_some(()).ok_or(rules)
        });
        let _server = patient.start_server(site, FIRST, port);
        client.join().expect("a connection").assert_echoes(SMALL.bytes);
    });
    let error = hasty.try_connect(IPV4).err().map(|error| error.kind());
    assert!(
        matches!(error, Some(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset)),
        "{error:?}"
    );
}

fn idle_timeouts(site: &Site, mode: Mode) {
    let [mut tcp, mut udp] = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, mode));
    tcp.policy = json!({"timeout": {"tcp": {"idleTimeout": "5s"}}});
    udp.policy = json!({"udp": {"idleTimeout": "2s"}});
    tcp.serve(site);
    udp.serve(site);
    let [mut busy, idle] = [(); 2].map(|()| tcp.connect(IPV4));
    let flow = udp.flow(IPV4);
    wait::until("the younger, idle connection is reset", || {
        busy.assert_echoes(SMALL.bytes);
        idle.stream
            .take_error()
            .expect("SO_ERROR")
            .ok_or_else(|| "it is open".to_owned())
    });
    busy.assert_echoes(SMALL.bytes);
    tcp.logged(site, idle.client, "idle_timeout");
    udp.logged(site, flow.client, "idle_timeout");
}

fn acl_and_limits(site: &Site, mode: Mode) {
    let route = Route::served(site, "TCP", mode);
    // The proxy would complete the handshake first.
    let is_refused = || {
        route
            .try_connect(IPV4)
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    let wait_for_refusal = |reason: &str| {
        wait::until(&format!("{} refuses with {reason}", route.name), || {
            let labels = [("gateway", route.name.as_str()), ("reason", reason)];
            let seen = (
                is_refused(),
                site.sample(&NODES, "guideway_dataplane_sessions_closed_total", &labels),
            );
            (seen.0 && seen.1 > 0.0)
                .then_some(())
                .ok_or_else(|| format!("refused, counted: {seen:?}"))
        });
    };

    let mut older = route.connect(IPV4);
    let denied = json!({"clientCIDRs": [format!("{}/32", site.lab.v4(OUTSIDE))]});
    let rules = json!([{"name": "outside", "action": "Deny", "principal": denied}]);
    route.apply_client_policy(
        site,
        json!({"authorization": {"defaultAction": "Allow", "rules": rules}}),
    );
    wait_for_refusal("acl_denied");
    route.connect(FAMILIES[1]);
    older.assert_echoes(SMALL.bytes);
    drop(older);

    route.apply_client_policy(site, json!({"connection": {"connectionLimit": {"value": 2}}}));
    let [_first, second] = [FIRST, SECOND].map(|number| route.connect_to(IPV4, number));
    wait_for_refusal("connection_limit");
    drop(second);
    route.connect_to(IPV4, SECOND);

    let rate = json!({"connections": 1, "unit": "Minute", "burst": 1});
    route.apply_client_policy(site, json!({"connection": {"rateLimit": {"client": rate}}}));
    wait_for_refusal("rate_limited");
}

fn accept_limits(site: &Site, mode: Mode) {
    let route = Route::new(site, "TCP", mode);
    route.apply_client_policy(
        site,
        json!({"connection": {"acceptLimits": [{"name": "one", "connections": 1}]}}),
    );
    // For a new route, `serve` holds a connection in each family at once, and one node may have both addresses.
    route.apply(site);
    route.serve(site);
    let labels = [("gateway", route.name.as_str()), ("reason", "connection_limit")];
    let dropped = || site.sample(&NODES, "guideway_dataplane_sessions_closed_total", &labels);
    let (first, before) = (route.connect(IPV4), dropped());
    std::thread::scope(|scope| {
        let second = scope.spawn(|| route.try_connect(IPV4));
        wait::until("a SYN is dropped", || {
            (dropped() > before).then_some(()).ok_or_else(|| "none is".to_owned())
        });
        drop(first);
        second
            .join()
            .expect("no panic")
            .expect("it is not refused")
            .assert_echoes(SMALL.bytes);
    });
}

fn port_ranges(site: &Site, mode: Mode) {
    for protocol in ["TCP", "UDP"] {
        let route = Route::new(site, protocol, mode);
        let ports = [route.port + 1, route.port + 2];
        let _servers: [[Server; 2]; 2] =
            ports.map(|port| [FIRST, SECOND].map(|number| route.start_server(site, number, port)));
        route.apply_client_policy(site, json!({"portRange": {"start": route.port, "end": ports[1]}}));
        route.serve(site);
        for (family, port) in FAMILIES.into_iter().flat_map(|family| ports.map(|port| (family, port))) {
            let greeting = wait::until("a greeting", || route.probe(family, port));
            assert_eq!(
                (Mode::of(greeting.peer.ip()), greeting.port),
                (mode, port),
                "{}: {greeting:?}",
                route.name
            );
        }
    }
}
