//! Promise: once a restarted node reports ready, at `/readyz` or to systemd, its listeners accept connections, including
//! those that were added while it was down. A port that is taken does not keep it from starting.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixDatagram;

use guideway_chaos_tests::member::Launch;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

/// Binding this many ports takes longer than a request to `/readyz`, and the last one is bound last.
const PORTS: u16 = 1000;

/// Requests to `/readyz` between two pauses.
const BURST: usize = 1000;

#[test]
fn a_ready_node_accepts_connections() {
    let mut cluster = Cluster::start();
    let endpoint = expose_while_down(&mut cluster);
    cluster.start_again(0);
    assert_eq!(first_answer_when_ready(&cluster, &endpoint), served());
}

#[test]
fn a_ready_node_accepts_connections_after_a_stale_start() {
    let mut cluster = Cluster::start_with(&["start.wait=\"300ms\""]);
    let endpoint = expose_while_down(&mut cluster);
    cluster.kill(1);
    cluster.kill(2);
    cluster.start_again(0);
    wait::until("the node serves its old configuration", || {
        let response = cluster.api(0).get("/readyz").map_err(|error| error.to_string())?;
        let text = response.text();
        let is_stale = text.contains("[-]caught-up failed") && text.contains("[+]data-plane ok");
        is_stale.then_some(()).ok_or(text)
    });
    assert_eq!(ask(&cluster, &endpoint), Answer::Refused);
    cluster.start_again(1);
    assert_eq!(first_answer_when_ready(&cluster, &endpoint), served());
}

#[test]
fn systemd_is_notified_once_connections_are_accepted() {
    let mut cluster = Cluster::start();
    let endpoint = expose_while_down(&mut cluster);
    let path = cluster.directory().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    let node = cluster.member(0).spawn_with(&Launch {
        prefix: vec![format!("NOTIFY_SOCKET={}", path.display())],
        ..Launch::default()
    });
    let mut state = [0; 256];
    let mut length = 0;
    while length == 0 || state.starts_with(b"STATUS=") {
        length = systemd.recv(&mut state).expect("a notification");
    }
    assert!(state[..length].starts_with(b"READY=1"), "{}", node.tail());
    assert_eq!(ask(&cluster, &endpoint), served());
}

#[test]
fn a_taken_port_shows_in_the_gateway_and_in_strict_readiness() {
    let mut cluster = Cluster::start();
    let endpoint = expose_while_down(&mut cluster);
    let _holder = TcpListener::bind(cluster.listener(0, endpoint.address().port())).expect("a free port");
    cluster.restart(0);
    wait::until("the Gateway names the failed bind", || {
        let status = cluster.api(0).read(&manifest::gateway("range", &[]))["status"].to_string();
        status.contains("EADDRINUSE").then_some(()).ok_or(status)
    });
    let ready = |node: usize, query| cluster.api(node).get(&format!("/readyz?{query}")).expect("a response");
    let (remark, strict) = ("cannot serve port ", ready(0, "strict"));
    assert!(
        strict.status == 503 && strict.text().contains(remark),
        "{}",
        strict.text()
    );
    assert!(ready(0, "").is_success() && ready(0, "verbose").text().contains(remark));
}

/// Kills the first node, and adds a port range through the others. The endpoint serves the last port.
fn expose_while_down(cluster: &mut Cluster) -> Endpoint {
    let first = free_range(cluster);
    let last = first + PORTS - 1;
    let endpoint = Endpoint::start_at("last", SocketAddr::from((cluster.addresses().endpoint(0), last)));
    cluster.kill(0);
    cluster.leader(&[1, 2]);
    cluster.api(1).apply_together(&[
        manifest::gateway("range", &[("main", first)]),
        manifest::client_traffic_policy("range", "main", json!({"portRange": {"start": first, "end": last}})),
        manifest::backend("servers", &[endpoint.address()]),
        manifest::tcp_route_to_backend("range", "range", "main", "servers"),
    ]);
    cluster.wait_traffic(&[1, 2], last, "the endpoint", |answer| *answer == served());
    endpoint
}

/// The first port of a free range below those of `free_port`. The addresses are this test's own, so only the nodes and the
/// host's wildcard listeners hold ports on them.
fn free_range(cluster: &Cluster) -> u16 {
    let is_free = |first: &u16| (*first..first + PORTS).all(|port| cluster.addresses().is_free(port));
    (10_000..20_000)
        .step_by(PORTS.into())
        .find(is_free)
        .expect("a free range")
}

fn first_answer_when_ready(cluster: &Cluster, endpoint: &Endpoint) -> Answer {
    let api = cluster.api(0);
    wait::until("the node is ready", || {
        for _ in 0..BURST {
            if api.get("/readyz").map_err(|error| error.to_string())?.status == 200 {
                return Ok(ask(cluster, endpoint));
            }
        }
        Err("it is not".to_owned())
    })
}

fn ask(cluster: &Cluster, endpoint: &Endpoint) -> Answer {
    let listener = cluster.listener(0, endpoint.address().port());
    traffic::ask(listener, cluster.addresses().client(0)).expect("an answer")
}

fn served() -> Answer {
    Answer::Label("last".to_owned())
}
