//! Servers that answer a NAT source address and then refuse it, while the health checks from the nodes' own addresses pass. MySQL and
//! MariaDB do that to a host that has broken off too many handshakes, or that no account allows. The node logs in to find out.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::health::{DatabaseProbe, Engine as Database, Probe};
use guideway_plan::plan::Pool;
use guideway_plan::resource::ForwardingMode;

use super::endpoint_probes::{keys, reserved_port};
use super::services::Service;
use super::source_choice::SourceChoice;
use super::{Engine, Inputs};

impl Engine {
    pub(crate) fn mysql_paths(&self) -> BTreeMap<(SocketAddr, IpAddr), u16> {
        let running = self.running.as_ref();
        running.map_or_else(BTreeMap::new, |running| {
            self.inputs.mysql_paths(&running.program.sources)
        })
    }
}

impl Inputs {
    fn mysql_paths(&self, choice: &SourceChoice) -> BTreeMap<(SocketAddr, IpAddr), u16> {
        let mut paths = BTreeMap::new();
        for (service, pool) in self.forwardable().filter(|(service, _)| shares_source(service)) {
            let is_mysql = |endpoint| {
                matches!(
                    service.entry(endpoint).and_then(|entry| service.probe(entry)),
                    Some(
                        Probe::MySql
                            | Probe::Galera
                            | Probe::Database(DatabaseProbe {
                                engine: Database::MySql | Database::Galera,
                                ..
                            })
                    )
                )
            };
            for (endpoint, listener) in keys(self, service, pool).filter(|(endpoint, _)| is_mysql(*endpoint)) {
                let of_pool = choice.of(endpoint.ip()).iter().copied().filter(|_| listener.is_none());
                let sources = of_pool.chain(listener.filter(|address| self.cluster.held.contains(address)));
                paths.extend(sources.map(|source| ((endpoint, source), reserved_port())));
            }
        }
        paths
    }

    /// An endpoint of a service that refuses its source address, with the reason and remedy.
    pub(super) fn refusal(&self, service: &Service, pool: &Pool) -> Option<(SocketAddr, String)> {
        let mut refusals = self.refusals.iter().filter(|_| shares_source(service));
        let (endpoint, (source, message)) =
            refusals.find(|(endpoint, _)| pool.entry(**endpoint).is_some_and(|entry| pool.is_ready(entry)))?;
        let detail = format!(
            "it refuses the NAT source address {source} with {message:?}; run FLUSH HOSTS and raise max_connect_errors, or allow that \
             address in its accounts"
        );
        Some((*endpoint, detail))
    }
}

/// Whether the endpoints see one address for all clients of the service while it is forwarded.
fn shares_source(service: &Service) -> bool {
    service.mode != ForwardingMode::DirectReturn && !service.preserves_client_address && !service.starts_in_proxy
}
