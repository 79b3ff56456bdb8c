//! Promise: with `data.max_tries = 1` a refused connection is not redispatched, and a passive check protects the
//! following ones.

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::json;

/// Half of these would select the stopped endpoint.
const CONNECTIONS: usize = 100;

#[test]
fn only_one_connection_fails_before_ejection() {
    let cluster = Cluster::start_nodes(1, &["data.max_tries=1"]);
    let addresses = cluster.addresses();
    let [stays, goes] = ["stays", "goes"].map(|label| Endpoint::start(label, addresses.endpoint(0)));
    let port = cluster.free_port();
    let mut backend = manifest::backend("pair", &[stays.address(), goes.address()]);
    backend["spec"]["healthCheck"] =
        json!({"passive": {"consecutiveLocalOriginFailures": 1, "baseEjectionTime": "300s"}});
    cluster.api(0).apply_all(&[
        backend,
        manifest::gateway("edge", &[("pair", port)]),
        manifest::tcp_route_to_backend("pair", "edge", "pair", "pair"),
    ]);
    cluster.wait_traffic(&[0], port, "the endpoint that is to go", |answer| {
        *answer == Answer::Label("goes".into())
    });

    let gone = goes.address();
    drop(goes);
    wait::until("the endpoint refuses", || {
        match traffic::ask(gone, addresses.client(0)) {
            Ok(Answer::Refused) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let ask = |_| traffic::ask(cluster.listener(0, port), addresses.client(0)).expect("an answer or an end");
    let others: Vec<Answer> = (0..CONNECTIONS)
        .map(ask)
        .filter(|answer| *answer != Answer::Label("stays".into()))
        .collect();
    assert_eq!(others, [Answer::Rejected]);
}
