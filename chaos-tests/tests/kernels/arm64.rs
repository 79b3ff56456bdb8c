//! An arm64 node beside two x86-64 nodes.
//!
//! Needs root and QEMU. `make test-arm64` runs it.

use std::net::SocketAddr;

use guideway_chaos_tests::guest::Machine;
use guideway_chaos_tests::lab::guest_node::{GUEST, Wiring};
use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{FAMILIES, Site};
use guideway_chaos_tests::manifest;
use serde_json::json;

use super::{CHECK_HOST, GuestSite, RECORDS, assert_program_loads};

/// The endpoint that an x86-64 node names for a client.
fn review(site: &Site, route: &Route, client: SocketAddr) -> SocketAddr {
    let review = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "RouteReview",
        "metadata": {"name": "asked", "namespace": "default"},
        "spec": {"gateway": route.name, "listener": route.name, "client": client},
    });
    let answer = site.lab.api(1).create(&review).expect("an answer");
    let endpoint = answer.json()["status"]["endpoint"].take();
    serde_json::from_value(endpoint).unwrap_or_else(|_| panic!("{}", answer.text()))
}

#[test]
fn an_arm64_node_selects_alike_and_takes_over() {
    let package = std::env::var_os("ARM64_PACKAGE").expect("make test-arm64 names the package");
    let layout = Site::layout().with("data.driver", "\"io_uring\"");
    let mut lab = GuestSite::start(
        Machine::arm64("6.1", package.into()),
        "virtio_net",
        Wiring::Plain,
        layout,
    );
    assert_eq!(lab.site.lab.must(GUEST, "uname -m").trim(), "aarch64");
    assert_program_loads("6.1-arm64", &lab.site.lab.must(GUEST, CHECK_HOST));
    lab.assert_serves();
    for route in lab
        .proxied
        .iter()
        .chain(&lab.forwarded)
        .filter(|route| route.protocol == "TCP")
    {
        for family in FAMILIES.into_iter().cycle().take(24) {
            let connection = route.connect(family);
            let expected = review(&lab.site, route, connection.client);
            let reached = lab.site.backend_host(connection.greeting.endpoint);
            assert!(
                reached.contains(&expected.ip()),
                "{}: {reached:?}, not {expected}",
                route.name
            );
        }
    }

    lab.site.gather_on(1);
    let accepted = lab.site.sample(&[GUEST], RECORDS, &[("result", "accepted")]);
    let mut load = lab.forwarded_load();
    lab.site
        .wait_sample(&[GUEST], RECORDS, &[("result", "accepted")], accepted + 1.0);
    // That leaves the arm64 node as the only successor.
    let (api, drain) = (lab.site.lab.api(1), manifest::node_drain("box-2"));
    api.apply(&drain);
    api.wait_condition(&drain, "Drained", "True");
    lab.site.lab.cut_power(1);
    lab.site.wait_for_takeover(&[GUEST]);
    load.assert_progress("on the arm64 node");
    load.finish();
}
