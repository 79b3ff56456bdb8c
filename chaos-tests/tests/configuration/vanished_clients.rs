//! Promise: the watch of a client that vanishes without closing its connection ends.
//!
//! Needs root.

use guideway_chaos_tests::{Cluster, http, samples, wait};

#[test]
fn the_watch_of_a_vanished_client_ends() {
    let cluster = Cluster::start_in_boxes(&[], 32_768..=60_999);
    let watches = || {
        let page = cluster
            .boxes()
            .run(1, "curl --silent --noproxy '*' http://127.0.0.1:7445/metrics", &[]);
        samples::sum(&page.expect("metrics"), "guideway_api_watches_active", &[]) > 0.0
    };
    let url = cluster.api(0).url("/api/v1/namespaces/default/configmaps?watch=true");
    let _watch = http::Watch::open(&url).expect("a watch");
    wait::until_equal("the watch is counted", &true, watches);
    cluster.boxes().on_switch("ip link set port4 nomaster");
    wait::until_equal("the watch has ended", &false, watches);
}
