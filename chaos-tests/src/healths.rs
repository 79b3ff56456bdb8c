//! Reads EndpointHealth objects.

use std::net::SocketAddr;

use serde_json::Value;

use crate::{Cluster, namespace, wait};

/// A node's EndpointHealth for an endpoint of a route.
///
/// # Errors
/// The node does not answer, or the endpoint is not checked for that route.
pub fn of(cluster: &Cluster, node: usize, route: &str, endpoint: SocketAddr) -> Result<Value, String> {
    let (key, place) = (namespace::qualified(route), endpoint.to_string());
    let all = cluster.api(node).list(&namespace::path("endpointhealths"), 100)?;
    let mut found = all
        .into_iter()
        .filter(|health| health["spec"]["route"] == key.as_str() && health["spec"]["endpoint"] == place.as_str());
    found.next().ok_or_else(|| format!("{place} is not checked for {key}"))
}

/// Waits until these nodes report an endpoint as `Up` or `Down`. Returns the last node's object.
pub fn wait(cluster: &Cluster, nodes: &[usize], route: &str, endpoint: SocketAddr, wanted: &str) -> Value {
    let mut last = Value::Null;
    for &node in nodes {
        last = wait::until(&format!("{endpoint} of {route} is {wanted} for node {node}"), || {
            let health = of(cluster, node, route, endpoint)?;
            if health["status"]["health"] == wanted {
                Ok(health)
            } else {
                Err(health["status"].to_string())
            }
        });
    }
    last
}
