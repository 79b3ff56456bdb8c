//! Hooks, single writers, limits, health checks and drains work with one node and a witness as the majority.

use std::net::SocketAddr;

use guideway_chaos_tests::lab::profile::{Feature, Profile};
use guideway_chaos_tests::lab::witness::WITNESS;
use guideway_chaos_tests::lab::{Layout, OUTSIDE, Setup, name};
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::json;

use super::Scene;

const LIMIT: usize = 10;
const PORT: u16 = 5000;

#[test]
fn one_node_and_a_witness_are_a_majority() {
    let layout = Layout {
        profile: Profile::of([Feature::Witness]),
        ..Layout::default()
    };
    let mut scene = Scene::start_with(&Setup::Plain, layout, &["203.0.113.7"], "--forwarding Proxy");
    let (address, client) = (SocketAddr::new(scene.addresses[0], PORT), scene.lab.v4(OUTSIDE));
    // The witness reaches neither.
    let [first, second] = ["first", "second"].map(|label| Endpoint::start(label, client));
    let mut gateway = manifest::gateway("db", &[("db", PORT)]);
    gateway["spec"]["addresses"] = json!([{"value": address.ip()}]);
    let mut backend = manifest::backend("db", &[first.address(), second.address()]);
    backend["spec"]["singleWriter"] = json!({});
    backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "interval": "200ms"}});
    let limit = json!({"connection": {"connectionLimit": {"value": LIMIT, "scope": "Cluster"}}});
    scene.lab.api(1).apply_together(&[
        gateway.clone(),
        backend.clone(),
        manifest::tcp_route_to_backend("db", "db", "db", "db"),
        manifest::client_traffic_policy("db", "db", limit),
    ]);
    scene.lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let owner = scene.wait_until_routed(&[1, 2]);
    let open = || Session::open(address, client).map_err(|error| error.to_string());
    let fill = || Vec::from_iter((0..LIMIT).map(|_| wait::until("a connection within the limit", open)));
    let sessions = fill();
    open().expect_err("the limit is reached");
    drop(sessions);

    let lab = &scene.lab;
    wait::until("no problem, and a witness that listens on nothing", || {
        let status = (lab.guideway(WITNESS, "status --check")).map_err(|error| format!("{error}\n{}", lab.output()))?;
        status.contains(" witness ").then_some(()).ok_or(status)
    });
    let pools = lab.guideway(WITNESS, "get pools -o json").expect("its API serves");
    assert!(pools.contains(&first.address().to_string()), "{pools}");
    let rules = lab
        .guideway(1, "egress-policy --format nftables")
        .expect("firewall rules");
    assert!(
        !rules.contains(&lab.boxes().second_host(WITNESS).to_string()),
        "{rules}"
    );
    assert!(!lab.must(WITNESS, "ss -Hltn").contains(&format!(":{PORT}")));
    let refused = lab.guideway(1, &format!("address move {} --to {}", address.ip(), name(WITNESS)));
    assert!(
        refused.as_ref().is_err_and(|error| error.contains("it is a witness")),
        "{refused:?}"
    );
    let drain = manifest::node_drain(&name(WITNESS));
    lab.api(1).apply(&drain);
    lab.api(1).wait_condition(&drain, "Drained", "True");
    lab.api(1).delete(&drain);

    scene.lab.cut_power(owner);
    let survivor = scene.wait_until_routed(&[3 - owner]);
    let (lab, sessions) = (&scene.lab, fill());
    open().expect_err("the survivor has the whole limit, and no more");
    drop(sessions);
    assert_eq!(lab.leader_among(&[survivor]), survivor);
    let refused = lab.guideway(survivor, &format!("drain {}", name(survivor)));
    assert!(
        refused.as_ref().is_err_and(|error| error.contains("last live one")),
        "{refused:?}"
    );

    // The survivor's vote alone marks the writer down, and its lease alone must be released.
    let writer = || lab.api(survivor).read(&backend)["status"]["writer"]["endpoint"].take();
    let (dead, living) = match writer() == first.address().to_string() {
        true => (first, second),
        false => (second, first),
    };
    drop(dead);
    wait::until_equal("the writer", &json!(living.address()), writer);
    wait::until("a connection to the new writer", open);
}
