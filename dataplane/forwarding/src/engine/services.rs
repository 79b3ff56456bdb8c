//! The plan's listeners, indexed for the forwarder.

mod flow_settings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, OnceLock};

use guideway_accounting::handover::SessionLabels;
use guideway_plan::diagnosis::Subject;
use guideway_plan::health::Probe;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{
    AffinityKind, BackendSettings, ClientSettings, Entry, Listener, ListenerName, ListenerService, PlanFilter, Pool,
    Route, TlsHandling,
};
use guideway_plan::values::{ForwardingMode, PortRange};
use guideway_plan::{Plan, fair};

use super::Inputs;
use super::affinity::AffinityPools;
use super::namespace_shares::HopShares;
use super::transparent::TransparentRoute;
use crate::abi::{MAX_TABLES, PortSpan, Tuple};
use crate::kernel::MAX_PORTS;
use crate::support;

/// The labels of a session in reports. They outlast a change or deletion of its listener.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) socket: SocketKey,
    pub(crate) listener: Arc<ListenerName>,
    pub(crate) route: Arc<str>,
}

/// A listener on one address, with one route. Proxied ones are included, since flows outlive a change of mode.
#[expect(clippy::struct_excessive_bools, reason = "independent properties of a route")]
pub(crate) struct Service {
    pub(crate) names: Arc<Names>,
    pub(crate) address: IpAddr,
    pub(crate) range: Option<PortRange>,
    pub(crate) settings: Arc<ClientSettings>,
    pub(crate) pool: Option<Arc<Pool>>,
    /// The mode in force; never Auto.
    pub(crate) mode: ForwardingMode,
    /// Whether it asks for Auto, and its settings allow NAT.
    pub(super) is_auto: bool,
    /// Whether it asks for Auto, even if it is always forwarded because it has no proxy.
    pub(super) asks_for_auto: bool,
    /// Whether the proxy accepts its connections, and hands them over.
    pub(super) starts_in_proxy: bool,
    /// Whether NAT keeps the client as the source, and so needs no source address.
    pub(super) preserves_client_address: bool,
    /// On a port range, the pool's entries by address.
    by_address: BTreeMap<IpAddr, u16>,
}

pub(crate) struct Services {
    pub(crate) seed: [u8; 16],
    plan: Arc<Plan>,
    /// The listeners that are [indexed](is_indexed), by protocol, address and first port.
    all: BTreeMap<SocketKey, Service>,
    /// The other listeners, by their position in the plan. Few ever have a flow, so each is made on first use.
    others: Vec<OnceLock<Option<Box<Service>>>>,
    /// The routes of TLS passthrough and QUIC listeners.
    by_name: BTreeMap<(SocketKey, Arc<ListenerName>, Arc<str>), Service>,
    /// The routes that cannot have the mode that they ask for, with the reason.
    pub(crate) refused: BTreeMap<(SocketKey, Subject), String>,
    /// The routes in mode Auto whose settings need the proxy, with the reason.
    pub(super) proxied: BTreeMap<Subject, String>,
    /// The routes with `preserveClientAddress`, in any mode.
    pub(super) transparent: Vec<TransparentRoute>,
    /// For each affinity scope, the servers that keep their clients. Entries outlive a change of mode, for the sake of their pins.
    sticky: BTreeMap<u32, BTreeSet<IpAddr>>,
    pub(super) affinity_pools: AffinityPools,
    /// For each address, the ports that its listeners leave for NAT. Every service of the address asks, so they are found once.
    pub(super) free_ports: Mutex<BTreeMap<IpAddr, PortSpan>>,
}

/// Identifies a service in mode Auto: by its socket, and by its pool too if it starts in the proxy.
pub(crate) type AutoKey = (SocketKey, Option<PoolNumber>);

/// A route with its listener's name and settings.
#[derive(Clone, Copy)]
struct Attachment<'a> {
    name: &'a ListenerName,
    settings: &'a Arc<ClientSettings>,
    tls: Option<&'a TlsHandling>,
    route: Option<&'a Route>,
}

/// The pool number under which a pool's pins and affinity entries are stored; the pools of an affinity group share one.
pub(crate) fn scope(pool: &Pool) -> u32 {
    let first = pool.group.as_ref().and_then(|group| group.pools.first());
    first.unwrap_or(&pool.number).0
}

fn route_name(route: &Route) -> String {
    format!("{}/{}", route.namespace, route.name)
}

impl Names {
    pub(crate) fn subject(&self) -> Subject {
        Subject {
            listener: (*self.listener).clone(),
            route: self.route.to_string(),
        }
    }

    pub(super) fn of(labels: &SessionLabels) -> Names {
        Names {
            socket: labels.socket,
            listener: Arc::clone(&labels.listener),
            route: Arc::clone(&labels.route),
        }
    }

    /// For a flow whose listener this node has never known.
    pub(crate) fn unknown(client: &Tuple) -> Names {
        let listener = ListenerName {
            namespace: String::new(),
            gateway: String::new(),
            listener: String::new(),
        };
        Names {
            socket: dialed(client),
            listener: Arc::new(listener),
            route: Arc::default(),
        }
    }
}

fn dialed(client: &Tuple) -> SocketKey {
    let destination = client.destination();
    SocketKey {
        protocol: client.protocol(),
        address: BindAddress::Exactly(destination.ip()),
        port: destination.port(),
    }
}

impl Service {
    /// `None` for a listener that terminates TLS or has no address of its own.
    fn new(listener: &Listener, attachment: Attachment<'_>, mode: ForwardingMode) -> Option<Service> {
        let (None | Some(TlsHandling::Passthrough | TlsHandling::PlainHttp), BindAddress::Exactly(address)) =
            (attachment.tls, listener.socket.address)
        else {
            return None;
        };
        let (front, range) = ((&**attachment.settings, attachment.tls), listener.port_range());
        let pool = attachment.route.map(|route| Arc::clone(&route.pool));
        let names = Names {
            socket: listener.socket,
            listener: Arc::new(attachment.name.clone()),
            route: attachment.route.map(route_name).unwrap_or_default().into(),
        };
        let starts_in_proxy = (attachment.route).is_some_and(|route| support::starts_in_proxy(listener, front, route));
        let asks_for_auto = (attachment.route).is_some_and(|route| support::mode(route) == ForwardingMode::Auto);
        Some(Service {
            names: Arc::new(names),
            address,
            range,
            settings: Arc::clone(attachment.settings),
            by_address: range.and(pool.as_deref()).into_iter().flat_map(servers).collect(),
            pool,
            mode: if mode == ForwardingMode::Auto {
                ForwardingMode::Proxy
            } else {
                mode
            },
            is_auto: mode == ForwardingMode::Auto,
            asks_for_auto,
            starts_in_proxy,
            preserves_client_address: attachment.route.is_some_and(support::preserves_client_address),
        })
    }

    pub(super) fn auto_key(&self) -> AutoKey {
        let pool = self.pool.as_ref().filter(|_| self.starts_in_proxy);
        (self.names.socket, pool.map(|pool| pool.number))
    }

    pub(crate) fn ports(&self) -> RangeInclusive<u16> {
        let port = self.names.socket.port;
        self.range.map_or(port..=port, PortRange::ports)
    }

    /// The pool's entry for the endpoint of a flow.
    pub(crate) fn entry(&self, endpoint: SocketAddr) -> Option<u16> {
        match self.range {
            Some(_) => self.by_address.get(&endpoint.ip()).copied(),
            None => self.pool.as_ref()?.entry(endpoint),
        }
    }

    pub(crate) fn backend_settings(&self, entry: u16) -> Option<&BackendSettings> {
        match self.pool.as_ref()?.entries.get(usize::from(entry))? {
            Entry::Endpoint { upstream, .. } => Some(&upstream.settings),
            Entry::Reject { .. } => None,
        }
    }

    /// The active health check of an endpoint, which tells what its protocol is.
    pub(super) fn probe(&self, entry: u16) -> Option<&Probe> {
        Some(&self.check(entry)?.probe)
    }

    pub(super) fn check(&self, entry: u16) -> Option<&Arc<guideway_plan::health::Check>> {
        match self.pool.as_ref()?.entries.get(usize::from(entry))? {
            Entry::Endpoint { upstream, .. } => upstream.check.as_ref(),
            Entry::Reject { .. } => None,
        }
    }

    /// The timeout of client-IP affinity in seconds; 0 without it.
    pub(crate) fn affinity_seconds(&self) -> u32 {
        match self.pool.as_ref().map(|pool| pool.affinity.kind) {
            Some(AffinityKind::ClientIp { timeout, .. }) => u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX).max(1),
            Some(AffinityKind::FiveTuple) | None => 0,
        }
    }
}

impl Services {
    /// The filter for successive calls of [`Services::of`].
    pub(crate) fn filter() -> PlanFilter {
        PlanFilter::new(is_indexed)
    }

    /// The prepared generation, or the active one while none is prepared.
    pub(super) fn latest_generation(&self) -> u64 {
        self.plan.prepared.unwrap_or(self.plan.generation)
    }

    pub(crate) fn of(whole: Arc<Plan>, filter: &mut PlanFilter, kernel_only: &BTreeSet<SocketKey>) -> Services {
        let plan = filter.apply(&whole);
        let mut services = Services {
            seed: plan.seed.0,
            others: whole.listeners.iter().map(|_| OnceLock::new()).collect(),
            plan: whole,
            all: BTreeMap::new(),
            by_name: BTreeMap::new(),
            refused: BTreeMap::new(),
            proxied: BTreeMap::new(),
            transparent: Vec::new(),
            sticky: BTreeMap::new(),
            affinity_pools: AffinityPools::default(),
            free_ports: Mutex::default(),
        };
        let routes = plan.listeners.iter().flat_map(|listener| attachments(listener));
        let routes = routes.filter_map(|attachment| attachment.route);
        let routes: Vec<&Route> = (routes.filter(|route| support::mode(route) != ForwardingMode::Proxy)).collect();
        let mut used = (0, 0, HopShares::new(routes.iter().copied()));
        // Namespaces take turns, so that the limits of the program cut the largest.
        for listener in fair::interleave(&plan.listeners, |listener| forwarding_namespace(listener)) {
            for attachment in attachments(listener) {
                let mut mode = services.grant(listener, attachment, &mut used);
                let has_proxy =
                    listener.ports().len() <= PortRange::MAX_PROXIED && !kernel_only.contains(&listener.socket);
                if mode == ForwardingMode::Auto && !has_proxy {
                    mode = ForwardingMode::Nat;
                }
                services.add(listener, attachment, mode);
            }
        }
        for listener in &plan.listeners {
            services.add_transparent(listener);
        }
        services
    }

    fn add_transparent(&mut self, listener: &Listener) {
        let routes = attachments(listener).filter_map(|attachment| Some((attachment.name, attachment.route?)));
        for (name, route) in routes.filter(|(_, route)| support::preserves_client_address(route)) {
            let subject = Subject {
                listener: name.clone(),
                route: route_name(route),
            };
            match TransparentRoute::new(listener, subject.clone(), route) {
                Ok(route) => self.transparent.push(route),
                Err(obstacle) => drop(self.refused.insert((listener.socket, subject), obstacle)),
            }
        }
    }

    /// The mode that a route gets. `ports`, `tables` and `hops` count what the program holds so far.
    fn grant(
        &mut self,
        listener: &Listener,
        attachment: Attachment<'_>,
        (ports, tables, hops): &mut (usize, u32, HopShares),
    ) -> ForwardingMode {
        let Some(route) = attachment
            .route
            .filter(|route| support::mode(route) != ForwardingMode::Proxy)
        else {
            return ForwardingMode::Proxy;
        };
        let (front, mode) = ((&**attachment.settings, attachment.tls), support::mode(route));
        let starts_in_proxy = support::starts_in_proxy(listener, front, route);
        // Each has at most a table and an ACL, and a change may need both twice for a moment.
        let fits = *ports + listener.ports().len() <= MAX_PORTS as usize && 4 * (*tables + 1) < MAX_TABLES;
        let limit = || {
            let listeners = MAX_TABLES / 4 - 1;
            (!starts_in_proxy && !fits)
                .then(|| format!("the cluster forwards its maximum of {MAX_PORTS} ports or {listeners} listeners"))
        };
        let obstacle = support::obstacle_on(listener, front, route).or_else(limit);
        let Some(obstacle) = obstacle.or_else(|| hops.refusal(route)) else {
            if !starts_in_proxy {
                (*ports, *tables) = (*ports + listener.ports().len(), *tables + 1);
            }
            return mode;
        };
        let subject = Subject {
            listener: attachment.name.clone(),
            route: route_name(route),
        };
        match (mode, attachment.tls) {
            _ if listener.ports().len() > PortRange::MAX_PROXIED => {
                self.refused.insert((listener.socket, subject), obstacle)
            }
            // The status says so without a report, of which a shared port would need thousands.
            (ForwardingMode::Auto, Some(TlsHandling::Terminate { .. })) => None,
            (ForwardingMode::Auto, _) => self.proxied.insert(subject, obstacle),
            _ => self.refused.insert((listener.socket, subject), obstacle),
        };
        ForwardingMode::Proxy
    }

    fn add(&mut self, listener: &Listener, attachment: Attachment<'_>, mode: ForwardingMode) {
        let Some(service) = Service::new(listener, attachment, mode) else {
            return;
        };
        if let Some(pool) = service.pool.as_ref().filter(|pool| is_sticky(pool)) {
            self.affinity_pools.add(pool, service.range.is_some());
            let kept = servers(pool).filter(|(_, entry)| pool.keeps_clients(*entry));
            (self.sticky.entry(scope(pool)).or_default()).extend(kept.map(|(server, _)| server));
        }
        let (name, route) = (Arc::clone(&service.names.listener), Arc::clone(&service.names.route));
        match attachment.tls {
            Some(_) => self.by_name.insert((listener.socket, name, route), service),
            None => self.all.insert(listener.socket, service),
        };
    }

    /// The TCP or UDP listener that has the port of `socket`.
    fn at(&self, socket: SocketKey) -> Option<&Service> {
        let covers = |service: &&Service| {
            let first = service.names.socket;
            (first.protocol, first.address) == (socket.protocol, socket.address)
                && service.ports().contains(&socket.port)
        };
        let indexed = self.all.range(..=socket).next_back().map(|(_, service)| service);
        indexed.filter(covers).or_else(|| {
            let position = (self
                .plan
                .listeners
                .partition_point(|listener| listener.socket <= socket))
            .checked_sub(1)?;
            let listener = self.plan.listeners.get(position)?;
            let make = || {
                let attachment = attachments(listener)
                    .next()
                    .filter(|attachment| attachment.tls.is_none())?;
                Service::new(listener, attachment, ForwardingMode::Proxy).map(Box::new)
            };
            self.others.get(position)?.get_or_init(make).as_deref().filter(covers)
        })
    }

    /// The ports of the listeners that receive on an address, for either protocol.
    pub(super) fn ports(&self, address: IpAddr) -> impl Iterator<Item = RangeInclusive<u16>> {
        let addresses = [BindAddress::Exactly(address), BindAddress::NodeDefault];
        let groups = [Protocol::Tcp, Protocol::Udp].map(|protocol| addresses.map(|address| (protocol, address)));
        groups.into_iter().flatten().flat_map(|group| {
            let group_of = |listener: &Listener| (listener.socket.protocol, listener.socket.address);
            let first = self
                .plan
                .listeners
                .partition_point(|listener| group_of(listener) < group);
            let listeners = self.plan.listeners[first..].iter();
            (listeners.take_while(move |listener| group_of(listener) == group)).map(|listener| listener.ports())
        })
    }

    /// Gives the services in mode Auto their mode.
    pub(super) fn set_auto_nat(&mut self, nat: &BTreeSet<AutoKey>) {
        let all = self.all.values_mut().chain(self.by_name.values_mut());
        for service in all.filter(|service| service.is_auto) {
            service.mode = if nat.contains(&service.auto_key()) {
                ForwardingMode::Nat
            } else {
                ForwardingMode::Proxy
            };
        }
    }

    /// The services that are forwarded or may come to be, with their pools.
    pub(super) fn forwardable(&self) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
        let forwardable = (self.all.values().chain(self.by_name.values()))
            .filter(|service| service.is_auto || service.mode != ForwardingMode::Proxy);
        forwardable.filter_map(|service| Some((service, service.pool.as_ref()?)))
    }

    /// The service of a session that was handed over.
    pub(super) fn labeled(&self, labels: &SessionLabels) -> Option<&Service> {
        let key = (labels.socket, Arc::clone(&labels.listener), Arc::clone(&labels.route));
        let is_same = |service: &&Service| service.names.route == labels.route;
        (self.by_name.get(&key)).or_else(|| self.at(labels.socket).filter(is_same))
    }
}

/// Whether the forwarder has more to do with a listener than to name the flows that are left from an earlier mode.
fn is_indexed(listener: &Listener) -> bool {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return true;
    };
    (opaque.route.as_ref()).is_some_and(|route| {
        support::mode(route) != ForwardingMode::Proxy
            || support::preserves_client_address(route)
            || is_sticky(&route.pool)
    })
}

fn is_sticky(pool: &Pool) -> bool {
    pool.affinity.kind != AffinityKind::FiveTuple
}

/// The address of each endpoint, with its entry.
fn servers(pool: &Pool) -> impl Iterator<Item = (IpAddr, u16)> {
    let entries = (0..).take(pool.entries.len());
    entries.filter_map(|entry| Some((pool.address(entry)?.ip(), entry)))
}

/// The namespace of the route for which a listener may take a table in the program.
fn forwarding_namespace(listener: &Listener) -> Option<&str> {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return None;
    };
    let route = opaque.route.as_ref()?;
    (support::mode(route) != ForwardingMode::Proxy).then_some(route.namespace.as_str())
}

fn attachments(listener: &Listener) -> Box<dyn Iterator<Item = Attachment<'_>> + '_> {
    match &listener.service {
        ListenerService::Opaque(opaque) => Box::new(std::iter::once(Attachment {
            name: &opaque.name,
            settings: &opaque.settings,
            tls: None,
            route: opaque.route.as_ref(),
        })),
        ListenerService::Tls(port) => Box::new(port.listeners.iter().flat_map(|tls| {
            tls.routes.iter().map(|(_, route)| Attachment {
                name: &tls.name,
                settings: &tls.settings,
                tls: Some(&tls.handling),
                route: Some(route),
            })
        })),
    }
}

impl Inputs {
    /// The services whose flows the program creates.
    pub(crate) fn forwarded(&self) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
        self.in_kernel().filter(|(service, _)| !service.starts_in_proxy)
    }

    /// The services whose connections the proxy hands over.
    pub(super) fn handed_over(&self) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
        self.in_kernel().filter(|(service, _)| service.starts_in_proxy)
    }

    /// The services of both kinds.
    pub(crate) fn in_kernel(&self) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
        self.forwardable()
            .filter(|(service, _)| service.mode != ForwardingMode::Proxy)
    }

    pub(super) fn forwardable(&self) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
        self.services.iter().flat_map(Services::forwardable)
    }

    /// The listener of a client's packet.
    pub(crate) fn service(&self, client: &Tuple) -> Option<&Service> {
        self.services.as_ref()?.at(dialed(client))
    }
}

#[cfg(test)]
mod tests {
    use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
    use guideway_plan::plan::{EndpointPhase, OpaqueListener, PoolId, Upstream};
    use guideway_plan::values::Uid;

    use super::*;

    /// The ports that are refused if each of `count` listeners has so many endpoints of its own, and only the last is of another namespace.
    fn refused(count: u16, endpoints: u32) -> Vec<u16> {
        let seed = Seed([7; 16]);
        let address = |number: u32| SocketAddr::from(((0x0a00_0000 + number).to_be_bytes(), 80));
        let target = Target::Endpoint(address(0));
        let table = Table::build(TableSize::DEFAULT, seed, &[Weighted { target, weight: 1 }]).expect("a table");
        let mut upstream = Upstream::default();
        upstream.settings.forwarding = ForwardingMode::Nat;
        let (table, upstream) = (Arc::new(table), Arc::new(upstream));
        let pool = |port: u16| {
            let entries = (0..endpoints).map(|number| Entry::Endpoint {
                address: address(u32::from(port) * endpoints + number),
                origin: String::new(),
                upstream: Arc::clone(&upstream),
                standing: EndpointPhase::Ready,
            });
            let route = Uid("route".into());
            Arc::new(Pool::new(
                PoolId { route, rule: 0 },
                Arc::clone(&table),
                entries.collect(),
            ))
        };
        let listeners = (1..=count).map(|port| {
            let namespace = if port == count { "other" } else { "greedy" };
            let name = ListenerName {
                namespace: namespace.into(),
                gateway: "edge".into(),
                listener: port.to_string(),
            };
            let route = Some(Route {
                namespace: namespace.into(),
                name: "main".into(),
                pool: pool(port),
            });
            let (protocol, address) = (Protocol::Tcp, BindAddress::Exactly([192, 0, 2, 1].into()));
            let settings = Arc::default();
            Listener {
                socket: SocketKey {
                    protocol,
                    address,
                    port,
                },
                service: ListenerService::Opaque(OpaqueListener { name, settings, route }),
            }
        });
        let plan = Arc::new(Plan::new(1, seed, listeners.collect()));
        let services = Services::of(plan, &mut Services::filter(), &BTreeSet::new());
        services.refused.keys().map(|(socket, _)| socket.port).collect()
    }

    #[test]
    fn greedy_namespace_leaves_a_table_and_next_hops_for_another() {
        assert_eq!(refused(4096, 1), [4095]);
        assert_eq!(refused(4, 16_000), [0; 0]);
        assert_eq!(refused(5, 16_000), [3, 4]);
    }
}
