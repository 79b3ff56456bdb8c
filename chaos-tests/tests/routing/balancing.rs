//! Promise: standby endpoints take over at once and fail back as configured; least connections and round robin follow
//! the weights, and their flows survive a node; an affinity group keeps a client on one server; per-datagram balancing
//! spreads one sender.
//!
//! See docs/tasks/balancing.md.

pub(crate) mod affinity_group;
pub(crate) mod algorithms;
mod per_datagram;
pub(crate) mod standby;

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, manifest, namespace, wait};
use serde_json::{Value, json};

/// Serves a Backend on a new port, through a Gateway, a route and a policy of the same name; returns the port.
pub(crate) fn serve(cluster: &Cluster, protocol: &str, backend: Value, policy: Value) -> u16 {
    let name = backend["metadata"]["name"].as_str().expect("a name").to_owned();
    let (port, kind) = (cluster.free_port(), format!("{protocol}Route"));
    let gateway = manifest::gateway_with(&name, json!([{"name": "main", "protocol": protocol, "port": port}]));
    let api = cluster.api(0);
    api.apply_together(&[
        backend,
        gateway.clone(),
        manifest::route_to_backend(&kind, &name, &name, "main", &name),
        manifest::backend_traffic_policy(&name, &kind, &name, policy),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_caught_up(&Vec::from_iter(0..cluster.size()));
    port
}

/// The endpoint that greets a new connection of a client.
fn greeter(cluster: &Cluster, node: usize, port: u16, client: u8) -> String {
    match traffic::ask(cluster.listener(node, port), cluster.addresses().client(client)) {
        Ok(Answer::Label(label)) => label,
        other => panic!("client {client} through node {node}: {other:?}\n{}", cluster.output()),
    }
}

/// The labelled endpoint that answers a datagram of `socket` to `listener`.
fn responder(socket: &UdpSocket, listener: SocketAddr) -> String {
    static QUESTIONS: AtomicU64 = AtomicU64::new(0);
    let question = QUESTIONS.fetch_add(1, Ordering::Relaxed).to_string();
    socket.connect(listener).expect("a loopback address");
    wait::until(&format!("an answer through {listener}"), || {
        socket.send(question.as_bytes()).map_err(|error| error.to_string())?;
        let mut buffer = [0; 64];
        // Skips late replies to earlier requests.
        loop {
            let length = socket.recv(&mut buffer).map_err(|error| error.to_string())?;
            let answer = String::from_utf8_lossy(&buffer[..length]);
            if let Some((label, echoed)) = answer.split_once(' ')
                && echoed == question
            {
                return Ok(label.to_owned());
            }
        }
    })
}

/// Waits until a route has sessions, all of which give this reason for their endpoint.
fn wait_reason(cluster: &Cluster, route: &str, reason: &str) {
    let route = namespace::qualified(route);
    wait::until(&format!("the sessions of {route} have the reason {reason}"), || {
        let mut sessions = cluster.api(0).list(&namespace::path("sessions"), 500)?;
        sessions.retain(|session| session["spec"]["route"] == route.as_str());
        let has_reason = |session: &Value| session["status"]["choice"]["reason"] == reason;
        if !sessions.is_empty() && sessions.iter().all(has_reason) {
            Ok(())
        } else {
            Err(format!("{sessions:?}"))
        }
    });
}

/// Waits until a node has at least this many pins.
fn wait_pins(cluster: &Cluster, node: usize, count: usize) {
    wait::until(&format!("{count} pins"), || {
        let pins = cluster.api(node).list("/apis/guideway.dev/v1alpha1/pins", 500)?;
        if pins.len() >= count {
            Ok(())
        } else {
            Err(format!("{} pins", pins.len()))
        }
    });
}
