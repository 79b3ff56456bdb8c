//! Promise: when traffic fails, the condition `guideway.dev/Healthy` says why, on every node and in `kubectl describe`.
//! It clears on recovery, and healthy traffic never raises it.
//!
//! Needs root, which drops packets, kubectl and the tools: ip, nft, openssl.

mod addresses;
mod case;
mod clients;
pub(crate) mod loops;
mod policies;
mod proxy;
mod tls;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::tls_server::TlsServer;
use guideway_chaos_tests::trouble::{Behaviour, FaultyServer, Firewall, UnreachableRoute, WrongPortServer};
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, repository};
use serde_json::{Value, json};

use case::{Cases, HEALTHY, NAME, SHORT_CONNECT_TIMEOUT, assert_diagnosed, configure, start, start_with};
use clients::{Client, Round};

fn closed(cluster: &Cluster, host: Ipv4Addr) -> SocketAddr {
    (host, cluster.addresses().free_port()).into()
}

#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn failed_connections_are_diagnosed() {
    let (cluster, kubectl) = start_with(3, SHORT_CONNECT_TIMEOUT);
    let host = |number| cluster.addresses().endpoint(number);
    let walled = Endpoint::start("walled", host(0));
    let firewall = Firewall::before(walled.address());
    let refusing = closed(&cluster, host(1));
    let far = UnreachableRoute::to(host(5));
    let [silent, hanging] =
        [Behaviour::Silent, Behaviour::HangsUp].map(|behaviour| FaultyServer::start(host(2), behaviour));
    let leaving = FaultyServer::start(host(3), Behaviour::ClosesAfter(Duration::from_millis(5500)));
    let plain = Endpoint::start("plain", host(4));

    let mut setup = Cases::of(&cluster);
    setup.add("walled", "TCP", walled.address(), (clients::ask, "ConnectTimeout"));
    setup.add("refusing", "TCP", refusing, (clients::ask, "ConnectRefused"));
    setup.add("far", "TCP", far.address(), (clients::ask, "ConnectUnreachable"));
    setup.add(
        "silent",
        "TCP",
        silent.address(),
        (clients::plaintext_with_timeout, "EndpointSilent"),
    );
    // Like a hung HTTPS server.
    setup.add(
        "frozen",
        "TCP",
        silent.address(),
        (clients::tls_with_timeout, "EndpointSilent"),
    );
    setup.add(
        "hanging",
        "TCP",
        hanging.address(),
        (clients::plaintext, "EndpointHangsUp"),
    );
    setup.add(
        "leaving",
        "TCP",
        leaving.address(),
        (clients::hold_then_write, "EndpointClosesIdle"),
    );
    setup.add(
        "impatient",
        "TCP",
        plain.address(),
        (clients::hold_with_keepalive, "IdleTimeoutTooShort"),
    );
    // Applied before the route, or early sessions would get the default timeout.
    cluster.api(0).apply(&manifest::backend_traffic_policy(
        "impatient",
        "TCPRoute",
        "impatient",
        json!({"timeout": {"tcp": {"idleTimeout": "4s"}}}),
    ));
    let gateway = configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
    cluster.api(2).wait_condition(&gateway, HEALTHY, "False");
    let events = kubectl.must(&["get", "events"]);
    assert!(events.contains("ConnectTimeout"), "{events}");
    clients_of_a_listener_without_a_route(&cluster);

    // The condition clears after the repair.
    drop(firewall);
    let walled_port = setup.cases[0].port;
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = StopOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                cluster.wait_traffic(&[0], walled_port, "the firewall is gone", |answer| {
                    matches!(answer, Answer::Label(_))
                });
                wait::pause();
            }
        });
        cluster
            .api(1)
            .wait_parent_condition(&setup.cases[0].route(), HEALTHY, "True", "Healthy");
    });
}

/// A non-local source address gives the same errno as ephemeral port exhaustion.
#[test]
fn port_exhaustion_is_diagnosed() {
    let (cluster, kubectl) = start_with(1, "data.source_addresses=[\"192.0.2.1\"]");
    let host = |number| cluster.addresses().endpoint(number);
    let plain = Endpoint::start("plain", host(0));
    let datagrams = DatagramEndpoint::start(host(1), false);
    let mut setup = Cases::of(&cluster);
    setup.add("plain", "TCP", plain.address(), (clients::ask, "NoLocalPort"));
    setup.add("datagrams", "UDP", datagrams.address(), (clients::send, "NoLocalPort"));
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}

#[test]
fn datagrams_without_replies_are_explained() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let refusing = closed(&cluster, host(0));
    let crooked = WrongPortServer::start(host(1));
    let mut setup = Cases::of(&cluster);
    setup.add("refusing", "UDP", refusing, (clients::send, "DatagramsRefused"));
    setup.add(
        "crooked",
        "UDP",
        crooked.address(),
        (clients::send, "RepliesFromElsewhere"),
    );
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}

/// One sender with one source port, and two collectors, of which the one that it sends to dies.
#[test]
fn dead_one_way_endpoint_is_diagnosed() {
    let (cluster, _) = start();
    let (api, port) = (cluster.api(0), cluster.free_port());
    let start = |number| DatagramEndpoint::start(cluster.addresses().endpoint(number), true);
    let mut collectors = vec![start(0), start(1)];
    let addresses: Vec<SocketAddr> = collectors.iter().map(DatagramEndpoint::address).collect();
    let gateway = manifest::gateway_with("syslog", json!([{"name": "syslog", "protocol": "UDP", "port": port}]));
    let route = manifest::route_to_backend("UDPRoute", "syslog", "syslog", "syslog", "syslog");
    let policy = manifest::backend_traffic_policy("syslog", "UDPRoute", "syslog", json!({"udp": {"mode": "OneWay"}}));
    api.apply_all(&[
        manifest::backend("syslog", &addresses),
        policy,
        route.clone(),
        gateway.clone(),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    let sender = datagrams::client(cluster.listener(0, port), cluster.addresses().client(0)).expect("a socket");
    let send_until_collected = |collectors: &[DatagramEndpoint]| {
        wait::until("a message is collected", || {
            let found = collectors.iter().position(|collector| !collector.received().is_empty());
            found.ok_or_else(|| format!("sent another: {:?}", sender.send(b"message")))
        })
    };
    let dead = collectors.remove(send_until_collected(&collectors)).address();
    send_until_collected(&collectors);
    let found = api.wait_parent_condition(&route, HEALTHY, "False", "DatagramsRefused");
    assert!(found.message.contains(&dead.to_string()), "{}", found.message);
    let (dropped, labels) = ("guideway_dataplane_datagrams_dropped_total", [("reason", "refused")]);
    cluster.wait_sample(&[0], dropped, &labels, |count| count >= 1.0);
}

/// Other datagrams to closed ports on this machine look like misaddressed replies, so either reason is accepted.
#[test]
fn silent_udp_endpoint_is_diagnosed() {
    let (cluster, _) = start();
    let mute = DatagramEndpoint::start(cluster.addresses().endpoint(0), true);
    let mut setup = Cases::of(&cluster);
    setup.add("mute", "UDP", mute.address(), (clients::send, "NoReplies"));
    let gateway = configure(&cluster, &setup.cases);
    let case = &setup.cases[0];
    let client = Client::of(&cluster, 0, 0, case.port);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = StopOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                (case.round)(&client);
            }
        });
        let found = cluster.api(0).wait_condition(&gateway, HEALTHY, "False");
        assert!(
            ["NoReplies", "RepliesFromElsewhere"].contains(&found.reason.as_str()),
            "{found:?}"
        );
        wait::until("the missing replies are reported", || {
            let found = cluster.api(0).wait_condition(&gateway, HEALTHY, "False");
            match found.message.contains("udp.mode") {
                true => Ok(()),
                false => Err(found.message),
            }
        });
    });
}

/// A listener without a route has its own reason, which is reported on the Gateway.
fn clients_of_a_listener_without_a_route(cluster: &Cluster) {
    let bare: [(&str, &str, Round); 2] = [("bare", "TCP", clients::ask), ("bare-udp", "UDP", clients::send)];
    for (name, protocol, round) in bare {
        let port = cluster.free_port();
        let listeners = json!([{"name": name, "protocol": protocol, "port": port}]);
        let gateway = manifest::gateway_with(name, listeners);
        cluster.api(0).apply(&gateway);
        let client = Client::of(cluster, 0, 0, port);
        wait::until("NoRoute is reported", || {
            round(&client);
            let found = cluster.api(1).read(&gateway);
            let conditions = found["status"]["conditions"].as_array().into_iter().flatten();
            let reasons: Vec<&Value> = conditions.map(|condition| &condition["reason"]).collect();
            match reasons.iter().any(|reason| **reason == "NoRoute") {
                true => Ok(()),
                false => Err(format!("{reasons:?}")),
            }
        });
    }
}

/// Every reason that docs/reference/diagnosis.md lists as diagnosed is expected by a test. A unit test of the model checks that
/// the page lists every cause.
#[test]
fn every_documented_cause_has_a_test() {
    let page = repository::read(Path::new("docs/reference/diagnosis.md"));
    let tests = [
        "forwarding/client_address",
        "forwarding/diagnosis",
        "health/lost_udp_servers",
        "observability/diagnosis",
        "observability/diagnosis/addresses",
        "observability/diagnosis/loops",
        "observability/diagnosis/policies",
        "observability/diagnosis/proxy",
        "observability/diagnosis/tls",
        "observability/truth",
        "security/tenant_create",
        "tls/gateway_tls",
    ]
    .map(|file| {
        let path = format!("chaos-tests/tests/{file}.rs");
        repository::read(Path::new(&path))
    });
    let mut checked = 0;
    for row in page.lines().filter(|line| line.contains("diagnosed: `")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [_, _, reason, _, _] = cells.as_slice() else {
            panic!("{row}: expected three cells");
        };
        let reason = format!("\"{}\"", reason.split('`').nth(1).expect("a quoted reason"));
        assert!(
            tests.iter().any(|file| file.contains(&reason)),
            "{row}: no test waits for {reason}"
        );
        checked += 1;
    }
    assert!(checked > 25, "{checked} rows");
}

#[test]
fn misconfiguration_is_diagnosed_without_traffic() {
    let (cluster, _) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let endpoint = Endpoint::start("plain", host(0));
    let mut setup = Cases::of(&cluster);
    for name in ["taken", "empty", "wrong-kind"] {
        setup.add(name, "TCP", endpoint.address(), (clients::ask, ""));
    }
    let taken = TcpListener::bind(cluster.listener(0, setup.cases[0].port)).expect("the port is free");
    configure(&cluster, &setup.cases);
    let [busy, empty, wrong] = setup.cases.as_slice() else {
        panic!("there are three cases");
    };
    let api = cluster.api(0);
    api.apply(&manifest::service("empty", 80));
    let route = manifest::tcp_route("empty", "diagnosis", "empty", &[("empty", 80, 1)]);
    api.apply(&route);
    let udp = manifest::route_to_backend("UDPRoute", "wrong-kind", "diagnosis", "wrong-kind", "wrong-kind");
    api.apply(&udp);

    let found = api.wait_parent_condition(&busy.route(), HEALTHY, "False", "PortNotBound");
    assert!(found.message.contains(&busy.port.to_string()), "{}", found.message);
    api.wait_parent_condition(&route, HEALTHY, "False", "NoEndpoints");
    api.wait_parent_condition(&udp, HEALTHY, "False", "UnsupportedKind");
    api.wait_parent_condition(&wrong.route(), HEALTHY, "True", "Healthy");

    drop(taken);
    let mut gateway = api.read(&manifest::gateway("diagnosis", &[]));
    gateway["metadata"] =
        json!({"name": "diagnosis", "namespace": "default", "annotations": {"guideway.dev/retry-bind": "1"}});
    api.apply(&gateway);
    cluster
        .api(0)
        .apply(&manifest::slice("empty", "empty", &[endpoint.address()]));
    for route in [busy.route(), empty.route()] {
        api.wait_parent_condition(&route, HEALTHY, "True", "Healthy");
    }
}

#[test]
fn healthy_traffic_raises_no_condition() {
    let (cluster, _) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let plain = Endpoint::start("plain", host(0));
    let datagrams = DatagramEndpoint::start(host(1), false);
    let port = cluster.addresses().free_port();
    let tls = TlsServer::start(host(2), port, &certificate);
    let mut setup = Cases::of(&cluster);
    setup.add("plain", "TCP", plain.address(), (clients::ask, ""));
    setup.add("datagrams", "UDP", datagrams.address(), (clients::send, ""));
    setup.add("tls", "TLS", tls.address(), (clients::tls, ""));
    setup.add("balanced", "TCP", plain.address(), (clients::ask_with_header, ""));
    let api = cluster.api(0);
    let required = json!({"proxyProtocol": {"trustedCIDRs": ["127.0.0.0/8"]}});
    api.apply(&manifest::client_traffic_policy("diagnosis", "balanced", required));
    let header = json!({"proxyProtocol": {"version": "V2"}});
    api.apply(&manifest::backend_traffic_policy(
        "balanced", "TCPRoute", "balanced", header,
    ));
    let gateway = configure(&cluster, &setup.cases);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");
    std::thread::scope(|scope| {
        for (case, number) in setup.cases.iter().zip(0_u8..) {
            let client = Client::of(&cluster, number, usize::from(number) % cluster.size(), case.port);
            scope.spawn(move || (0..ROUNDS).for_each(|_| (case.round)(&client)));
        }
    });
    for api in (0..cluster.size()).map(|index| cluster.api(index)) {
        assert_eq!(api.wait_condition(&gateway, HEALTHY, "True").reason, "Healthy");
        for case in &setup.cases {
            api.wait_parent_condition(&case.route(), HEALTHY, "True", "Healthy");
        }
    }
    for index in 0..cluster.size() {
        assert_eq!(
            cluster.sample(&[index], "guideway_node_finding_reports_total", &[]),
            0.0
        );
    }
}

/// Sessions per case; enough for a part of the detector's ten-second window.
const ROUNDS: usize = 200;
