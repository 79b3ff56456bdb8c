//! Endpoints from SRV records and ExternalName Services.

use guideway_chaos_tests::named::Named;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, manifest};
use serde_json::json;

use super::{NODES, serve, wait_answering};

#[test]
fn srv_records_and_external_names_are_followed_across_a_failover() {
    let named = Named::start("names");
    let servers = format!("dns.servers=[\"{}\"]", named.address());
    let mut cluster = Cluster::start_with(&[&servers, "dns.keep=\"1s\""]);
    let ips = [0, 1].map(|number| cluster.addresses().endpoint(number));
    // `a` and `b` are two ports of one host. The ports all differ, so that `d` can have that of `a` on the host of `c`.
    let [a, b, c] = [("a", 0), ("b", 0), ("c", 1)]
        .map(|(label, host)| Endpoint::start_at(label, (ips[host], cluster.free_port()).into()));
    let publish = |records: &[(u16, &Endpoint)], alias: usize| {
        let mut lines = format!("h0 1 A {}\nh1 1 A {}\nalias 1 CNAME h{alias}\n", ips[0], ips[1]);
        for (priority, endpoint) in records {
            let (host, port) = (
                usize::from(endpoint.address().ip() == ips[1]),
                endpoint.address().port(),
            );
            lines += &format!("_db._tcp 1 SRV {priority} 5 {port} h{host}\n");
        }
        named.set_lines(&lines);
    };
    publish(&[(10, &a), (10, &b), (20, &c)], 0);
    let mut backend = manifest::backend("srv", &[]);
    backend["spec"]["endpoints"] = json!([{"srv": {"name": "_db._tcp.example.test"}}]);
    backend["spec"]["healthCheck"] = json!({"active": {"timeout": "3s"}});
    let port = serve(&cluster, &backend);
    wait_answering(&cluster, &NODES, port, &["a", "b"]);
    let condition = cluster.api(0).read(&backend)["status"]["conditions"].to_string();
    assert!(condition.contains(&c.address().to_string()), "{condition}");

    let _d = Endpoint::start_at("d", (ips[1], a.address().port()).into());
    let (mut service, external) = (manifest::service("external", 80), cluster.free_port());
    let ports = json!([{"port": 80, "targetPort": a.address().port()}]);
    service["spec"] = json!({"type": "ExternalName", "externalName": "alias.example.test", "ports": ports});
    cluster.api(0).apply_together(&[
        service,
        manifest::gateway("external", &[("main", external)]),
        manifest::tcp_route("external", "external", "main", &[("external", 80, 1)]),
    ]);
    wait_answering(&cluster, &NODES, external, &["a"]);

    let leader = cluster.leader(&NODES);
    let other = (leader + 1) % 3;
    let session = Session::open(cluster.listener(other, external), cluster.addresses().client(1));
    let mut session = session.expect("a session");
    cluster.kill(leader);
    publish(&[(10, &b), (20, &c)], 1);
    wait_answering(&cluster, &[other], port, &["b"]);
    wait_answering(&cluster, &[other], external, &["d"]);
    session
        .echo("still here")
        .expect("a removed address keeps its sessions");
    cluster.restart(leader);
    wait_answering(&cluster, &NODES, port, &["b"]);

    publish(&[(30, &b), (20, &c)], 1);
    wait_answering(&cluster, &NODES, port, &["c"]);
    drop(c);
    wait_answering(&cluster, &NODES, port, &["b"]);
}
