//! Diagnoses of forwarded routes, for their conditions.

mod cache;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::Pool;
use guideway_plan::values::ForwardingMode;

pub(super) use self::cache::FindingsCache;
use super::auto::{Basis, Mode, blocked};
use super::endpoint_probes::{Evidence, MISSES, UNANSWERED_INTERVAL};
use super::listeners::{endpoints, path_problem};
use super::services::Service;
use super::{EndpointProbes, Engine, Inputs, Running, now};
use crate::lifetime::SECOND;

/// How long a shortage is named after the last packet that it cost.
const SHORTAGE_MEMORY: i64 = 30 * SECOND;

/// When each listener last ran out of ports or slots.
#[derive(Default)]
pub(super) struct Shortages(BTreeMap<(SocketKey, Cause), i64>);

impl Shortages {
    pub(super) fn note(&mut self, socket: SocketKey, cause: Cause, now: i64) {
        self.0.insert((socket, cause), now);
    }
}

pub(super) fn finding(cause: Cause, endpoint: Option<SocketAddr>, detail: Option<String>) -> Finding {
    Finding {
        cause,
        seen: 1,
        of: 1,
        seconds: 0,
        endpoint,
        detail,
    }
}

impl Engine {
    /// At most one finding of each cause for a listener and route.
    pub(crate) fn findings(&mut self) -> BTreeMap<Subject, Vec<Finding>> {
        let began = now();
        if let Some(found) = self.findings_cache.get(began, self.is_stale) {
            return found.clone();
        }
        let found = self.current_findings();
        let routes = self.inputs.forwardable().count();
        self.findings_cache.store(&found, routes, began..now());
        found
    }

    fn current_findings(&mut self) -> BTreeMap<Subject, Vec<Finding>> {
        let mut found: BTreeMap<Subject, Vec<Finding>> = BTreeMap::new();
        let mut add = |subject: Subject, finding: Finding| {
            let known = found.entry(subject).or_default();
            if known.iter().all(|other| other.cause != finding.cause) {
                known.push(finding);
            }
        };
        for ((_, subject), obstacle) in self.inputs.services.iter().flat_map(|services| &services.refused) {
            add(
                subject.clone(),
                finding(Cause::ForwardingNotSupported, None, Some(obstacle.clone())),
            );
        }
        for (subject, obstacle) in self.inputs.services.iter().flat_map(|services| &services.proxied) {
            add(
                subject.clone(),
                finding(Cause::ProxyFallback, None, Some(obstacle.clone())),
            );
        }
        for (subject, finding) in self.transparent_findings() {
            add(subject, finding);
        }
        for (subject, finding) in self.auto_findings() {
            add(subject, finding);
        }
        for (subject, count) in self.inputs.proxied_connections() {
            let (seen, of) = (count, count);
            let proxied = finding(Cause::ProxiedConnections, None, None);
            add(subject, Finding { seen, of, ..proxied });
        }
        if self.awaits_first_reader() {
            let held = self
                .inputs
                .forwardable()
                .filter(|(service, _)| self.inputs.cluster.holds(service.address));
            for (service, _) in held {
                let detail = "waiting for another node to copy the flow table".to_owned();
                add(
                    service.names.subject(),
                    finding(Cause::ProbePending, None, Some(detail)),
                );
            }
        }
        if let Some(running) = &mut self.running {
            running.shortages.0.retain(|_, last| now() < *last + SHORTAGE_MEMORY);
            for (service, pool) in self.inputs.in_kernel() {
                let refusal = self.inputs.refusal(service, pool).filter(|_| !service.is_auto);
                let of_source = running.endpoint_probes.source_finding(&self.inputs, service, pool);
                let of_firewall = (self.inputs.firewall_problem(service).filter(|_| !service.is_auto)).map(|problem| {
                    let detail = format!("the listener has no proxy, and refuses all clients: {problem}");
                    finding(Cause::ForwardingNotSupported, None, Some(detail))
                });
                running
                    .findings(service, pool)
                    .into_iter()
                    .chain(of_source)
                    .chain(of_firewall)
                    .chain(
                        refusal.map(|(endpoint, detail)| {
                            finding(Cause::EndpointNotForwardable, Some(endpoint), Some(detail))
                        }),
                    )
                    .for_each(|finding| add(service.names.subject(), finding));
            }
        }
        found
    }

    /// A fallback to the proxy that concerns only IPv6 counts those addresses, and all of the route's.
    fn auto_findings(&mut self) -> Vec<(Subject, Finding)> {
        let (mut found, mut addresses) = (Vec::new(), BTreeMap::<Subject, [u64; 2]>::new());
        for (service, decision) in self.auto_decisions() {
            let [proxied, all] = addresses.entry(service.names.subject()).or_default();
            *all += 1;
            let finding = match (decision.basis, decision.mode, decision.reason) {
                (Basis::Standby, ..) | (Basis::Own, Mode::Proxy, None) => continue,
                (_, Mode::Nat, _) if service.mode == ForwardingMode::Nat => continue,
                (.., None) => finding(Cause::ProbePending, None, None),
                (.., reason) => {
                    *proxied = proxied.saturating_add(if service.address.is_ipv4() { u64::MAX } else { 1 });
                    finding(Cause::ProxyFallback, None, reason)
                }
            };
            found.push((service.names.subject(), service.address, finding));
        }
        let counted = |(subject, address, mut finding): (Subject, IpAddr, Finding)| {
            if let Some(&[seen, of]) = addresses
                .get(&subject)
                .filter(|[seen, of]| seen < of && finding.cause == Cause::ProxyFallback)
            {
                let detail = finding.detail.map(|detail| format!("on {address}: {detail}"));
                finding = Finding {
                    seen,
                    of,
                    detail,
                    ..finding
                };
            }
            (subject, finding)
        };
        found.into_iter().map(counted).collect()
    }

    pub(crate) fn unconfigured_endpoints(&self) -> BTreeMap<Subject, Finding> {
        let direct = self
            .inputs
            .forwarded()
            .filter(|(service, _)| service.mode == ForwardingMode::DirectReturn);
        let found = direct.filter_map(|(service, pool)| {
            let probes = &self.running.as_ref()?.probes;
            let (_, endpoint) = endpoints(service, pool)
                .find(|(_, endpoint)| probes.has_never_answered(service.address, endpoint.ip()))?;
            let address = Some(service.address.to_string());
            Some((
                service.names.subject(),
                finding(Cause::DirectReturnNotConfigured, Some(endpoint), address),
            ))
        });
        found.collect()
    }

    /// The forwarded listeners that this node cannot serve, with the reason and remedy.
    pub(crate) fn failures(&self) -> BTreeMap<SocketKey, String> {
        let (inputs, has_table) = (&self.inputs, self.running.as_ref().is_some_and(Running::has_table));
        let failure = |service: &Service| {
            if !has_table {
                return self.error.clone();
            }
            (service.mode == ForwardingMode::Nat && !service.is_auto).then(|| inputs.source_problem(service))?
        };
        let failures = inputs
            .in_kernel()
            .filter_map(|(service, _)| Some((service.names.socket, failure(service)?)));
        failures.collect()
    }
}

impl Inputs {
    /// The forwarded routes with lasting connections in the proxy, and their numbers.
    fn proxied_connections(&self) -> BTreeMap<Subject, u64> {
        let mut counts = self.connections.lock().counts();
        if !counts.is_empty() {
            let forwardable = BTreeSet::from_iter(self.forwardable().map(|(service, _)| service.names.subject()));
            counts.retain(|subject, _| forwardable.contains(subject));
        }
        counts
    }
}

impl EndpointProbes {
    /// The result of the probes from the address of a listener in mode NAT. For a source pool it is a host problem instead.
    fn source_finding(&self, inputs: &Inputs, service: &Service, pool: &Pool) -> Option<Finding> {
        let is_explicit = service.mode == ForwardingMode::Nat && !service.is_auto && !service.preserves_client_address;
        if !is_explicit || !inputs.is_listener_source(service.address) || inputs.is_standby(service.address) {
            return None;
        }
        match self.evidence(inputs, service, pool) {
            Evidence::Pending => Some(finding(Cause::ProbePending, None, None)),
            Evidence::Blocked(endpoint, source) => Some(finding(
                Cause::EndpointNotForwardable,
                Some(endpoint),
                Some(blocked(source)),
            )),
            Evidence::Silent | Evidence::Answered => None,
        }
    }
}

impl Running {
    fn findings(&mut self, service: &Service, pool: &Pool) -> Vec<Finding> {
        let shortages = [Cause::NatPortsExhausted, Cause::FlowTableFull].into_iter();
        let shortages = shortages.filter(|cause| self.shortages.0.contains_key(&(service.names.socket, *cause)));
        let mut found: Vec<Finding> = shortages.map(|cause| finding(cause, None, None)).collect();
        let id = self.program.listener_ids.get(&service.names.listener);
        let flood = id.and_then(|id| self.flows.floods.summary(*id));
        found.extend(flood.map(|summary| finding(Cause::Flooded, None, Some(summary.clone()))));
        let mut ready = endpoints(service, pool)
            .filter(|(entry, _)| pool.is_ready(*entry))
            .peekable();
        if let Some(other) = pool.ready().next().filter(|_| ready.peek().is_none()) {
            let detail = format!(
                "the kernel does not translate between IPv4 and IPv6, and the listener is on {}",
                service.address
            );
            found.push(finding(
                Cause::EndpointNotForwardable,
                pool.address(other),
                Some(detail),
            ));
        }
        for (_, endpoint) in ready {
            if let Some(problem) = path_problem(&mut self.program.routes, service, endpoint) {
                found.push(finding(
                    Cause::EndpointNotForwardable,
                    Some(endpoint),
                    Some(problem.to_owned()),
                ));
            } else if self.probes.is_unanswered(service.address, endpoint.ip()) {
                found.push(finding(
                    Cause::DirectReturnNotConfigured,
                    Some(endpoint),
                    Some(service.address.to_string()),
                ));
            } else if service.names.socket.protocol == Protocol::Udp && self.flows.lost_endpoints.contains(&endpoint) {
                let detail = "they are the node's TCP probes, which this host used to answer".to_owned();
                found.push(Finding {
                    seen: MISSES.into(),
                    of: MISSES.into(),
                    seconds: (i64::from(MISSES) * UNANSWERED_INTERVAL / SECOND)
                        .try_into()
                        .unwrap_or(0),
                    ..finding(Cause::ConnectTimeout, Some(endpoint), Some(detail))
                });
            }
        }
        found
    }
}
