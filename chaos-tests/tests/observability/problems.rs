//! Promise: `guideway status`, the API and the metrics show one list of problems, in which each has its cause and its remedy.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::lab::name;
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::named::Named;
use guideway_chaos_tests::{Cluster, Endpoint, wait};
use serde_json::{Value, json};

#[test]
fn dead_drained_and_mistyped_servers_are_listed_alike_everywhere() {
    let names = Named::start("names");
    let cluster = Cluster::start_nodes(1, &[&format!("dns.servers=[\"{}\"]", names.address())]);
    let cli = CommandLine::new(cluster.kubeconfig());
    let [kept, dead, drained] = [0, 1, 2].map(|number| Endpoint::start("db", cluster.addresses().endpoint(number)));
    let flags = [&kept, &dead, &drained]
        .map(|server| format!("--to {}", server.address()))
        .join(" ");
    cli.must(&format!("expose db --port {} {flags}", cluster.free_port()));
    cli.must(&format!("drain {}", drained.address()));
    drop(dead);
    let wait_for = |wanted: &[&str]| {
        let listed = wait::until("the problems", || {
            let items = cli.json("problems -A")["items"].as_array().cloned().unwrap_or_default();
            let found = Vec::from_iter(
                items
                    .iter()
                    .map(|one| format!("{} {}", one["severity"], one["reason"]).replace('"', "")),
            );
            (found == wanted).then_some(items).ok_or_else(|| format!("{found:?}"))
        });
        let status = cli.must("status").out;
        assert!(status.contains(&format!("Problems: {}\n", wanted.len())), "{status}");
        for problem in &listed {
            let [reason, cause, remedy, since] =
                ["reason", "cause", "remedy", "since"].map(|field| problem[field].as_str().expect(field));
            assert!(
                status.contains(&format!("{reason}: {cause}; {remedy} (since {since})")),
                "{problem} in {status}"
            );
            assert!(
                cluster.sample(&[0], "guideway_cluster_problem", &[("reason", reason)]) > 0.5,
                "{reason}"
            );
        }
        listed
    };
    wait_for(&["Warning EndpointDown", "Info Drained"]);
    cli.must("status --check");

    cli.must(&format!(
        "expose web --port {} --to mistyped.names.test:80 --no-wait",
        cluster.free_port()
    ));
    let listed = wait_for(&["Critical NoEndpoints", "Warning EndpointDown", "Info Drained"]);
    let has = |field: &str, text: &str| listed[0][field].as_str().is_some_and(|found| found.contains(text));
    assert!(
        has("cause", "mistyped.names.test") && has("remedy", "DNS"),
        "{}",
        listed[0]
    );
    cli.fails(1, "status --check", "problems found: 1");
}

#[test]
fn a_node_reaches_its_certificate_authority_through_the_http_proxy() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let cluster = Cluster::start_nodes(
        1,
        &[&format!(
            "http_proxy.url=\"http://{}\"",
            proxy.local_addr().expect("an address")
        )],
    );
    let object = |kind: &str, spec: Value| json!({"apiVersion": "guideway.dev/v1alpha1", "kind": kind, "metadata": {"name": "default"}, "spec": spec});
    let issuer = json!({"server": "https://ca.invalid/directory", "termsOfServiceAgreed": true});
    let mut certificate = object(
        "ACMECertificate",
        json!({"dnsNames": ["www.example.com"], "secretName": "www"}),
    );
    certificate["metadata"]["namespace"] = json!("default");
    cluster.api(0).apply(&object("ACMEIssuer", issuer));
    cluster.api(0).apply(&certificate);

    proxy.set_nonblocking(true).expect("a socket");
    let (mut stream, _) = wait::until("the node connects", || {
        proxy.accept().map_err(|error| error.to_string())
    });
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    assert_eq!(head[0], "CONNECT ca.invalid:443 HTTP/1.1");
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("a response");
    let mut record = [0; 2];
    stream.read_exact(&mut record).expect("a ClientHello");
    assert_eq!(record, [22, 3]);
}

/// The node runs and reaches the others, so neither it nor they may advise starting or removing a node.
pub(crate) fn node_behind_a_blocked_peer_port_is_not_called_lost(site: &mut Site) {
    let members = site.lab.members().to_vec();
    let leader = site.lab.leader_among(&members);
    let blocked = *members.iter().find(|node| **node != leader).expect("a follower");
    let chain = "chain input { type filter hook input priority 0; tcp dport 7444 drop; }";
    site.lab
        .must(blocked, &format!("nft 'add table inet closed {{ {chain}; }}'"));
    let wanted = format!("node {}: PeerPortBlocked", name(blocked));
    for asked in [leader, blocked] {
        let output = wait::until(&wanted, || match site.lab.guideway(asked, "status --check") {
            Err(output) if output.contains(&wanted) && (asked == leader || output.contains("NoLeader")) => Ok(output),
            Ok(output) | Err(output) => Err(output),
        });
        for wrong in ["NodeLost", "guideway remove", "no quorum", "tart the other nodes"] {
            assert!(!output.contains(wrong), "{wrong} in {output}");
        }
    }
    site.lab.must(blocked, "nft delete table inet closed");
    site.lab.wait_for_voters();
    wait::until("the check passes", || site.lab.guideway(leader, "status --check"));
}
