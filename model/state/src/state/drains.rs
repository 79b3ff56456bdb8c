//! Drains: their targets, admission checks and progress reports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::record::names;
use guideway_plan::node::NodeId;
use guideway_plan::pin::PoolNumber;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{Timestamp, Uid, UnixMillis};
use guideway_resources::mirror::has_direct_return;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AtDeadline, Backend, Drain, DrainAffinity, DrainDetails, DrainEndpoint, DrainPhase, DrainRemaining, DrainUdp,
    Drained,
};
use guideway_resources::srv::SrvGroup;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_status::condition::enumerate;
use guideway_status::drain::{Remedies, missing_target, phase};
use guideway_status::endpoints::undrained;
use guideway_status::index::DrainEffect;
use guideway_status::view::StateView;

use super::State;
use super::batch::Batch;
use crate::outcome::Refusal;

impl State {
    /// Maximum endpoints that stay drained after their removal from a Drain's Backend. The most recent are kept.
    pub(crate) const DEPARTED_OF_DRAIN: usize = 256;

    /// Every Drain, by name.
    pub fn drains(&self) -> impl Iterator<Item = &Arc<Drain>> {
        let all = self.list(Kind::Drain, None, None);
        all.filter_map(|object| match object {
            Object::Drain(drain) => Some(drain),
            _ => None,
        })
    }

    /// The oldest Drain that covers an endpoint for the routes of a namespace.
    pub fn is_draining(&self, namespace: &str, endpoint: SocketAddr) -> Option<&Arc<Drain>> {
        self.drain(&self.drain_effect(namespace, endpoint)?.drain.key)
    }

    /// Every draining endpoint, with its oldest Drain.
    pub fn drained_endpoints(&self) -> BTreeMap<SocketAddr, Arc<Drain>> {
        let mut drained = BTreeMap::new();
        for (address, drain_effect) in self.index.drained.iter() {
            if let Some(drain) = self.drain(&drain_effect.drain.key) {
                drained.entry(*address).or_insert_with(|| Arc::clone(drain));
            }
        }
        drained
    }

    /// Every draining member, with its oldest Drain.
    pub fn draining_nodes(&self) -> impl Iterator<Item = (NodeId, &Arc<Drain>)> {
        self.nodes().filter_map(|(id, record)| {
            let drain = self.index.drains_of_node.first(&record.facts.name)?;
            Some((id, self.drain(&drain.key)?))
        })
    }

    /// The endpoints that a Drain covers, including those since removed from its Backend. Empty for a node drain.
    pub fn endpoints_of_drain(&self, name: &str) -> BTreeSet<SocketAddr> {
        let drained = self.index.drained_by.get(&drain_key(name));
        drained.map(|(_, addresses)| (**addresses).clone()).unwrap_or_default()
    }

    /// Counts the UDP flows pinned to a Drain's endpoints, by their last node. Flows of a lost node are in no session
    /// count, but may still fail over. Linear in the pinned flows of the affected pools.
    pub fn flows_pinned_to_drain(&self, name: &str) -> BTreeMap<NodeId, u64> {
        let mut followed = self.endpoints_of_drain(name);
        let scope = self.namespace_of_drain(name);
        followed.retain(|endpoint| {
            let rechooses = self
                .drain_effect(scope.unwrap_or_default(), *endpoint)
                .is_some_and(|drain_effect| drain_effect.rebalances_flows);
            !rechooses && !self.is_closing(scope.unwrap_or_default(), *endpoint)
        });
        self.pins().flows_to(&followed, |pool| self.is_pool_in(scope, pool))
    }

    /// Counts the clients that a Drain's endpoints keep, by node. `None` while some may have no pin yet, which is until the tables
    /// without those endpoints are active. Linear in the pins of the affected pools.
    pub fn clients_kept_by_drain(&self, name: &str) -> Option<BTreeMap<NodeId, u64>> {
        let mut kept = self.endpoints_of_drain(name);
        let scope = self.namespace_of_drain(name);
        kept.retain(|endpoint| self.keeps_affinity(scope.unwrap_or_default(), *endpoint));
        let is_in_table = |endpoint: &SocketAddr| {
            let mut routes = self.routes_of_endpoint(*endpoint);
            routes.retain(|route| scope.is_none_or(|namespace| namespace == route.namespace));
            let mut records = routes.iter().filter_map(|route| self.pool(route));
            records.any(|record| {
                names(&record.active, *endpoint) || record.prepared.iter().any(|list| names(list, *endpoint))
            })
        };
        (!kept.iter().any(is_in_table)).then(|| self.pins().clients_to(&kept, |pool| self.is_pool_in(scope, pool)))
    }

    fn namespace_of_drain(&self, name: &str) -> Option<&str> {
        self.drain(&drain_key(name))?.spec.target.namespace()
    }

    fn is_pool_in(&self, scope: Option<&str>, pool: PoolNumber) -> bool {
        scope.is_none_or(|namespace| {
            self.pool_route(pool)
                .is_some_and(|(route, _)| route.namespace == namespace)
        })
    }

    /// Whether a route outside a namespace has this endpoint too.
    pub fn is_shared_endpoint(&self, namespace: &str, address: SocketAddr) -> bool {
        let routes = self.routes_of_endpoint(address);
        routes.iter().any(|route| route.namespace != namespace)
    }

    /// Whether some Backend or EndpointSlice has this endpoint.
    pub(crate) fn is_endpoint(&self, address: SocketAddr) -> bool {
        !self.holders_of_endpoint(address).is_empty()
    }

    /// Routes whose backends have this endpoint, or recently resolved to it. Linear in the objects that list its IP
    /// address.
    pub(crate) fn routes_of_endpoint(&self, address: SocketAddr) -> BTreeSet<ObjectKey> {
        let departed = self.backends_departed_from(address.ip());
        let holders = self.holders_of_endpoint(address).into_iter().chain(departed);
        let routes = holders.flat_map(|holder| self.index.routes_of_backend.iter_of(&holder));
        routes.cloned().collect()
    }

    /// Routes that a Drain may affect.
    pub(crate) fn routes_of_drain(&self, drain: &Drain) -> BTreeSet<ObjectKey> {
        let addresses = self.drained_endpoints_of(drain).into_iter();
        let scope = drain.spec.target.namespace();
        let routes = addresses.flat_map(|address| self.routes_of_endpoint(address));
        routes
            .filter(|route| scope.is_none_or(|namespace| namespace == route.namespace))
            .collect()
    }

    /// A Backend's static and DNS-resolved endpoints, with their weights.
    pub(crate) fn endpoints_of_backend(&self, backend: &Backend) -> Vec<(SocketAddr, u32)> {
        let found = backend
            .spec
            .endpoints
            .iter()
            .flat_map(|endpoint| self.names.expand(endpoint));
        found.map(|found| (found.address, found.weight)).collect()
    }

    /// Drains whose deadline or estimated end has passed.
    pub(super) fn drains_due(&self) -> Vec<ObjectKey> {
        let due = self.index.drains_due.iter().take_while(|(due, _)| **due <= self.time);
        due.map(|(_, drain)| drain.clone()).collect()
    }

    /// The next deadline or estimated end of a Drain. It may be in the past, because a refused command only advances
    /// the time.
    pub(super) fn next_drain_due(&self) -> Option<UnixMillis> {
        self.index.drains_due.iter().next().map(|(due, _)| *due)
    }

    /// Records the endpoints removed from these Drains' Backends since [`State::reindex_drains`], because they still have
    /// sessions.
    pub(super) fn record_departed(&mut self, batch: &mut Batch, drains: &BTreeSet<ObjectKey>) {
        for key in drains {
            let Some((drain, (_, emptied))) = self.drain(key).zip(self.index.drained_by.get(key)) else {
                continue;
            };
            let current = self.addresses_of(drain);
            let known: Vec<SocketAddr> = drain.status.departed.iter().map(DrainEndpoint::address).collect();
            let new = emptied.iter().filter(|address| !known.contains(address));
            let departed = known.iter().chain(new).filter(|address| !current.contains(address));
            let mut departed: Vec<SocketAddr> = departed.copied().collect();
            let beyond = departed.len().saturating_sub(State::DEPARTED_OF_DRAIN);
            departed.drain(..beyond);
            if departed != known {
                let mut drain = Arc::clone(drain);
                Arc::make_mut(&mut drain).status.departed = departed.into_iter().map(DrainEndpoint::from).collect();
                self.put(batch, Object::Drain(drain));
            }
        }
    }

    /// Reindexes the endpoints of these Drains, each in the given phase.
    pub(super) fn reindex_drains(&mut self, drains: BTreeSet<ObjectKey>, phase: impl Fn(&Drain) -> DrainPhase) {
        for key in drains {
            let drained = self.drain(&key).map(|drain| {
                let drain_effect = DrainEffect {
                    drain: guideway_status::index::Precedence::of(Kind::Drain, &drain.metadata),
                    rebalances_flows: drain.spec.udp == DrainUdp::Rechoose,
                    closes: matches!(phase(drain), DrainPhase::Closing | DrainPhase::Drained),
                    keeps_clients: drain.spec.affinity == DrainAffinity::Keep && phase(drain) == DrainPhase::Draining,
                    namespace: drain.spec.target.namespace().map(str::to_owned),
                };
                (drain_effect, self.drained_endpoints_of(drain))
            });
            self.index.set_drained(&key, drained);
        }
    }

    /// Checks that a new Drain has a target, and that a new or no longer forced one leaves each backendRef an endpoint and the cluster a node.
    pub(super) fn admit_drain(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        let Object::Drain(drain) = object else { return Ok(()) };
        let was_forced = match stored {
            Some(Object::Drain(stored)) => stored.spec.force,
            _ => true,
        };
        if drain.spec.force || !was_forced {
            return Ok(());
        }
        let checks_target = stored.is_none() && self.level >= level::DRAIN_TARGETS;
        let causes = match drain.spec.target.drained() {
            Some(target) if checks_target && let Some(missing) = missing_target(self, target) => {
                vec![cause(format!(
                    "{missing}{}; correct the target, or {}",
                    self.other_ports(target),
                    Remedies::at(self).force
                ))]
            }
            Some(Drained::Node(name)) => self.last_node(name).into_iter().collect(),
            _ => self.last_endpoints(drain),
        };
        if causes.is_empty() {
            Ok(())
        } else {
            let key = object.key();
            Err(Refusal::Invalid { key, causes })
        }
    }

    /// Names the endpoints with the IP address of a missing one, since a listener's port is easily taken for a server's.
    fn other_ports(&self, target: Drained<'_>) -> String {
        let Drained::Endpoint(address) = target else {
            return String::new();
        };
        let ip = address.ip();
        let holders = self.index.holders_of_ip.of(&ip);
        let endpoints = holders.flat_map(|key| match self.objects.get(key) {
            Some(Object::Backend(backend)) => self.endpoints_of_backend(backend),
            _ => Vec::new(),
        });
        let others = BTreeSet::from_iter(endpoints.map(|(other, _)| other).filter(|other| other.ip() == ip));
        match others.is_empty() {
            true => String::new(),
            false => format!(", only {}", enumerate(&Vec::from_iter(others), ", ")),
        }
    }

    /// Applies the leader's progress report for a Drain.
    pub(super) fn report_drain(
        &mut self,
        batch: &mut Batch,
        name: &str,
        uid: &Uid,
        remaining: &BTreeMap<NodeId, u64>,
        details: &BTreeMap<NodeId, DrainDetails>,
    ) -> Result<(), Refusal> {
        let key = drain_key(name);
        self.expect(&key, None, Some(uid))?;
        let Some(stored) = self.drain(&key) else {
            return Err(Refusal::NotFound(key));
        };
        let known = remaining.iter().filter_map(|(node, sessions)| {
            let record = self.node(*node)?;
            let DrainDetails { idle, kept_clients } = details.get(node).copied().unwrap_or_default();
            Some(DrainRemaining {
                idle,
                kept_clients,
                node: record.facts.name.clone(),
                sessions: *sessions,
            })
        });
        let known: Vec<DrainRemaining> = known.collect();
        if stored.status.reported_at.is_some() && stored.status.remaining == known {
            return Ok(());
        }
        let mut drain = Arc::clone(stored);
        let now = Timestamp::from(self.time);
        let before = drain.remaining().zip(drain.status.reported_at);
        let status = &mut Arc::make_mut(&mut drain).status;
        status.remaining = known;
        status.reported_at = Some(now);
        let end = self.estimate(&drain, before);
        Arc::make_mut(&mut drain).status.estimated_end = end;
        self.put(batch, Object::Drain(drain));
        Ok(())
    }

    /// Estimates a Drain's completion time. `before` is the previous report's session count and time.
    fn estimate(&self, drain: &Drain, before: Option<(u64, Timestamp)>) -> Option<Timestamp> {
        let left = drain.remaining()?;
        let now = Timestamp::from(self.time);
        let after = |start: Timestamp, seconds: u64| Timestamp {
            unix_seconds: start
                .unix_seconds
                .saturating_add(i64::try_from(seconds).unwrap_or(i64::MAX))
                .min(LATEST),
        };
        let closing = left.div_ceil(u64::from(drain.spec.pace.sessions_per_second.max(1)));
        match phase(drain, self.time) {
            DrainPhase::Drained | DrainPhase::Kept => None,
            DrainPhase::Closing => Some(after(now, closing)),
            DrainPhase::Draining => {
                let falling = before
                    .filter(|_| drain.details().kept_clients == 0)
                    .and_then(|(sessions, then)| {
                        let decrease = sessions.checked_sub(left).filter(|decrease| *decrease > 0)?;
                        let took = u64::try_from(now.unix_seconds.saturating_sub(then.unix_seconds)).ok()?;
                        // Reports in the same second count as one second apart.
                        Some(after(now, left.saturating_mul(took.max(1)).div_ceil(decrease)))
                    });
                let closed = drain.deadline().filter(|_| drain.spec.at_deadline == AtDeadline::Close);
                let closed = closed.map(|deadline| after(Timestamp::from(deadline), closing));
                falling.into_iter().chain(closed).min()
            }
        }
    }

    /// An error if this is the last live node that is not draining.
    fn last_node(&self, name: &str) -> Option<Cause> {
        let takes = |record: &guideway_plan::member::NodeRecord| {
            record.live && self.index.drains_of_node.first(&record.facts.name).is_none()
        };
        let is_live = self
            .serving_nodes()
            .any(|(_, record)| record.facts.name == name && record.live);
        let others = self
            .serving_nodes()
            .any(|(_, record)| record.facts.name != name && takes(record));
        (is_live && !others).then(|| {
            cause(format!(
                "node {name:?} is the last live one that takes sessions: start another node first, or {}",
                Remedies::at(self).force
            ))
        })
    }

    /// An error for each backendRef that would be left without a healthy endpoint.
    fn last_endpoints(&self, drain: &Drain) -> Vec<Cause> {
        let own = Name::of(&drain.metadata).key(Kind::Drain);
        let addresses = self.addresses_of(drain);
        let drained_by_others = |namespace: &str, address: SocketAddr| {
            let mut effects = self.drain_effects(namespace, address);
            effects.any(|effect| effect.drain.key != own)
        };
        let mut causes = Vec::new();
        for key in self.routes_of_drain(drain) {
            let Some(route) = self.route(&key) else { continue };
            let agreed_down = self.pool(&key).map(|pool| &*pool.health.down).unwrap_or_default();
            let is_down = |address: &SocketAddr| agreed_down.binary_search(address).is_ok();
            for (origin, ready) in undrained(self, &route) {
                let left = ready
                    .into_iter()
                    .filter(|address| !drained_by_others(&key.namespace, *address));
                let (down, up): (Vec<SocketAddr>, Vec<SocketAddr>) = left.partition(is_down);
                // Panic mode: if none is up, all are in use.
                let used = if up.is_empty() { &down } else { &up };
                if used.is_empty() || !used.iter().all(|address| addresses.contains(address)) {
                    continue;
                }
                let what = if up.is_empty() || down.is_empty() {
                    "ready"
                } else {
                    "healthy"
                };
                let down = match down.as_slice() {
                    [] => String::new(),
                    down => format!(" (down: {})", enumerate(down, ", ")),
                };
                causes.push(cause(format!(
                    "{key} would be left without a {what} endpoint in {origin}{down}, and its new sessions would fail: add \
                     one first, or {}",
                    Remedies::at(self).force
                )));
                if causes.len() == MAX_CAUSES {
                    return causes;
                }
            }
        }
        causes
    }

    fn drain(&self, key: &ObjectKey) -> Option<&Arc<Drain>> {
        match self.objects.get(key) {
            Some(Object::Drain(drain)) => Some(drain),
            _ => None,
        }
    }

    /// The current and former endpoints of a Drain's target.
    fn drained_endpoints_of(&self, drain: &Drain) -> BTreeSet<SocketAddr> {
        let mut addresses = self.addresses_of(drain);
        addresses.extend(drain.status.departed.iter().map(DrainEndpoint::address));
        addresses
    }

    /// The current endpoints of a Drain's target.
    fn addresses_of(&self, drain: &Drain) -> BTreeSet<SocketAddr> {
        match drain.spec.target.drained() {
            Some(Drained::Endpoint(address)) => BTreeSet::from([address]),
            Some(Drained::Backend { namespace, name }) => {
                match self.objects.get(&Name::new(namespace, name).key(Kind::Backend)) {
                    Some(Object::Backend(backend)) => {
                        let endpoints = self.endpoints_of_backend(backend).into_iter();
                        endpoints.map(|(address, _)| address).collect()
                    }
                    _ => BTreeSet::new(),
                }
            }
            Some(Drained::Server { namespace, name }) => {
                let endpoints = self.endpoints_of_server(namespace, name).into_iter();
                endpoints.map(|endpoint| endpoint.address).collect()
            }
            Some(Drained::Node(_)) | None => BTreeSet::new(),
        }
    }

    /// The Services and Backends that list an endpoint. Linear in the objects that list its IP address.
    pub(crate) fn holders_of_endpoint(&self, address: SocketAddr) -> BTreeSet<ObjectKey> {
        let (ip, port) = (address.ip(), address.port());
        let mut holders = BTreeSet::new();
        for key in self.index.holders_of_ip.of(&ip) {
            match self.objects.get(key) {
                Some(Object::EndpointSlice(slice)) => {
                    let service = slice.service_name();
                    let service = service.map(|service| Name::new(&key.namespace, service).key(Kind::Service));
                    // With DirectReturn, a Kubernetes node gets packets for the Service's own port.
                    let is_direct = matches!(service.as_ref().and_then(|service| self.objects.get(service)),
                        Some(Object::Service(service))
                            if has_direct_return(service) && service.spec.ports.iter().any(|found| found.port == port));
                    if is_direct || slice.ports.iter().any(|found| found.port == Some(port)) {
                        // A slice without a Service counts too, although no route reaches it.
                        holders.insert(service.unwrap_or_else(|| key.clone()));
                    }
                }
                Some(Object::Endpoints(endpoints)) if endpoints.has(ip, port) => {
                    holders.insert(Name::of_key(key).key(Kind::Service));
                }
                Some(Object::Backend(backend)) => {
                    let mut endpoints = backend.spec.endpoints.iter();
                    if endpoints
                        .any(|found| found.port == port && found.ip.is_some_and(|found| found.to_canonical() == ip))
                    {
                        holders.insert(key.clone());
                    }
                }
                _ => {}
            }
        }
        for hostname in self.index.names_of_ip.of(&ip) {
            let users = self.users_of_name(hostname).into_iter();
            holders.extend(users.filter(|key| match self.objects.get(key) {
                Some(Object::Backend(backend)) => match SrvGroup::of(hostname) {
                    Some(group) => group.port == port,
                    None => backend.spec.endpoints.iter().any(|found| {
                        let own = found.hostname.as_ref();
                        found.port == port && own.is_some_and(|own| own.eq_ignore_ascii_case(hostname))
                    }),
                },
                Some(Object::Service(service)) => service.spec.ports.iter().any(|found| found.external_port() == port),
                _ => false,
            }));
        }
        holders
    }
}

/// Maximum causes in one refusal.
const MAX_CAUSES: usize = 8;

/// The cap on estimates, in Unix seconds: RFC 3339 ends with the year 9999.
const LATEST: i64 = 253_402_300_799;

fn cause(message: String) -> Cause {
    Cause {
        field: "spec.target".to_owned(),
        reason: CauseReason::FieldValueForbidden,
        message,
    }
}

fn drain_key(name: &str) -> ObjectKey {
    Name::new("", name).key(Kind::Drain)
}
