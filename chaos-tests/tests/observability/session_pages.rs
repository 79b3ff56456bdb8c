//! Promise: the pages of a session list have every session once, also in the order of a value that keeps growing.

use std::collections::BTreeSet;

use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest};

const SESSIONS: usize = 90;

pub(crate) fn pages_by_age_neither_overlap_nor_skip(cluster: &Cluster) {
    let endpoint = Endpoint::start("e0", cluster.addresses().endpoint(0));
    let (port, api) = (cluster.free_port(), cluster.api(0));
    api.apply(&manifest::gateway("paged", &[("paged", port)]));
    api.apply(&manifest::backend("paged", &[endpoint.address()]));
    api.apply(&manifest::tcp_route_to_backend("paged", "paged", "paged", "paged"));
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
    let client = cluster.addresses().client(7);
    let open = |number: usize| Session::open(cluster.listener(number % 3, port), client).expect("a session");
    let _sessions = Vec::from_iter((0..SESSIONS).map(open));
    for order in ["age", "-age", "idle", "-idle"] {
        let path =
            format!("/apis/guideway.dev/v1alpha1/sessions?clientCIDR={client}/32&sortBy={order}&limit=7&continue=");
        let (mut items, mut token) = (Vec::new(), Some(String::new()));
        // Each page comes from another node.
        for node in (0..3).cycle().take(SESSIONS) {
            let Some(next) = token else { break };
            let page = cluster.api(node).get(&format!("{path}{next}")).expect("a page").json();
            items.extend(page["items"].as_array().expect("items").iter().cloned());
            token = page["metadata"]["continue"].as_str().map(str::to_owned);
        }
        let names = BTreeSet::from_iter(items.iter().map(|item| item["metadata"]["name"].to_string()));
        assert_eq!((items.len(), names.len()), (SESSIONS, SESSIONS), "by {order}");
        let is_young = |item: &serde_json::Value| item["status"]["ageSeconds"].as_u64().is_some_and(|age| age < 3600);
        assert!(items.iter().all(is_young), "{}", items[0]);
    }
}
