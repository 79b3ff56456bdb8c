//! Promise: Guideway is the load balancer of a real Kubernetes cluster.
//!
//! Needs Kubernetes and root, which makes a network namespace, and kubectl, PostgreSQL, BIND, Chromium and the tools:
//! curl, ip, nft, openssl. `make test-kubernetes` runs these tests.

mod api_servers;
mod conditions;
mod dashboard;
mod direct_return;
mod external_name;
mod faults;
mod migration;
mod opentofu;
mod traffic;
mod versions;

use guideway_chaos_tests::api::path_of;
use guideway_chaos_tests::{Api, wait};
use serde_json::Value;

const NODES: [usize; 3] = [0, 1, 2];

/// Waits until a GET of an object returns this HTTP status.
fn wait_status(api: &Api, object: &Value, status: u16) {
    let path = path_of(object);
    wait::until(&format!("GET {path} returns {status}"), || {
        let response = api.get(&path).map_err(|error| error.to_string())?;
        (response.status == status).then_some(()).ok_or_else(|| response.text())
    });
}

/// Waits until a condition of an object is False for this reason, and returns its message.
fn wait_reason(api: &Api, object: &Value, condition: &str, reason: &str) -> String {
    wait::until(&format!("{condition}=False ({reason})"), || {
        let found = api.wait_condition(object, condition, "False");
        if found.reason == reason {
            Ok(found.message)
        } else {
            Err(format!("{found:?}"))
        }
    })
}
