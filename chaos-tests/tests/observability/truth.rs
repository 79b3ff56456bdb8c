//! Promise: conditions, warnings, statistics and the access log say what clients saw.
//!
//! Needs root, nginx, PostgreSQL and the tools: curl, ip, nft, openssl.

pub(crate) mod moves;
pub(crate) mod slowness;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::lab::{self, NODES, OUTSIDE, truth};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::record::{self, Record};
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

const OWN: &str = "/apis/guideway.dev/v1alpha1";
const HEALTHY: &str = "guideway.dev/Healthy";
const SURVIVES: &str = "guideway.dev/SurvivesNodeLoss";

/// `status` of the TrafficStats of a TCP route, or of one of its endpoints.
fn stats(site: &Site, route: &Route, endpoint: Option<SocketAddr>, query: &str) -> Result<Value, String> {
    let suffix = endpoint.map_or(String::new(), |endpoint| format!(":{endpoint}"));
    let path = format!(
        "{OWN}/namespaces/default/trafficstats/route:{}:tcp{suffix}?{query}",
        route.name
    );
    let answer = site.lab.api(1).get(&path).map_err(|error| error.to_string())?;
    answer
        .is_success()
        .then(|| answer.json()["status"].clone())
        .ok_or_else(|| answer.text())
}

/// A route without servers, which mode Auto forwards or its policy keeps in the proxy.
fn route_in(site: &Site, mode: Mode) -> Route {
    let mut route = Route::without_servers(site, "TCP", mode);
    route.inherits_mode = mode != Mode::Proxy;
    route
}

/// A forwarded and a proxied route that serve.
fn forwarded_and_proxied(site: &Site) -> [Route; 2] {
    let routes = [Mode::Nat, Mode::Proxy].map(|mode| route_in(site, mode).with_servers(site));
    routes.iter().for_each(|route| route.serve(site));
    routes
}

fn logged(site: &Site, route: &Route) -> Vec<Value> {
    let mut lines = site.access_log();
    lines.retain(|line| line["route"] == format!("default/{}", route.name));
    lines
}

/// Starts nginx with TLS on all IPv4 addresses of an endpoint's box.
fn https_server(site: &Site, port: u16, directives: &str) -> Nginx {
    let folder = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::make(folder.path(), "shop.example.com");
    site.lab.inside(ENDPOINTS[0], || {
        Nginx::with_tls(([0, 0, 0, 0], port).into(), &certificate, directives)
    })
}

/// Applies a route whose servers the case runs itself, and waits until it has its mode.
fn serve(site: &Site, route: &Route) {
    route.apply(site);
    let api = site.lab.api(1);
    api.wait_condition(&route.gateway(), "Programmed", "True");
    api.wait_parent_condition(&route.object(), "Accepted", "True", "Accepted");
}

fn curl(target: SocketAddr, requests: usize) -> String {
    format!("curl -sSk --noproxy '*' --max-time 60 -H 'Connection: close' 'https://{target}/[1-{requests}]'")
}

pub(crate) fn https_requests_that_close_are_no_errors(site: &Site, mode: Mode) {
    const REQUESTS: usize = 120;
    let mut route = route_in(site, mode);
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    let _nginx = https_server(site, route.port, "location / { return 200 ok; }");
    serve(site, &route);
    site.lab.must(
        OUTSIDE,
        &format!("for _ in $(seq 60); do {} && break; done", curl(route.target(IPV4), 1)),
    );
    let total = || Ok::<_, String>(stats(site, &route, None, "")?["total"].clone());
    let idle = |sessions: u64| {
        wait::until("the sessions are counted and closed", || {
            let total = total()?;
            (total["sessions"].as_u64() >= Some(sessions) && total["activeSessions"] == 0)
                .then(|| total.clone())
                .ok_or(total.to_string())
        })
    };
    let before = idle(1);
    let began = std::time::Instant::now();
    assert_eq!(
        site.lab.must(OUTSIDE, &curl(route.target(IPV4), REQUESTS)).trim(),
        "ok".repeat(REQUESTS)
    );
    let elapsed = began.elapsed();
    let after = idle(before["sessions"].as_u64().expect("a count") + REQUESTS as u64);
    assert_eq!(after["errors"], before["errors"], "{after}");

    let lines = wait::until("every session is logged", || {
        Some(logged(site, &route))
            .filter(|lines| lines.len() > REQUESTS)
            .ok_or_else(String::new)
    });
    // The requests follow one another. Durations that ended at the sweep, up to 200 ms later, would add up to many times their total.
    let durations = Vec::from_iter(lines.iter().filter_map(|line| line["duration_ms"].as_u64()));
    let logged: u64 = durations[durations.len() - REQUESTS..].iter().sum();
    assert!(
        u128::from(logged) <= 2 * elapsed.as_millis(),
        "{elapsed:?} for {durations:?}"
    );
}

pub(crate) fn route_is_not_healthy_while_every_endpoint_is_down(site: &Site) {
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.policy = json!({"healthCheck": {"active": {"type": "TCP", "interval": "200ms"}}});
    serve(site, &route);
    let api = site.lab.api(1);
    route.servers.clear();
    api.wait_parent_condition(&route.object(), HEALTHY, "False", "EndpointsDown");
    let _server = route.start_server(site, ENDPOINTS[0], route.port);
    api.wait_parent_condition(&route.object(), HEALTHY, "True", "Healthy");
}

pub(crate) fn survival_waits_for_the_nodes_and_names_a_proxied_family(site: &Site) {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    route.endpoints.retain(|(address, _)| address.is_ipv4());
    let (api, mut others) = (site.lab.api(1), route.objects());
    others.retain(|object| *object != route.object());
    api.apply_all(&others);
    api.wait_condition(&route.gateway(), "Programmed", "True");
    let created = api.apply(&route.object());
    let mut conditions = created["status"]["parents"][0]["conditions"]
        .as_array()
        .expect("conditions")
        .iter();
    assert_eq!(
        conditions
            .find(|found| found["type"] == SURVIVES)
            .expect("the condition")["status"],
        "Unknown"
    );
    let partial = api.wait_parent_condition(&route.object(), SURVIVES, "True", "Partial");
    assert!(partial.message.contains(&site.addresses[1].to_string()), "{partial:?}");
    route.connect(IPV4).assert_echoes(100);
}

/// The firewall applies to a route in mode Auto, so only the mode NAT is open to everybody.
pub(crate) fn forwarded_route_without_an_acl_is_named(site: &mut Site) {
    let _others = forwarded_and_proxied(site);
    let mut forwarded = Route::new(site, "TCP", Mode::Nat);
    forwarded.inherits_mode = false;
    forwarded.serve(site);
    site.wait_for_status(
        &format!("Open to every client: TCPRoute default/{}.", forwarded.name),
        true,
    );
    let (port, endpoint) = (site.ports(), SocketAddr::new(site.lab.v4(ENDPOINTS[0]), forwarded.port));
    let exposed = site.lab.guideway(
        1,
        &format!(
            "expose open --port {port} --to {endpoint} --address {} --forwarding NAT 2>&1",
            site.addresses[IPV4]
        ),
    );
    assert!(
        exposed
            .as_ref()
            .is_ok_and(|text| text.contains("Open to every client: TCPRoute default/open.")),
        "{exposed:?}"
    );
    forwarded.apply_client_policy(site, json!({"authorization": {"defaultAction": "Deny", "rules": [{"name": "inside", "action": "Allow", "principal": {"clientCIDRs": ["10.0.0.0/8"]}}]}}));
    site.wait_for_status("Open to every client: TCPRoute default/open.", true);
}

pub(crate) fn firewall_that_blocks_a_listener_is_named(site: &Site) {
    let [blocked, for_clients] = [(); 2].map(|()| Route::with_preamble(site, Preamble::ClientHello).with_servers(site));
    let (port, other, client) = (blocked.port, for_clients.port, site.lab.v4(OUTSIDE));
    for node in NODES {
        site.lab.must(
            node,
            &format!(
                "nft 'add table inet closed; add chain inet closed input {{ type filter hook input priority 0; }}; \
                 add rule inet closed input tcp dport {other} ip saddr {client} accept; \
                 add rule inet closed input tcp dport {{ {port}, {other} }} drop'"
            ),
        );
    }
    serve(site, &for_clients);
    wait::until("a client connects", || {
        for_clients.try_connect(IPV4).map_err(|error| error.to_string())
    });
    serve(site, &blocked);
    let api = site.lab.api(1);
    let condition = api.wait_parent_condition(&blocked.object(), HEALTHY, "False", "PortBlocked");
    assert!(
        condition.message.contains(&format!("tcp dport {port} accept")),
        "{condition:?}"
    );
    api.wait_parent_condition(&blocked.object(), SURVIVES, "False", "PortBlocked");
    site.wait_for_status(&format!("ufw allow {port}/tcp"), true);
    NODES
        .iter()
        .for_each(|node| drop(site.lab.must(*node, "nft delete table inet closed")));
    api.wait_parent_condition(&blocked.object(), HEALTHY, "True", "Healthy");
    assert_eq!(
        stats(site, &blocked, None, "").expect("statistics")["total"]["sessions"],
        0,
        "a probe is no session"
    );
}

/// With ECMP every node has the address, so the probe must go to the peer's MAC address.
pub(crate) fn firewall_of_one_node_is_named(site: &Site, protocol: &'static str) {
    let mut route = Route::new(site, protocol, Mode::Proxy);
    route.inherits_mode = false;
    let (name, port) = (protocol.to_lowercase(), route.port);
    serve(site, &route);
    site.gather_on(2);
    site.lab.must(
        2,
        &format!(
            "nft 'add table inet only; add chain inet only input {{ type filter hook input priority 0; }}; \
             add rule inet only input {name} dport {port} drop'"
        ),
    );
    let api = site.lab.api(1);
    let message = api
        .wait_parent_condition(&route.object(), HEALTHY, "False", "PortBlocked")
        .message;
    assert!(
        message.contains(&lab::name(2)) && message.contains(&format!("`{name} dport {port} accept`")),
        "{message}"
    );
    site.lab.must(2, "nft delete table inet only");
    api.wait_parent_condition(&route.object(), HEALTHY, "True", "Healthy");
    assert_eq!(logged(site, &route), [Value::Null; 0], "a probe is no session");
    assert_eq!(record::select(|record| record.local.port() == port), []);
}

pub(crate) fn failing_handovers_end_survival(site: &mut Site) {
    let route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    route.serve(site);
    let api = site.lab.api(1);
    let set_sack = |value| {
        ENDPOINTS.map(|number| {
            site.lab
                .must(number, &format!("echo {value} >/proc/sys/net/ipv4/tcp_sack"))
        })
    };
    let open = |count| Vec::from_iter((0..count).map(|_| route.try_connect(IPV4).expect("a connection")));
    set_sack(0);
    let _proxied: Vec<Connection> = open(4);
    set_sack(1);
    let condition = api.wait_parent_condition(&route.object(), SURVIVES, "False", "Proxy");
    assert!(condition.message.contains("SACK"), "{condition:?}");
    let _forwarded = open(8);
    api.wait_parent_condition(&route.object(), SURVIVES, "True", "NAT");
}

pub(crate) fn node_drain_warns_only_of_proxied_connections(site: &mut Site) {
    let routes = forwarded_and_proxied(site);
    site.gather_on(2);
    let _connections = [0, 0, 0, 0, 0, 1, 1].map(|route| routes[route].connect(IPV4));
    let warnings = |node| {
        let mut drain = manifest::node_drain(&lab::name(node));
        (drain["spec"]["deadline"], drain["spec"]["atDeadline"]) = (json!("1m"), json!("Close"));
        let printed = site
            .lab
            .try_run(1, &format!("echo '{drain}' | guideway apply --dry-run -f - 2>&1"));
        printed.expect("a dry run")
    };
    let [of_owner, of_other] = [2, 3].map(warnings);
    assert!(of_owner.contains(", 2 be closed at the deadline"), "{of_owner}");
    assert!(!of_other.contains("closed at the deadline"), "{of_other}");
}

/// The negative control: the oracle gets reports that are changed as a wrong one would be.
pub(crate) fn wrong_reports_are_caught(site: &Site) {
    let (route, began) = (Route::served(site, "TCP", Mode::Nat), SystemTime::now());
    let mut connection = route.connect(IPV4);
    connection.assert_echoes(1000);
    let (client, listed) = (connection.client, route.session(site, connection.client));
    connection.close().expect("a clean close");
    drop(connection);
    let closed = wait::until("the session is closed", || {
        let all = site.lab.api(1).list(&format!("{OWN}/closedsessions"), 1000)?;
        all.into_iter()
            .find(|session| session["spec"]["client"] == json!(client))
            .ok_or_else(String::new)
    });
    let clients = truth::clients(began);
    assert_eq!(truth::ghosts(&clients, std::slice::from_ref(&listed)).len(), 1);
    assert_eq!(
        truth::misreported(&clients, std::slice::from_ref(&closed), None),
        [""; 0]
    );
    for (field, value) in [
        ("error", json!(true)),
        ("bytesFromClient", json!(999)),
        ("bytesFromEndpoint", json!(1)),
    ] {
        let mut wrong = closed.clone();
        wrong["status"][field] = value;
        assert_eq!(truth::misreported(&clients, &[wrong], None).len(), 1, "{field}");
    }
    let mut late = closed.clone();
    late["status"]["durationMilliseconds"] = json!(began.elapsed().expect("a value").as_millis() + 100);
    assert!(truth::overlong(&clients, &vec![late; 20]).is_some());

    let record = clients[&client].clone().expect("a value");
    let changed = |change: &dyn Fn(&mut Record)| {
        let mut record = record.clone();
        change(&mut record);
        record
    };
    let longer = changed(&|record| record.first_read = Some(began - Duration::from_secs(600)));
    assert_eq!(
        truth::misreported(&[(client, Some(longer))].into(), &[closed], None).len(),
        1
    );

    let mut forecast = truth::Forecast {
        sessions: vec![listed],
        cut: began,
    };
    assert_eq!(truth::mispredicted(&clients, &forecast), [""; 0]);
    let reset = changed(&|record| (record.error, record.received_bytes) = (Some(ErrorKind::ConnectionReset), 0));
    assert_eq!(
        truth::mispredicted(&[(client, Some(reset.clone()))].into(), &forecast).len(),
        1
    );
    forecast.sessions[0]["status"]["survival"]["survives"] = json!(false);
    assert_eq!(truth::mispredicted(&clients, &forecast).len(), 1);

    let earlier = Record {
        opened: began - Duration::from_secs(15),
        ..reset.clone()
    };
    assert_eq!(
        truth::failing_ports(&[earlier.clone(), record, reset.clone()]),
        [].into()
    );
    let failing = truth::failing_ports(&[earlier, reset]);
    assert_eq!(
        truth::healthy_routes(&site.lab.api(1), &failing)
            .expect("a value")
            .len(),
        1
    );
}
