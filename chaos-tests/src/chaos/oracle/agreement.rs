//! Once a fault has healed, each client with affinity reaches one endpoint through every node, on both data paths.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::owners;
use crate::chaos::service;
use crate::workload::traffic::Session;
use crate::{Cluster, manifest, wait};

/// The numbers of the clients' addresses, which no other session uses.
const CLIENTS: Range<u8> = 13..19;

/// The endpoints that one round of a client's sessions has reached, and the errors of the others.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reached {
    client: String,
    endpoints: BTreeSet<Result<String, String>>,
}

impl Reached {
    /// Repeats a round of sessions until all reach one endpoint, or the deadline passes. Returns the last round.
    pub fn sample(client: String, deadline: Instant, round: impl Fn() -> BTreeSet<Result<String, String>>) -> Reached {
        let began = Instant::now();
        let mut reached = Reached {
            client,
            endpoints: round(),
        };
        while reached.check().is_err() && Instant::now() < deadline {
            wait::back_off(began);
            reached.endpoints = round();
        }
        reached
    }

    /// The endpoint.
    ///
    /// # Errors
    /// There are several, or a session has failed.
    pub fn check(&self) -> Result<&str, String> {
        match Vec::from_iter(&self.endpoints)[..] {
            [Ok(endpoint)] => Ok(endpoint),
            ref all => Err(format!("the nodes disagree on {}: {all:?}", self.client)),
        }
    }
}

/// The policy under which nodes choose most differently.
pub(crate) fn policy() -> Value {
    json!({"loadBalancer": {"type": "RoundRobin"}, "affinity": {"type": "ClientIP", "replication": "Always"}})
}

/// A proxied route on the nodes' addresses, and a forwarded one on the floating addresses.
#[derive(Debug)]
pub(in crate::chaos) struct AffinityRoutes {
    proxied: Vec<SocketAddr>,
    forwarded: Vec<SocketAddr>,
    pub(in crate::chaos) clients: BTreeSet<IpAddr>,
    /// The longest time until the nodes agreed on all clients, including the probes.
    pub(in crate::chaos) longest_wait: Duration,
}

impl AffinityRoutes {
    pub(in crate::chaos) fn set_up(cluster: &Cluster, forwards: bool) -> AffinityRoutes {
        let serve = |name: &str, mode: &str, addresses: &[IpAddr]| {
            let (port, mut policy) = (cluster.free_port(), policy());
            policy["forwarding"] = json!({"mode": mode});
            let mut gateway = manifest::gateway(name, &[("tcp", port)]);
            if !addresses.is_empty() {
                gateway["spec"]["addresses"] = addresses.iter().map(|address| json!({"value": address})).collect();
            }
            cluster.api(0).apply_together(&[
                gateway.clone(),
                manifest::tcp_route_to_backend(name, name, "tcp", service::NAME),
                manifest::backend_traffic_policy(name, "TCPRoute", name, policy),
            ]);
            cluster.api(0).wait_condition(&gateway, "Programmed", "True");
            port
        };
        let (port, addresses) = (serve("affinity-proxy", "Proxy", &[]), owners::addresses(cluster));
        let nat_port = forwards.then(|| serve("affinity-nat", "NAT", &addresses));
        AffinityRoutes {
            proxied: (0..cluster.size()).map(|node| cluster.listener(node, port)).collect(),
            forwarded: Vec::from_iter(
                nat_port
                    .iter()
                    .flat_map(|port| addresses.map(|ip| SocketAddr::new(ip, *port))),
            ),
            clients: CLIENTS
                .map(|number| cluster.addresses().client(number).into())
                .collect(),
            longest_wait: Duration::ZERO,
        }
    }

    /// Gives the nodes an occasion to disagree. Each sees the clients in another order.
    pub(in crate::chaos) fn visit(&self, silent: Option<usize>) {
        let proxied = (self.proxied.iter().enumerate()).filter(|(node, _)| Some(*node) != silent);
        std::thread::scope(|scope| {
            for (first, listener) in proxied.chain(self.forwarded.iter().enumerate()) {
                let clients = self.clients.iter().cycle().skip(first).take(self.clients.len());
                scope.spawn(move || clients.for_each(|client| drop(endpoint(*listener, *client))));
            }
        });
    }

    /// Waits up to `timeout` for agreement.
    pub(in crate::chaos) fn sample(&mut self, timeout: Duration) -> Vec<Reached> {
        let (began, mut samples) = (Instant::now(), Vec::new());
        for listeners in [&self.proxied, &self.forwarded]
            .into_iter()
            .filter(|all| !all.is_empty())
        {
            samples.extend(self.clients.iter().map(|client| {
                let round = || listeners.iter().map(|listener| endpoint(*listener, *client)).collect();
                Reached::sample(format!("{client} at {listeners:?}"), began + timeout, round)
            }));
        }
        self.longest_wait = self.longest_wait.max(began.elapsed());
        samples
    }
}

fn endpoint(listener: SocketAddr, client: IpAddr) -> Result<String, String> {
    let session = Session::open(listener, client).map_err(|error| format!("{listener}: {error}"))?;
    Ok(session.label().to_owned())
}
