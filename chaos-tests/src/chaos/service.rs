//! The TCPRoute of a run. Each endpoint is a separate process.

use std::net::SocketAddr;

use serde_json::Value;

use super::schedule::ENDPOINTS;
use crate::{Cluster, EndpointProcess, manifest};

/// Name of its Gateway, TCPRoute and Backend.
pub(super) const NAME: &str = "held";

#[derive(Debug)]
pub(super) struct Service {
    /// All endpoints; the pool has a subset.
    endpoints: Vec<EndpointProcess>,
    port: u16,
}

impl Service {
    /// Starts all endpoints, and routes to those in `set`.
    pub(super) fn start(cluster: &Cluster, set: &[(usize, u32)]) -> Service {
        let endpoints = (0..ENDPOINTS).map(|number| {
            let address = SocketAddr::new(cluster.addresses().endpoint(number).into(), cluster.free_port());
            EndpointProcess::start(&format!("t{number}"), address)
        });
        let service = Service {
            endpoints: endpoints.collect(),
            port: cluster.free_port(),
        };
        let api = cluster.api(0);
        let gateway = manifest::gateway(NAME, &[("tcp", service.port)]);
        api.apply(&gateway);
        api.apply_together(&[service.backend(set)]);
        api.apply(&manifest::tcp_route_to_backend(NAME, NAME, "tcp", NAME));
        api.wait_condition(&gateway, "Programmed", "True");
        service
    }

    /// Its Backend with this set of endpoints, each with its weight.
    pub(super) fn backend(&self, set: &[(usize, u32)]) -> Value {
        let endpoints = set.iter().map(|(number, weight)| (self.address(*number), *weight));
        manifest::weighted_backend(NAME, endpoints)
    }

    /// An endpoint's address.
    pub(super) fn address(&self, number: usize) -> SocketAddr {
        self.endpoints[number].address()
    }

    /// Each node's listener address.
    pub(super) fn listeners(&self, cluster: &Cluster) -> Vec<SocketAddr> {
        (0..cluster.size())
            .map(|node| cluster.listener(node, self.port))
            .collect()
    }
}
