//! An ACL holds beside other policies, and goes with its service.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, wait};
use guideway_netns::Namespace;

use super::Shell;

const POLICIES: &str = "
apiVersion: guideway.dev/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: acl}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: db}]
  authorization: {defaultAction: Deny, rules: [{action: Allow, principal: {clientCIDRs: [FRIEND]}}]}
---
apiVersion: guideway.dev/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: limit}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: db, sectionName: tcp}]
  connection: {connectionLimit: {value: 100}}";

fn is_served(listener: SocketAddr, client: impl Into<std::net::IpAddr>) -> bool {
    matches!(traffic::ask(listener, client), Ok(Answer::Label(_)))
}

#[test]
fn an_acl_outlasts_a_limit_but_not_its_service() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    let server = Endpoint::start("server", cluster.addresses().endpoint(0));
    let (port, [friend, other]) = (
        cluster.free_port(),
        [1, 2].map(|number| cluster.addresses().client(number)),
    );
    let served = || [friend, other].map(|client| is_served(cluster.listener(0, port), client));
    let expose = format!("guideway expose db --port {port} --to {}", server.address());
    let policies = POLICIES.replace("FRIEND", &friend.to_string());
    shell.run(&format!("{expose}; echo '{policies}' | guideway apply --wait -f -"));
    assert_eq!(served(), [true, false]);
    let described = shell.run("guideway describe exposedservice db | tr -s ' '");
    for row in [
        "authorization ClientTrafficPolicy default/acl",
        "connection.connectionLimit.value ClientTrafficPolicy default/limit",
    ] {
        assert!(described.contains(row), "{described}");
    }
    let sessions = || {
        let path = "/apis/guideway.dev/v1alpha1/namespaces/default/trafficstats";
        let all = cluster.api(0).list(path, 100).expect("statistics");
        all.iter()
            .filter(|one| one["spec"]["scope"] != "Namespace")
            .filter_map(|one| one["status"]["total"]["sessions"].as_u64())
            .max()
            .unwrap_or_default()
    };
    wait::until_equal("the session is counted", &true, || sessions() > 0);

    shell.run(&format!("guideway delete exposedservice db; {expose}"));
    wait::until_equal("the statistics are new", &0, sessions);
    assert_eq!(served(), [true, true]);
}

#[test]
fn an_imported_ipv4_bind_is_closed_to_ipv6() {
    let host = Namespace::new();
    host.enter();
    let cluster = Cluster::start_nodes(1, &["data.address = \"all\""]);
    let shell = Shell::new(&cluster, cluster.directory());
    host.ip("address add 10.8.0.1 dev lo");
    let server = Endpoint::start("server", Ipv4Addr::new(10, 8, 0, 1));
    let port = cluster.free_port();
    let import = |binds: &str| {
        shell.run(&format!(
            "printf 'listen db\nmode tcp\nbind {binds}\nserver a {}\n' >haproxy.cfg
             guideway import haproxy haproxy.cfg | guideway apply --wait -f -",
            server.address()
        ));
        let (v4, v6) = (Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST);
        [is_served((v4, port).into(), v4), is_served((v6, port).into(), v6)]
    };
    assert_eq!(import(&format!("0.0.0.0:{port}")), [true, false]);
    assert_eq!(import(&format!("0.0.0.0:{port},:::{port}")), [true, true]);
    assert_eq!(import(&format!("0.0.0.0:{port}")), [true, false]);
}
