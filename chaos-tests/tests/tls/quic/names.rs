//! Routing by server name.

use std::net::UdpSocket;
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, manifest, wait};
use serde_json::{Value, json};

use super::fixture::{Client, DROPPED, Server, expose, list};

#[test]
fn names_share_a_port_and_a_client_socket() {
    let cluster = Cluster::start_single();
    let (api, port, addresses) = (cluster.api(0), cluster.free_port(), cluster.addresses());
    let certificate = Certificate::make(cluster.directory(), "example.test");
    let a = Server::start(addresses.endpoint(0), &certificate, "a");
    let b = Server::start(addresses.endpoint(1), &certificate, "b retry");
    expose(&api, port, &[("a", &[a.address]), ("b", &[b.address])], Vec::new());
    let (listener, from, mut client) = (cluster.listener(0, port), addresses.client(0), Client::start());

    for (number, options) in ["", "v2", "large", "large v2", "unknown-version", "early"]
        .iter()
        .enumerate()
    {
        for name in ["a", "b"] {
            client.run(&format!("bind {name}{number} {from} {listener}"));
            let label = client.run(&format!(
                "connect {name}{number} {name}{number} {name}.example.test {options}"
            ));
            assert_eq!(label, name, "{options}");
        }
    }
    let shared = client.run(&format!("bind shared {from} {listener}"));
    for (key, name) in [("x", "a"), ("y", "b"), ("z", "a")] {
        assert_eq!(
            client.run(&format!("connect {key} shared {name}.Example.Test large")),
            name
        );
    }
    for (key, name) in [("x", "a"), ("y", "b"), ("z", "a")] {
        assert_eq!(client.run(&format!("switch {key}")), "switched");
        assert_eq!(client.run(&format!("ask {key}")), name);
    }

    let sessions = list(&api, "sessions").expect("sessions");
    let specs = sessions
        .iter()
        .map(|session| &session["spec"])
        .filter(|spec| spec["client"] == shared);
    let mut names: Vec<String> = specs
        .map(|spec| format!("{} {} {}", spec["protocol"], spec["sni"], spec["route"]))
        .collect();
    names.sort();
    assert_eq!(
        names,
        [
            r#""UDP" "a.example.test" "default/a""#,
            r#""UDP" "b.example.test" "default/b""#
        ]
    );
    wait::until("the routes' statistics have the flows", || {
        let stats = list(&api, "trafficstats")?;
        let routes = stats.iter().filter(|stats| stats["spec"]["scope"] == "Route");
        let totals: Vec<&Value> = routes.map(|stats| &stats["status"]["total"]["sessions"]).collect();
        (totals == [7, 7]).then_some(()).ok_or(format!("{totals:?}"))
    });
    let review = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "RouteReview",
        "metadata": {"name": "quic", "namespace": manifest::NAMESPACE},
        "spec": {"gateway": "edge", "port": port, "protocol": "QUIC", "client": shared, "sni": "b.example.test"},
    });
    let status = api.create(&review).expect("a response").json()["status"].take();
    assert_eq!(status["endpoint"], b.address.to_string(), "{status}");

    api.delete(&manifest::route_to_backend("TLSRoute", "b", "edge", "quic", "b"));
    wait::until("the access log has the name", || {
        let log = std::fs::read_to_string(cluster.log_file(0)).map_err(|error| error.to_string())?;
        let is_wanted = |line: &str| line.contains(r#""sni":"b.example.test""#) && line.contains("listener_closed");
        log.lines().any(is_wanted).then_some(()).ok_or(log.clone())
    });
    assert_eq!(client.run("ask x"), "a");
}

#[test]
fn refusals_are_counted_and_never_amplified() {
    let cluster = Cluster::start_single();
    let (port, addresses) = (cluster.free_port(), cluster.addresses());
    let endpoint = UdpSocket::bind((addresses.endpoint(0), 0)).expect("a free port");
    let denied = UdpSocket::bind((addresses.client(1), 0)).expect("a free port");
    let rule = json!({"action": "Deny", "principal": {"clientCIDRs": [format!("{}/32", addresses.client(1))]}});
    let acl = json!({"authorization": {"defaultAction": "Allow", "rules": [rule]}});
    let (endpoints, policy) = (
        [endpoint.local_addr().expect("bound")],
        manifest::client_traffic_policy("edge", "quic", acl),
    );
    expose(&cluster.api(0), port, &[("a", &endpoints)], vec![policy]);
    let (listener, from, mut client) = (cluster.listener(0, port), addresses.client(0), Client::start());
    client.run(&format!("bind s {from} {listener}"));
    for hello in ["1 s a.example.test large partial", "2 s other.test", "3 s -"] {
        client.run(&format!("hello {hello}"));
    }
    let socket = UdpSocket::bind((from, 0)).expect("a free port");
    let packet = |version: u32, id: &[u8; 8], length: usize| {
        let mut packet = [&[0xc0][..], &version.to_be_bytes(), &[8], id, &[2, 7, 7]].concat();
        packet.resize(length, 1);
        packet
    };
    for datagram in [
        vec![0x40; 100],
        packet(1, b"tooshort", 1199),
        packet(1, b"nokeyfit", 1200),
        packet(0, b"reflects", 1200),
        packet(9, b"tooshort", 1199),
        packet(9, b"answered", 1200),
    ] {
        socket.send_to(&datagram, listener).expect("sent");
    }
    denied.send_to(&packet(9, b"unserved", 1200), listener).expect("sent");
    let mut reply = [0; 2048];
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a timeout");
    let length = socket.recv(&mut reply).expect("Version Negotiation");
    assert_eq!(
        &reply[..length],
        b"\xc0\0\0\0\0\x02\x07\x07\x08answered\0\0\0\x01\x6b\x33\x43\xcf"
    );
    for (reason, least) in [
        ("no_sni_match", 1.0),
        ("no_sni", 1.0),
        ("acl_denied", 1.0),
        ("unknown_connection_id", 2.0),
        ("initial_too_small", 2.0),
        ("malformed_packet", 1.0),
        ("unsupported_version", 1.0),
        ("hello_timeout", 2.0),
    ] {
        cluster.wait_sample(&[0], DROPPED, &[("reason", reason)], |count| count >= least);
    }
    cluster.wait_sample(&[0], "guideway_dataplane_quic_hello_buffer_bytes", &[], |bytes| {
        bytes == 0.0
    });
    for silent in [socket, denied, endpoint] {
        silent.set_nonblocking(true).expect("O_NONBLOCK");
        silent.recv(&mut reply).expect_err("nothing else is sent");
    }
}

#[test]
fn expose_serves_and_checks_quic() {
    let cluster = Cluster::start_single();
    let (api, port, addresses) = (cluster.api(0), cluster.free_port(), cluster.addresses());
    let certificate = Certificate::make(cluster.directory(), "example.test");
    let server = Server::start(addresses.endpoint(0), &certificate, "up");
    let mute = UdpSocket::bind((addresses.endpoint(1), 0)).expect("a free port");
    let (up, down) = (server.address, mute.local_addr().expect("bound"));
    let cli = CommandLine::new(cluster.kubeconfig());
    let command = format!("expose web --port {port} --to {up} --to {down}");
    cli.fails(2, &format!("{command} --quic"), "--sni");
    cli.must(&format!(
        "{command} --sni web.example.test --quic --check quic --timeout 90s"
    ));
    wait::until("only the QUIC server is healthy", || {
        let all = list(&api, "endpointhealths")?;
        let is_right =
            |health: &Value| health["status"]["takesSessions"] == (health["spec"]["endpoint"] == up.to_string());
        (all.len() == 2 && all.iter().all(is_right))
            .then_some(())
            .ok_or(format!("{all:?}"))
    });
    let protocols = || {
        let gateway = api.read(&manifest::gateway("web", &[]));
        let listeners = gateway["spec"]["listeners"].as_array().expect("listeners").iter();
        listeners
            .map(|listener| listener["protocol"].clone())
            .collect::<Vec<_>>()
    };
    cli.must(&format!("{command} --no-wait"));
    assert_eq!(
        protocols(),
        ["TLS", "guideway.dev/QUIC"],
        "an omitted flag keeps its value"
    );
    let mut client = Client::start();
    client.run(&format!("bind s {} {}", addresses.client(0), cluster.listener(0, port)));
    assert_eq!(client.run("connect 1 s web.example.test"), "up");
    cli.must(&format!("{command} --reset quic --no-wait"));
    assert_eq!(protocols(), ["TLS"]);

    let fields = json!({"affinity": {"type": "QUIC"}, "forwarding": {"mode": "DirectReturn"}});
    let terminating =
        json!([{"name": "q", "protocol": "guideway.dev/QUIC", "port": port, "tls": {"mode": "Terminate"}}]);
    for (object, message) in [
        (
            manifest::backend_traffic_policy("nat", "TLSRoute", "web", fields),
            "must be Proxy, NAT or Auto with QUIC affinity",
        ),
        (
            manifest::gateway_with("terminating", terminating),
            "must be Passthrough",
        ),
    ] {
        let response = api.create(&object).expect("a response");
        assert!(
            response.status == 422 && response.text().contains(message),
            "{}",
            response.text()
        );
    }
}
