//! The fields and cluster state that level 9 added, as far as a single node can have them.
//!
//! As in `level_8.rs`, nothing here makes a node contact a server. Only the Backend `single` has a route, and it has no health check.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::member::Member;
use crate::{manifest, wait};

/// Creates the objects, and a writer in its second epoch.
pub(super) fn configure(node: &Member, [first, second]: [SocketAddr; 2]) {
    let api = node.api();
    api.apply_together(&backends(first));
    api.apply_together(&policies());

    let mut single = manifest::backend("single", &[first, second]);
    single["spec"]["singleWriter"] = json!({"leaseDuration": "5s", "holdNewSessions": "20s"});
    api.apply_together(&[
        single.clone(),
        manifest::gateway("single", &[("single", 15_095)]),
        manifest::route_to_backend("TCPRoute", "single", "single", "single", "single"),
    ]);
    let wait_for_writer = |endpoint: SocketAddr| {
        wait::until("the writer", || {
            let writer = api.read(&single)["status"]["writer"].take();
            let is_open = writer["endpoint"] == endpoint.to_string() && writer["switchover"].is_null();
            is_open.then_some(()).ok_or(writer.to_string())
        });
    };
    wait_for_writer(first);
    node.guideway(&["switchover", "backend/single"]).expect("a switchover");
    wait_for_writer(second);
}

fn backends(endpoint: SocketAddr) -> Vec<Value> {
    let mut galera = manifest::backend("galera", &[endpoint]);
    galera["spec"]["healthCheck"] = json!({
        "active": {"type": "Galera", "connectTimeout": "2s"}, "passive": {"ignoreResets": true},
    });
    let mut tuned = manifest::backend("tuned", &[endpoint]);
    tuned["spec"]["healthCheck"] = json!({"active": {"type": "HTTP", "http": {"path": "/ready"}}});
    tuned["spec"]["endpoints"] = json!([{
        "hostname": "web.shop.invalid", "port": 80, "preferredFamily": "IPv6", "maxConnections": 50,
        "healthCheck": {"expectedMD5": "444bcb3a3fcf8389296c49467f27e1d6", "passive": {"baseEjectionTime": "15s"}},
    }]);
    vec![galera, tuned]
}

fn policies() -> Vec<Value> {
    let terminate = json!({"mode": "Terminate", "certificateRefs": [{"name": "missing"}]});
    let listeners = json!([{"name": "strict", "protocol": "TLS", "port": 15_445, "tls": terminate}]);
    let client = json!({
        "connection": {"acceptLimits": [{"name": "all", "connections": 2000, "connectionsPerSecond": 300}]},
        "tls": {
            "minVersion": "TLSv1.2", "maxVersion": "TLSv1.3", "ecdhCurves": ["X25519", "P-256"],
            "ciphers": ["ECDHE-ECDSA-AES256-GCM-SHA384", "TLS_AES_256_GCM_SHA384"],
        },
    });
    let patient = json!({
        "circuitBreaker": {"perEndpoint": {"maxConnections": 100}, "queueTimeout": "40s"},
        "timeout": {"tcp": {"retryTimeout": "20s", "clientFinTimeout": "30s", "endpointFinTimeout": "45s"}},
    });
    // Its Gateway does not exist, so it reserves no port.
    let range = json!({"portRange": {"start": 20_000, "end": 52_767}});
    vec![
        manifest::gateway_with("strict", listeners),
        manifest::client_traffic_policy("strict", "strict", client),
        manifest::client_traffic_policy("media", "media", range),
        manifest::backend_traffic_policy("patient", "TCPRoute", "patient", patient),
    ]
}
