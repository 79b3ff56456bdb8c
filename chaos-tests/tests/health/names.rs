//! Promise: DNS endpoints follow their name on every node. A new address gets sessions, a removed one keeps its open
//! sessions, and a node with a failing resolver follows the others.
//!
//! See docs/concepts/health.md. Needs BIND: named and dig, as Debian packages them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::named::Named;
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];
const NAME: &str = "db.example.test";
const EVENTS: &str = "/api/v1/namespaces/default/events";

#[test]
fn dns_endpoints_agree_on_every_node() {
    let names = Named::start("names");
    let servers = format!("dns.servers=[\"{}\"]", names.address());
    // No address must wait for that.
    let mut cluster = Cluster::start_with(&[&servers, "dns.keep=\"1h\""]);
    let places: Vec<Ipv4Addr> = (0..3).map(|number| cluster.addresses().endpoint(number)).collect();
    let port = cluster.addresses().free_port();
    let endpoints = places.iter().zip(["e0", "e1", "e2"]);
    let _endpoints: Vec<Endpoint> = endpoints
        .map(|(place, label)| Endpoint::start_at(label, SocketAddr::from((*place, port))))
        .collect();

    names.set_records("db", &places[..2]);
    let listener = serve(&cluster, port);
    wait_answering(&cluster, listener, &["e0", "e1"]);

    names.set_records("db", &places);
    wait_answering(&cluster, listener, &["e0", "e1", "e2"]);

    let mut session = wait::until("a session to e0", || {
        let session = Session::open(cluster.listener(0, listener), cluster.addresses().client(1));
        let session = session.map_err(|error| error.to_string())?;
        if session.label() == "e0" {
            Ok(session)
        } else {
            Err(session.label().to_owned())
        }
    });
    names.set_records("db", &places[1..]);
    wait_answering(&cluster, listener, &["e1", "e2"]);
    session
        .echo("still here")
        .expect("a removed address keeps its sessions");
    let events = cluster.api(1).list(EVENTS, 500).expect("events");
    let gone = format!("no longer resolves to {}", places[0]);
    let is_reported = |event: &Value| event["message"].as_str().is_some_and(|message| message.contains(&gone));
    assert!(events.iter().any(is_reported), "{events:?}");

    one_resolver_fails(&mut cluster, &names);
    names.set_records("db", &places);
    wait_answering(&cluster, listener, &["e0", "e1", "e2"]);
    assert!(
        resolved_refs_message(&cluster).contains("node node-3"),
        "{}",
        resolved_refs_message(&cluster)
    );
}

/// Gives the last node a name server of its own that does not answer.
fn one_resolver_fails(cluster: &mut Cluster, names: &Named) {
    let silent = Named::start("silent");
    silent.signal(Signal::STOP);
    cluster.kill(2);
    let file = cluster.data_dir(2).with_file_name("guideway.toml");
    let configuration = std::fs::read_to_string(&file).expect("a configuration");
    let (before, after) = (names.address().to_string(), silent.address().to_string());
    assert!(configuration.contains(&before), "{configuration}");
    std::fs::write(&file, configuration.replace(&before, &after)).expect("the file can be written");
    cluster.restart(2);
    wait::until("the condition names the failing resolver's node", || {
        let resolved_refs_message = resolved_refs_message(cluster);
        if resolved_refs_message.contains("node node-3: DNS query timed out") {
            Ok(())
        } else {
            Err(resolved_refs_message)
        }
    });
    cluster.wait_sample(&[2], "guideway_node_names_failing", &[], |failing| failing > 0.0);
    // The server stops here, so the node's queries keep failing.
}

fn serve(cluster: &Cluster, port: u16) -> u16 {
    let listener = cluster.free_port();
    let api = cluster.api(0);
    let gateway = manifest::gateway("names", &[("main", listener)]);
    api.apply(&gateway);
    api.apply(&backend(port));
    api.apply(&manifest::tcp_route_to_backend("names", "names", "main", "names"));
    api.wait_condition(&gateway, "Programmed", "True");
    listener
}

fn backend(port: u16) -> Value {
    let mut backend = manifest::backend("names", &[]);
    backend["spec"]["endpoints"] = json!([{"hostname": NAME, "port": port}]);
    backend
}

/// The message of the Backend's ResolvedRefs condition.
fn resolved_refs_message(cluster: &Cluster) -> String {
    let backend = cluster.api(0).read(&backend(1));
    let conditions = backend["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let resolved = conditions.iter().find(|condition| condition["type"] == "ResolvedRefs");
    resolved
        .map(|condition| condition["message"].to_string())
        .unwrap_or_default()
}

/// Waits until forty new sessions through each node reach exactly these endpoints.
fn wait_answering(cluster: &Cluster, port: u16, wanted: &[&str]) {
    let wanted: BTreeSet<String> = wanted.iter().map(|label| (*label).to_owned()).collect();
    for index in NODES {
        wait::until(&format!("{wanted:?} answer through node {index}"), || {
            let listener = cluster.listener(index, port);
            let answers = (0..40).map(|_| traffic::ask(listener, cluster.addresses().client(2)));
            let labels = answers.map(|answer| match answer {
                Ok(Answer::Label(label)) => Ok(label),
                other => Err(format!("{other:?}")),
            });
            let found: BTreeSet<String> = labels.collect::<Result<_, String>>()?;
            if found == wanted {
                Ok(())
            } else {
                Err(format!("{found:?}; {}", resolved_refs_message(cluster)))
            }
        });
    }
}
