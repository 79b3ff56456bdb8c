//! The objects that a demo applies through the API.

use serde_json::{Value, json};

use super::endpoints::Endpoints;
use super::layout::LISTENER_PORT;
use super::traffic::{self, Traffic};

/// Name of the Gateway, the TCPRoute and the Backend.
const NAME: &str = "demo";

/// Path of the collection and the object, in the order in which they are applied.
pub(super) fn all(endpoints: Option<&Endpoints>, traffic: Option<&Traffic>) -> Vec<(String, Value)> {
    let own = endpoints.into_iter().flat_map(of_endpoints);
    let own = own.map(|(collection, object)| (collection.to_owned(), object));
    let more = traffic
        .into_iter()
        .flat_map(|traffic| traffic::objects(traffic.servers()));
    [loopback_policy()].into_iter().chain(own).chain(more).collect()
}

/// The demo's servers are on loopback, which a token with the role `edit` could not name otherwise.
fn loopback_policy() -> (String, Value) {
    let policy = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "ExposurePolicy",
        "metadata": {"name": NAME, "namespace": "default"},
        "spec": {"endpointAddresses": ["0.0.0.0/0", "::/0"], "allowNodeEndpoints": true}
    });
    (
        "/apis/guideway.dev/v1alpha1/namespaces/default/exposurepolicies".to_owned(),
        policy,
    )
}

/// The Gateway comes last, so that its listener never accepts a session for which there is no route.
fn of_endpoints(endpoints: &Endpoints) -> [(&'static str, Value); 3] {
    let addresses: Vec<Value> = endpoints
        .all
        .iter()
        .map(|(_, address)| json!({"ip": address.ip(), "port": address.port()}))
        .collect();
    [
        (
            "/apis/guideway.dev/v1alpha1/namespaces/default/backends",
            json!({
                "apiVersion": "guideway.dev/v1alpha1",
                "kind": "Backend",
                "metadata": {"name": NAME, "namespace": "default"},
                "spec": {"endpoints": addresses}
            }),
        ),
        (
            "/apis/gateway.networking.k8s.io/v1/namespaces/default/tcproutes",
            json!({
                "apiVersion": "gateway.networking.k8s.io/v1",
                "kind": "TCPRoute",
                "metadata": {"name": NAME, "namespace": "default"},
                "spec": {
                    "parentRefs": [{"name": NAME, "sectionName": "tcp"}],
                    "rules": [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": NAME}]}]
                }
            }),
        ),
        (
            "/apis/gateway.networking.k8s.io/v1/namespaces/default/gateways",
            json!({
                "apiVersion": "gateway.networking.k8s.io/v1",
                "kind": "Gateway",
                "metadata": {"name": NAME, "namespace": "default"},
                "spec": {
                    "gatewayClassName": "guideway",
                    "listeners": [{"name": "tcp", "protocol": "TCP", "port": LISTENER_PORT}]
                }
            }),
        ),
    ]
}
