//! Servers that answer a NAT source address and then refuse it, while the health checks from the nodes' own addresses pass. MySQL and
//! PostgreSQL admit clients by their addresses, so the node logs in to find out.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::health::{Check, Engine as Database, Probe};
use guideway_plan::plan::Pool;
use guideway_plan::values::ForwardingMode;

use super::endpoint_probes::{keys, reserved_port};
use super::services::Service;
use super::source_choice::SourceChoice;
use super::{Engine, Inputs};

/// Each database endpoint with a source address of this node, a port that no flow uses, and the endpoint's check.
pub type LoginPaths = BTreeMap<(SocketAddr, IpAddr), (u16, Arc<Check>)>;

impl Engine {
    pub(crate) fn login_paths(&self) -> LoginPaths {
        let running = self.running.as_ref();
        running.map_or_else(BTreeMap::new, |running| {
            self.inputs.login_paths(&running.program.sources)
        })
    }
}

impl Inputs {
    fn login_paths(&self, choice: &SourceChoice) -> LoginPaths {
        let mut paths = BTreeMap::new();
        for (service, pool) in self.forwardable().filter(|(service, _)| shares_source(service)) {
            for (endpoint, listener) in keys(self, service, pool) {
                let check = service.entry(endpoint).and_then(|entry| service.check(entry));
                let Some(check) = check.filter(|check| admits_by_address(&check.probe)) else {
                    continue;
                };
                let of_pool = choice.of(endpoint.ip()).iter().copied().filter(|_| listener.is_none());
                let sources = of_pool.chain(listener.filter(|address| self.cluster.held.contains(address)));
                paths.extend(sources.map(|source| ((endpoint, source), (reserved_port(), Arc::clone(check)))));
            }
        }
        paths
    }

    /// An endpoint of a service that refuses its source address, with the reason and remedy.
    pub(super) fn refusal(&self, service: &Service, pool: &Pool) -> Option<(SocketAddr, String)> {
        let mut refusals = self.refusals.iter().filter(|_| shares_source(service));
        let (endpoint, (source, message)) =
            refusals.find(|(endpoint, _)| pool.entry(**endpoint).is_some_and(|entry| pool.is_ready(entry)))?;
        Some((
            *endpoint,
            format!("it refuses the NAT source address {source} with {message}"),
        ))
    }
}

/// Whether the endpoints see one address for all clients of the service while it is forwarded.
fn shares_source(service: &Service) -> bool {
    service.mode != ForwardingMode::DirectReturn && !service.preserves_client_address && !service.starts_in_proxy
}

fn admits_by_address(probe: &Probe) -> bool {
    match probe {
        Probe::Database(probe) => probe.engine != Database::Redis,
        probe => matches!(probe, Probe::MySql | Probe::Galera),
    }
}
