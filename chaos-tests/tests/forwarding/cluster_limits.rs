//! Promise: with `scope: Cluster`, the limits and least connections of forwarded routes hold for three nodes together,
//! with ECMP, through an in-place upgrade and the loss of a node. A node that is cut off falls back to its share.
//!
//! Needs root, which makes network namespaces, and BIRD, and the tools: ip, nft.

use crate::limits::cluster_limits::{LIMIT, offer};
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::SMALL;
use serde_json::{Value, json};

const SYNCHRONIZED: &str = "guideway_forwarding_peers_synchronized";

/// Serves a route without the trial connections of [`Route::serve`], which would count.
fn limited(site: &Site, route: Route, connection: Value) -> Route {
    route.apply_client_policy(site, json!({"connection": connection}));
    route.apply(site);
    site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
    route
}

fn connections(field: &str) -> Value {
    json!({"connectionLimit": {field: LIMIT, "scope": "Cluster"}})
}

/// Offers connections to the addresses of these families in turn, and checks how many are admitted.
fn saturate(route: &Route, families: &[usize]) -> Vec<Connection> {
    let open = offer(|attempt| route.try_connect(families[attempt % families.len()]));
    assert!((90..=110).contains(&open.len()), "{}: {}", route.name, open.len());
    open
}

fn assert_full(route: &Route, open: &[Connection]) {
    let more = offer(|_| route.try_connect(IPV4)).len();
    assert!(
        open.len() + more <= open.len().max(LIMIT),
        "{}: {more} more",
        route.name
    );
}

/// The route's listed sessions that are not among `open`.
fn ended_sessions(site: &Site, route: &Route, open: &[Connection]) -> Vec<String> {
    let sessions = site.lab.api(1).list("/apis/guideway.dev/v1alpha1/sessions", 1000);
    let has_ended = |spec: &Value| {
        spec["listener"]["name"] == route.name
            && open.iter().all(|connection| spec["client"] != json!(connection.client))
    };
    let sessions = sessions
        .into_iter()
        .flatten()
        .filter(|session| has_ended(&session["spec"]));
    sessions
        .map(|session| format!("{} {}", session["status"], session["spec"]))
        .collect()
}

fn wait_until_synchronized(site: &Site) {
    let first = Route::new(site, "TCP", Mode::Nat);
    first.apply(site);
    site.wait_for_members();
    first.serve(site);
    site.wait_sample(&NODES, SYNCHRONIZED, &[], 6.0);
}

pub(crate) fn forwarded_limits_hold_with_ecmp_and_failover(site: &mut Site) {
    wait_until_synchronized(site);
    each_kind_of_limit(site);
    least_connections(site);
    one_node_takes_all(site);
    in_place_upgrade(site);

    let nat = limited(site, Route::new(site, "TCP", Mode::Nat), connections("value"));
    let passthrough = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    let passthrough = limited(site, passthrough, connections("value"));
    let unused = limited(site, Route::new(site, "TCP", Mode::DirectReturn), connections("value"));
    let mut full = [&nat, &passthrough].map(|route| (route, saturate(route, &FAMILIES)));
    site.wait_for_handovers([&nat, &passthrough]);

    // Its connections survive, and go on counting.
    site.lab.cut_power(3);
    site.wait_for_takeover(&[1, 2]);
    full.iter().for_each(|(route, open)| assert_full(route, open));
    site.wait_sample(&[1, 2], "guideway_dataplane_cluster_limit_peers_lost", &[], 2.0);
    for (route, open) in &mut full {
        assert_full(route, open);
        open.iter_mut()
            .for_each(|connection| connection.assert_echoes(SMALL.bytes));
        open.truncate(60);
        wait::until("the freed places are taken", || {
            open.extend(offer(|_| route.try_connect(IPV4)));
            let failure = || {
                format!(
                    "{} on {}, beside {:?}",
                    open.len(),
                    route.name,
                    ended_sessions(site, route, open)
                )
            };
            (open.len() >= LIMIT).then_some(()).ok_or_else(failure)
        });
        assert!(open.len() <= 110, "{}: {}", route.name, open.len());
    }

    site.lab.cut_power(2);
    site.wait_for_takeover(&[1]);
    wait::until("node 1 is cut off", || {
        let peers = site.sample(&[1], SYNCHRONIZED, &[]);
        (peers == 0.0).then_some(()).ok_or(peers.to_string())
    });
    assert_eq!(offer(|_| unused.try_connect(IPV4)).len(), 34);
}

fn each_kind_of_limit(site: &Site) {
    let hourly = json!({"connections": 1, "unit": "Hour", "burst": LIMIT});
    let rate = |field: &str| json!({"rateLimit": {field: hourly, "scope": "Cluster"}});
    for (mode, connection, families) in [
        (Mode::DirectReturn, connections("perClient"), &[IPV4][..]),
        (Mode::Nat, connections("perRoute"), &FAMILIES),
        (Mode::Nat, rate("listener"), &FAMILIES),
        (Mode::DirectReturn, rate("client"), &[IPV4]),
        (Mode::Proxy, connections("value"), &FAMILIES),
    ] {
        let route = limited(site, Route::new(site, "TCP", mode), connection);
        let open = saturate(&route, families);
        assert!(
            open.iter()
                .all(|connection| Mode::of(connection.greeting.peer.ip()) == mode)
        );
    }
    let mut route = Route::new(site, "TCP", Mode::Nat);
    let breaker = json!({"perEndpoint": {"maxConnections": LIMIT}, "maxPendingRequests": 0, "scope": "Cluster"});
    route.policy = json!({"circuitBreaker": breaker});
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    saturate(&limited(site, route, json!({})), &[IPV4]);
}

/// Runs `action` while the router sends the IPv4 address to one node.
fn through<T>(site: &Site, node: u8, action: impl FnOnce() -> T) -> T {
    let route = format!("{} via {} metric 1", site.addresses[IPV4], site.lab.v4(node));
    site.lab.boxes().ip(OUTSIDE, &format!("route add {route}"));
    let result = action();
    site.lab.boxes().ip(OUTSIDE, &format!("route del {route}"));
    result
}

fn one_node_takes_all(site: &Site) {
    let route = limited(site, Route::new(site, "TCP", Mode::Nat), connections("value"));
    let open = through(site, 2, || saturate(&route, &[IPV4]));
    assert_eq!(open.len(), LIMIT);
    assert_full(&route, &open);
}

/// The new process counts the connections that it inherits, its own and the peers'.
fn in_place_upgrade(site: &mut Site) {
    let routes =
        [Mode::Proxy, Mode::Nat].map(|mode| limited(site, Route::new(site, "TCP", mode), connections("value")));
    let open = through(site, 2, || routes.each_ref().map(|route| saturate(route, &[IPV4])));
    site.lab.upgrade(2);
    site.wait_sample(&NODES, SYNCHRONIZED, &[], 6.0);
    site.wait_sample(&[2], "guideway_dataplane_cluster_limit_rounds_total", &[], 3.0);
    routes
        .iter()
        .zip(&open)
        .for_each(|(route, open)| assert_full(route, open));
}

fn least_connections(site: &Site) {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    route.policy = json!({"loadBalancer": {"type": "LeastConnections", "scope": "Cluster"}});
    let route = limited(site, route, json!({}));
    let open = |count| (0..count).map(|_| route.connect(IPV4)).collect::<Vec<Connection>>();
    let _kept = through(site, 1, || {
        let mut kept = open(40);
        kept.retain(|connection| connection.greeting.endpoint == ENDPOINTS[0]);
        assert_eq!(kept.len(), 20);
        kept
    });
    // By its own count, node 2 would alternate.
    through(site, 2, || {
        wait::until("node 2 fills the idle endpoint", || {
            let open = open(10);
            let is_idle = open
                .iter()
                .all(|connection| connection.greeting.endpoint == ENDPOINTS[1]);
            is_idle.then_some(()).ok_or(format!("{open:?}"))
        });
    });
}
