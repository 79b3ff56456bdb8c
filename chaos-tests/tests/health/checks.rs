//! Promise: checks over TLS, gRPC, steps with Secrets, agents and PROXY probes judge real servers correctly, and endpoints come from
//! SRV records and ExternalName Services. What the nodes agree on survives the loss of the leader.
//!
//! Needs root, nginx, Redis, etcd, Postfix, BIND and the tools: openssl.
//!
//! See docs/concepts/health.md.

mod agent;
mod discovery;
pub(crate) mod protocols;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, healths, manifest, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

/// A Backend that never uses an endpoint that is down. Its endpoints start down, so `Up` proves that a probe has passed.
fn checked(name: &str, endpoints: &[SocketAddr], mut active: Value) -> Value {
    let mut backend = manifest::backend(name, endpoints);
    active["interval"] = json!("300ms");
    active["timeout"] = json!("3s");
    active["initialState"] = json!("Down");
    backend["spec"]["healthCheck"] = json!({"active": active, "panicThreshold": 0});
    backend
}

/// Serves a Backend on a new port, through a Gateway and a route of the same name; returns the port.
fn serve(cluster: &Cluster, backend: &Value) -> u16 {
    let (name, port) = (
        backend["metadata"]["name"].as_str().expect("a name"),
        cluster.free_port(),
    );
    cluster.api(0).apply_together(&[
        backend.clone(),
        manifest::gateway(name, &[("main", port)]),
        manifest::tcp_route_to_backend(name, name, "main", name),
    ]);
    port
}

/// Waits until an endpoint is down, and a node's vote gives this reason.
fn wait_down(cluster: &Cluster, route: &str, endpoint: SocketAddr, reason: &str) {
    wait::until(&format!("{endpoint} of {route} is down with {reason:?}"), || {
        let status = &healths::of(cluster, 0, route, endpoint)?["status"];
        if status["health"] == "Down" && status["nodes"].to_string().contains(reason) {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
}

/// The endpoints that answer `count` new sessions through a node.
fn answers(cluster: &Cluster, node: usize, port: u16, count: usize) -> Result<Vec<String>, String> {
    let answers = (0..count).map(|_| traffic::ask(cluster.listener(node, port), cluster.addresses().client(2)));
    let labels = answers.map(|answer| match answer {
        Ok(Answer::Label(label)) => Ok(label),
        other => Err(format!("{other:?}")),
    });
    labels.collect()
}

/// Waits until new sessions through each of `nodes` reach exactly these endpoints.
fn wait_answering(cluster: &Cluster, nodes: &[usize], port: u16, wanted: &[&str]) {
    for &node in nodes {
        wait::until(&format!("{wanted:?} answer through node {node}"), || {
            let found: BTreeSet<String> = answers(cluster, node, port, 30)?.into_iter().collect();
            if found.iter().eq(wanted) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }
}

/// A server that sends a fixed reply to each connection, like a script under xinetd. It ends when dropped.
struct Script {
    address: SocketAddr,
    reply: Arc<Mutex<Option<&'static str>>>,
}

impl Script {
    fn start(ip: IpAddr, reply: &'static str) -> Script {
        let listener = TcpListener::bind((ip, 0)).expect("a port");
        let script = Script {
            address: listener.local_addr().expect("its address"),
            reply: Arc::new(Mutex::new(Some(reply))),
        };
        let reply = Arc::clone(&script.reply);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(reply) = *reply.lock().expect("not poisoned") else {
                    return;
                };
                stream
                    .set_read_timeout(Some(Duration::from_secs(1)))
                    .expect("a timeout");
                // Reading one byte leaves the rest of the request unread, so that closing resets the connection.
                drop(stream.read(&mut [0]).and_then(|_| stream.write_all(reply.as_bytes())));
            }
        });
        script
    }

    fn set(&self, reply: &'static str) {
        *self.reply.lock().expect("not poisoned") = Some(reply);
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        *self.reply.lock().expect("not poisoned") = None;
        drop(TcpStream::connect(self.address));
    }
}
