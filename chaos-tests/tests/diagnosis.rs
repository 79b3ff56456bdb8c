//! Promise: where traffic does not flow, the condition `guideway.dev/Healthy` says why, on every node and in
//! `kubectl describe`; where it flows again it says that, too; and traffic that flows well is never complained about.
//!
//! Needs root, which drops packets, kubectl and the tools: ip, nft, openssl.

mod addresses;
mod clients;
mod loops;
mod policies;
mod proxy;
mod scene;
mod tls;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::tls_server::TlsServer;
use guideway_chaos_tests::traffic::Answer;
use guideway_chaos_tests::trouble::{CrookedServer, Firewall, Manner, NoWay, TroubleServer};
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, repository};
use serde_json::{Value, json};

use clients::{Client, Round};
use scene::{HEALTHY, NAME, Stage, configure, play, start, start_with};

fn closed(cluster: &Cluster, host: Ipv4Addr) -> SocketAddr {
    (host, cluster.addresses().free_port(&[host.into()])).into()
}

#[test]
fn connections_that_come_to_nothing_are_explained() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let walled = Endpoint::start("walled", host(0));
    let firewall = Firewall::before(walled.address());
    let refusing = closed(&cluster, host(1));
    let far = NoWay::to(host(5));
    let [silent, hanging] = [Manner::Silent, Manner::HangsUp].map(|manner| TroubleServer::start(host(2), manner));
    let leaving = TroubleServer::start(host(3), Manner::ClosesAfter(Duration::from_millis(5500)));
    let plain = Endpoint::start("plain", host(4));

    let mut stage = Stage::of(&cluster);
    stage.add("walled", "TCP", walled.address(), (clients::ask, "ConnectTimeout"));
    stage.add("refusing", "TCP", refusing, (clients::ask, "ConnectRefused"));
    stage.add("far", "TCP", far.address(), (clients::ask, "ConnectUnreachable"));
    stage.add(
        "silent",
        "TCP",
        silent.address(),
        (clients::wait_in_vain, "EndpointSilent"),
    );
    // As an HTTPS server does that hangs.
    stage.add(
        "frozen",
        "TCP",
        silent.address(),
        (clients::say_hello_in_vain, "EndpointSilent"),
    );
    stage.add("hanging", "TCP", hanging.address(), (clients::speak, "EndpointHangsUp"));
    stage.add(
        "leaving",
        "TCP",
        leaving.address(),
        (clients::hold_and_go_on, "EndpointClosesIdle"),
    );
    stage.add(
        "impatient",
        "TCP",
        plain.address(),
        (clients::hold_with_keepalive, "IdleTimeoutTooShort"),
    );
    // Before the route: a session that begins without it lives by the default.
    cluster.api(0).apply(&manifest::backend_traffic_policy(
        "impatient",
        "TCPRoute",
        "impatient",
        json!({"timeout": {"tcp": {"idleTimeout": "4s"}}}),
    ));
    let gateway = configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
    cluster.api(2).wait_condition(&gateway, HEALTHY, "False");
    let events = kubectl.must(&["get", "events"]);
    assert!(events.contains("ConnectTimeout"), "{events}");
    clients_of_a_listener_without_a_route(&cluster);

    // What is mended is said to be well.
    drop(firewall);
    let walled_port = stage.scenes[0].port;
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = StopOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                cluster.wait_traffic(&[0], walled_port, "the way is free", |answer| {
                    matches!(answer, Answer::Label(_))
                });
                wait::pause();
            }
        });
        cluster
            .api(1)
            .wait_parent_condition(&stage.scenes[0].route(), HEALTHY, "True", "Healthy");
    });
}

/// An address that is not the node's is to the kernel what one without free ports is.
#[test]
fn a_node_without_a_local_port_is_explained() {
    let (cluster, kubectl) = start_with(&["data.source_addresses=[\"192.0.2.1\"]"]);
    let host = |number| cluster.addresses().endpoint(number);
    let plain = Endpoint::start("plain", host(0));
    let datagrams = DatagramEndpoint::start(host(1), false);
    let mut stage = Stage::of(&cluster);
    stage.add("plain", "TCP", plain.address(), (clients::ask, "NoLocalPort"));
    stage.add("datagrams", "UDP", datagrams.address(), (clients::send, "NoLocalPort"));
    configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
}

#[test]
fn datagrams_without_replies_are_explained() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let refusing = closed(&cluster, host(0));
    let crooked = CrookedServer::start(host(1));
    let mut stage = Stage::of(&cluster);
    stage.add("refusing", "UDP", refusing, (clients::send, "DatagramsRefused"));
    stage.add(
        "crooked",
        "UDP",
        crooked.address(),
        (clients::send, "RepliesFromElsewhere"),
    );
    configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
}

/// One sender with one source port, and two collectors, of which the one that it sends to dies.
#[test]
fn a_one_way_route_leaves_a_dead_collector_and_names_the_loss() {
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

/// What else is sent to this machine and taken by no socket looks like replies from elsewhere, so the reason may be that.
#[test]
fn datagrams_that_nobody_answers_are_told() {
    let (cluster, _) = start();
    let mute = DatagramEndpoint::start(cluster.addresses().endpoint(0), true);
    let mut stage = Stage::of(&cluster);
    stage.add("mute", "UDP", mute.address(), (clients::send, "NoReplies"));
    let gateway = configure(&cluster, &stage.scenes);
    let scene = &stage.scenes[0];
    let client = Client::of(&cluster, 0, 0, scene.port);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = StopOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                (scene.round)(&client);
            }
        });
        let found = cluster.api(1).wait_condition(&gateway, HEALTHY, "False");
        assert!(
            ["NoReplies", "RepliesFromElsewhere"].contains(&found.reason.as_str()),
            "{found:?}"
        );
        wait::until("the want of replies is told", || {
            let found = cluster.api(2).wait_condition(&gateway, HEALTHY, "False");
            match found.message.contains("udp.mode") {
                true => Ok(()),
                false => Err(found.message),
            }
        });
    });
}

/// They are told apart from those whose endpoints fail; such a listener has no route to tell it at.
fn clients_of_a_listener_without_a_route(cluster: &Cluster) {
    let bare: [(&str, &str, Round); 2] = [("bare", "TCP", clients::ask), ("bare-udp", "UDP", clients::send)];
    for (name, protocol, round) in bare {
        let port = cluster.free_port();
        let listeners = json!([{"name": name, "protocol": protocol, "port": port}]);
        let gateway = manifest::gateway_with(name, listeners);
        cluster.api(0).apply(&gateway);
        let client = Client::of(cluster, 0, 0, port);
        wait::until("the want of a route is told", || {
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

/// What docs/diagnosis.md calls diagnosed has a test that is there, in a file that waits for that reason. That the page calls every
/// cause diagnosed is a test of `guideway_model::diagnosis`.
#[test]
fn every_cause_on_the_page_has_a_scene() {
    let page = repository::read(Path::new("docs/diagnosis.md"));
    let tests = [
        "diagnosis",
        "diagnosis/addresses",
        "diagnosis/loops",
        "diagnosis/policies",
        "diagnosis/proxy",
        "diagnosis/tls",
        "forwarding_diagnosis",
        "gateway_tls",
    ]
    .map(|file| {
        let path = format!("chaos-tests/tests/{file}.rs");
        repository::read(Path::new(&path))
    });
    let mut checked = 0;
    for row in page.lines().filter(|line| line.contains("diagnosed: `")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [_, _, reason, test, _] = cells.as_slice() else {
            panic!("{row}: this is no row of three cells");
        };
        let quoted = |cell: &str| cell.split('`').nth(1).unwrap_or_default().to_owned();
        let (reason, test) = (format!("\"{}\"", quoted(reason)), format!("fn {}()", quoted(test)));
        let played = tests.iter().any(|file| file.contains(&test) && file.contains(&reason));
        assert!(played, "{row}: no file has this test and waits for {reason}");
        checked += 1;
    }
    assert!(checked > 25, "{checked} rows");
}

#[test]
fn what_cannot_flow_is_said_before_anything_comes() {
    let (cluster, _) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let endpoint = Endpoint::start("plain", host(0));
    let mut stage = Stage::of(&cluster);
    for name in ["taken", "empty", "wrong-kind"] {
        stage.add(name, "TCP", endpoint.address(), (clients::ask, ""));
    }
    let taken = TcpListener::bind(cluster.listener(0, stage.scenes[0].port)).expect("the port is free");
    configure(&cluster, &stage.scenes);
    let [busy, empty, wrong] = stage.scenes.as_slice() else {
        panic!("there are three scenes");
    };
    let api = cluster.api(1);
    api.apply(&manifest::service("empty", 80));
    let route = manifest::tcp_route("empty", "diagnosis", "empty", &[("empty", 80, 1)]);
    api.apply(&route);
    let udp = manifest::route_to_backend("UDPRoute", "wrong-kind", "diagnosis", "wrong-kind", "wrong-kind");
    api.apply(&udp);

    let api = cluster.api(2);
    let found = api.wait_parent_condition(&busy.route(), HEALTHY, "False", "PortNotBound");
    assert!(found.message.contains(&busy.port.to_string()), "{}", found.message);
    api.wait_parent_condition(&route, HEALTHY, "False", "NoEndpoints");
    api.wait_parent_condition(&udp, HEALTHY, "False", "UnsupportedKind");
    api.wait_parent_condition(&wrong.route(), HEALTHY, "True", "Healthy");

    drop(taken);
    cluster
        .api(0)
        .apply(&manifest::slice("empty", "empty", &[endpoint.address()]));
    for route in [busy.route(), empty.route()] {
        api.wait_parent_condition(&route, HEALTHY, "True", "Healthy");
    }
}

#[test]
fn traffic_that_flows_well_is_not_complained_about() {
    let (cluster, _) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let plain = Endpoint::start("plain", host(0));
    let datagrams = DatagramEndpoint::start(host(1), false);
    let port = cluster.addresses().free_port(&[host(2).into()]);
    let tls = TlsServer::start(host(2), port, &certificate);
    let mut stage = Stage::of(&cluster);
    stage.add("plain", "TCP", plain.address(), (clients::ask, ""));
    stage.add("datagrams", "UDP", datagrams.address(), (clients::send, ""));
    stage.add("tls", "TLS", tls.address(), (clients::say_hello, ""));
    stage.add("balanced", "TCP", plain.address(), (clients::ask_with_header, ""));
    let api = cluster.api(0);
    let required = json!({"proxyProtocol": {"trustedCIDRs": ["127.0.0.0/8"]}});
    api.apply(&manifest::client_traffic_policy("diagnosis", "balanced", required));
    let header = json!({"proxyProtocol": {"version": "V2"}});
    api.apply(&manifest::backend_traffic_policy(
        "balanced", "TCPRoute", "balanced", header,
    ));
    let gateway = configure(&cluster, &stage.scenes);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");
    std::thread::scope(|scope| {
        for (scene, number) in stage.scenes.iter().zip(0_u8..) {
            let client = Client::of(&cluster, number, usize::from(number) % cluster.size(), scene.port);
            scope.spawn(move || (0..ROUNDS).for_each(|_| (scene.round)(&client)));
        }
    });
    for api in (0..cluster.size()).map(|index| cluster.api(index)) {
        assert_eq!(api.wait_condition(&gateway, HEALTHY, "True").reason, "Healthy");
        for scene in &stage.scenes {
            api.wait_parent_condition(&scene.route(), HEALTHY, "True", "Healthy");
        }
    }
    for index in 0..cluster.size() {
        assert_eq!(
            cluster.sample(&[index], "guideway_node_finding_reports_total", &[]),
            0.0
        );
    }
}

/// Sessions of each scene; the judgement looks at ten seconds at a time, and these take some.
const ROUNDS: usize = 200;
