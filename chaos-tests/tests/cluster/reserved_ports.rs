//! Promise: stored configuration never stops a node from starting. A Gateway on a node's own port gets a condition
//! instead.
//!
//! Needs root and the tools: ip.

use std::collections::BTreeSet;

use guideway_chaos_tests::lab::{Lab, Setup};
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{Addresses, Api, Cluster, binary, manifest, wait};
use serde_json::{Value, json};

#[test]
fn a_node_restarts_with_gateways_on_its_own_ports() {
    let mut cluster = Cluster::start();
    let ports = [("api", 7443), ("peer", 7444), ("metrics", 7445)];
    let own = manifest::gateway("own", &ports);
    cluster.api(0).apply(&own);
    cluster.wait_caught_up(&[0, 1, 2]);
    cluster.kill(2);
    cluster.restart(2);
    for (key, _) in ports {
        wait_status(&cluster.api(0), &own, &format!("reserved for {key}.listen"));
    }
    cluster.api(0).delete(&own);

    // The nodes share a machine, so the others could take the ports of one that is down.
    cluster.kill(2);
    let mut foreign = manifest::gateway("foreign", &ports);
    foreign["spec"]["addresses"] = json!([{"value": cluster.node(2).address}]);
    cluster.api(0).apply(&foreign);
    wait_status(&cluster.api(0), &foreign, "reserved for api.listen of node node-3");
    cluster.restart(2);
}

#[test]
fn a_node_starts_with_more_listeners_than_file_descriptors() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(folder.path(), "one", addresses.base());
    node.set("data.threads = 4");
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    let ports: BTreeSet<u16> = (0..64).map(|_| addresses.free_port()).collect();
    let listeners = ports
        .iter()
        .map(|port| json!({"name": format!("p{port}"), "protocol": "TCP", "port": port}));
    let gateway = manifest::gateway_with("many", listeners.collect());
    node.api().apply(&gateway);
    node.stop();

    let (guideway, config) = (binary::guideway(), node.config().display());
    let line = format!("ulimit -n 160; exec {} run --config {config}", guideway.display());
    let _process = Process::start("sh", ["-c", &line]);
    wait_status(
        &node.api(),
        &gateway,
        "listeners may use 80 of this node's 160 file descriptors",
    );
}

#[test]
fn a_gateway_does_not_take_the_failover_port() {
    let lab = Lab::start(&Setup::Plain);
    let (api, address) = (lab.api(1), lab.v4(100));
    let squatter = manifest::gateway_with("udp", json!([{"name": "main", "protocol": "UDP", "port": 7446}]));
    api.apply(&squatter);
    api.wait_condition(&squatter, "Programmed", "True");
    lab.add_pool();
    let mut web = manifest::gateway("web", &[("main", 80)]);
    web["spec"]["addresses"] = json!([{"value": address}]);
    api.apply(&web);
    wait_status(&api, &squatter, "reserved for failover.port");
    lab.settled(address);
}

fn wait_status(api: &Api, gateway: &Value, wanted: &str) {
    wait::until(wanted, || {
        let status = api.read(gateway)["status"].to_string();
        status.contains(wanted).then_some(()).ok_or(status)
    });
}
