//! A fault on either side stops no traffic and deletes nothing, and both sides converge afterwards.

use guideway_chaos_tests::kubernetes::{Site, connect, source};
use guideway_chaos_tests::{Api, manifest, wait};
use serde_json::Value;

use super::{NODES, wait_reason};

/// The resourceVersions of the mirrored Services and EndpointSlices, which a deletion would change.
fn versions(api: &Api) -> Vec<Value> {
    let paths = ["/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices"];
    let objects = paths.into_iter().flat_map(|path| api.list(path, 100).expect("a list"));
    objects
        .map(|mut object| object["metadata"]["resourceVersion"].take())
        .collect()
}

#[test]
fn the_api_server_stops_the_leader_dies_and_a_list_is_cut_off() {
    let mut site = Site::start();
    let proxy = site.kubernetes.faulty_proxy();
    let kubeconfig = site.kubernetes.kubeconfig("proxy", Some(&proxy), "admin");
    connect(&site.cluster, "east", &kubeconfig, &[]).expect("the source is created");
    let (_first, first_pod) = site.app_pod("first", 10);
    let (port, [_, mut route, _]) = site.expose_app();
    site.wait_only(&NODES, port, "first");
    let before = versions(&site.cluster.api(0));
    assert_eq!(before.len(), 2, "a Service and its slice");

    // The next leader has never seen a list.
    site.kubernetes.stop_server();
    let leader = site.cluster.leader(&NODES);
    let survivors = [(leader + 1) % 3, (leader + 2) % 3];
    let api = site.cluster.api(survivors[0]);
    wait_reason(&api, &source("east"), "Connected", "Unreachable");
    let term = api.read(&source("east"))["status"]["term"].as_u64();
    site.cluster.kill(leader);
    wait::until("the next leader reports", || {
        let response = api.get("/apis/guideway.dev/v1alpha1/kubernetessources/east");
        let found = response.map_err(|error| error.to_string())?.json();
        (found["status"]["term"].as_u64() > term)
            .then_some(())
            .ok_or(found.to_string())
    });
    site.wait_only(&survivors, port, "first");
    site.kubernetes.start_server();
    api.wait_condition(&source("east"), "Synced", "True");
    assert_eq!(versions(&api), before);

    // These fill the first page. The restarted API server no longer has resourceVersion 1.
    for number in 0..260 {
        let address = ([10, 244, 1, 1], 80).into();
        site.kubernetes
            .api
            .apply(&manifest::slice(&format!("a-{number}"), "unrelated", &[address]));
    }
    proxy.break_slices();
    wait::until("two lists are cut off", || {
        (proxy.cut_lists() >= 2)
            .then_some(())
            .ok_or(site.describe(survivors[0]))
    });
    wait_reason(&api, &source("east"), "Synced", "RequestFailed");
    assert_eq!(versions(&api), before);
    let _second = site.app_pod("second", 11);
    site.kubernetes.api.delete(&first_pod);
    site.wait_only(&survivors, port, "first");
    proxy.heal();
    site.wait_only(&survivors, port, "second");

    route["spec"]["rules"][0]["backendRefs"][0]["name"] = "absent".into();
    site.kubernetes.api.apply(&route);
    site.kubernetes
        .api
        .wait_parent_condition(&route, "ResolvedRefs", "False", "BackendNotFound");
}
