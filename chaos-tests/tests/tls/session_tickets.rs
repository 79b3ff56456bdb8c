//! Promise: a TLS session ticket from one node resumes on the others, also after that node is lost.
//!
//! Needs the tools: openssl.

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::tls_client::is_greeted;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, program, wait};
use serde_json::json;

#[test]
fn a_ticket_resumes_on_every_node() {
    let mut cluster = Cluster::start();
    let port = cluster.free_port();
    let endpoint = Endpoint::start("plain", cluster.addresses().endpoint(0));
    cluster.api(0).apply_all(&[
        Certificate::make(cluster.directory(), "tickets.test").secret("own"),
        manifest::gateway_with("edge", json!([manifest::terminating_listener("tls", port, "own")])),
        manifest::backend("plain", &[endpoint.address()]),
        manifest::tcp_route_to_backend("plain", "edge", "tls", "plain"),
    ]);
    let listeners = [0, 1, 2].map(|node| cluster.listener(node, port));
    for listener in listeners {
        wait::until("the route", || {
            let is_served = is_greeted(listener, "plain", &[], None);
            is_served.then_some(()).ok_or_else(|| format!("{listener} refuses"))
        });
    }
    let directory = cluster.directory().to_owned();
    let sessions = ["-tls1_2", "-tls1_3"].map(|version| {
        let file = directory.join(format!("session{version}")).display().to_string();
        // The ticket comes before the greeting.
        assert!(is_greeted(listeners[0], "plain", &[version, "-sess_out", &file], None));
        (version, file)
    });
    cluster.kill(0);
    for (version, file) in &sessions {
        for listener in &listeners[1..] {
            let arguments = ["s_client", version, "-sess_in", file, "-connect", &listener.to_string()];
            let output = program::run_with(program::command("openssl").args(arguments), "").expect("a handshake");
            assert!(output.contains("\nReused, "), "{version} at {listener}: {output}");
        }
    }
}
