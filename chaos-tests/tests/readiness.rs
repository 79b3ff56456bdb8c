//! Promise: once `/readyz` of a restarted node succeeds, its listeners accept connections, including those that were
//! added while it was down.

use std::net::SocketAddr;

use guideway_chaos_tests::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

/// Binding this many ports takes longer than a request to `/readyz`, and the last one is bound last. The addresses are
/// this test's own, and the ports are below those that the kernel hands out.
const FIRST: u16 = 12_000;
const LAST: u16 = FIRST + 999;

/// Requests to `/readyz` between two pauses.
const BURST: usize = 1000;

#[test]
fn a_ready_node_accepts_connections() {
    let mut cluster = Cluster::start();
    let _endpoint = expose_while_down(&mut cluster);
    cluster.start_again(0);
    assert_eq!(first_answer_when_ready(&cluster), served());
}

#[test]
fn a_ready_node_accepts_connections_after_a_stale_start() {
    let mut cluster = Cluster::start_with(&["start.wait=\"300ms\""]);
    let _endpoint = expose_while_down(&mut cluster);
    cluster.kill(1);
    cluster.kill(2);
    cluster.start_again(0);
    wait::until("the node serves its old configuration", || {
        let response = cluster.api(0).get("/readyz").map_err(|error| error.to_string())?;
        let text = response.text();
        let is_stale = text.contains("[-]caught-up failed") && text.contains("[+]data-plane ok");
        is_stale.then_some(()).ok_or(text)
    });
    assert_eq!(ask(&cluster), Answer::Refused);
    cluster.start_again(1);
    assert_eq!(first_answer_when_ready(&cluster), served());
}

/// Kills the first node, and adds the listener through the others.
fn expose_while_down(cluster: &mut Cluster) -> Endpoint {
    let ip = cluster.addresses().endpoint(0);
    let endpoint = Endpoint::start_at("last", SocketAddr::from((ip, LAST)));
    cluster.kill(0);
    cluster.leader(&[1, 2]);
    cluster.api(1).apply_together(&[
        manifest::gateway("range", &[("main", FIRST)]),
        manifest::client_traffic_policy("range", "main", json!({"portRange": {"start": FIRST, "end": LAST}})),
        manifest::backend("servers", &[endpoint.address()]),
        manifest::tcp_route_to_backend("range", "range", "main", "servers"),
    ]);
    cluster.wait_traffic(&[1, 2], LAST, "the endpoint", |answer| *answer == served());
    endpoint
}

fn first_answer_when_ready(cluster: &Cluster) -> Answer {
    let api = cluster.api(0);
    wait::until("the node is ready", || {
        for _ in 0..BURST {
            if api.get("/readyz").map_err(|error| error.to_string())?.status == 200 {
                return Ok(ask(cluster));
            }
        }
        Err("it is not".to_owned())
    })
}

fn ask(cluster: &Cluster) -> Answer {
    traffic::ask(cluster.listener(0, LAST), cluster.addresses().client(0)).expect("an answer")
}

fn served() -> Answer {
    Answer::Label("last".to_owned())
}
