//! The plan's listeners, indexed for the forwarder.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use guideway_accounting::handover::SessionLabels;
use guideway_plan::diagnosis::Subject;
use guideway_plan::health::Probe;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{
    AffinityKind, BackendSettings, ClientSettings, Entry, Listener, ListenerName, ListenerService, Pool, Route,
    TlsHandling,
};
use guideway_plan::resource::{ForwardingMode, PortRange};
use guideway_plan::{Plan, fair};
use siphasher::sip::SipHasher24;

use super::Inputs;
use super::affinity::AffinityPools;
use super::namespace_shares::HopShares;
use super::transparent::TransparentRoute;
use crate::abi::{Flow, MAX_TABLES, Tuple, mode};
use crate::kernel::MAX_PORTS;
use crate::lifetime::{FlowSettings, SECOND, fin_timeout, nanoseconds};
use crate::session::Reason;
use crate::support;

/// The labels of a session in reports. They outlast a change or deletion of its listener.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) socket: SocketKey,
    pub(crate) listener: Arc<ListenerName>,
    pub(crate) route: Arc<str>,
}

/// A listener on one address, with one route. Proxied ones are included, since flows outlive a change of mode.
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
    /// Whether the proxy accepts its connections, and hands them over.
    pub(super) starts_in_proxy: bool,
    /// Whether NAT keeps the client as the source, and so needs no source address.
    pub(super) preserves_client_address: bool,
    /// On a port range, the pool's entries by address.
    by_address: BTreeMap<IpAddr, u16>,
}

pub(crate) struct Services {
    pub(crate) seed: [u8; 16],
    /// By protocol, address and first port.
    all: BTreeMap<SocketKey, Service>,
    /// The routes of TLS passthrough and QUIC listeners.
    by_name: BTreeMap<(SocketKey, Arc<ListenerName>, Arc<str>), Service>,
    /// The routes that cannot have the mode that they ask for, with the reason.
    pub(crate) refused: BTreeMap<(SocketKey, Subject), String>,
    /// The routes in mode Auto whose settings need the proxy, with the reason.
    pub(super) proxied: BTreeMap<Subject, String>,
    /// The routes with `preserveClientAddress`, in any mode.
    pub(super) transparent: Vec<TransparentRoute>,
    /// The ports of all listeners.
    pub(super) ports: BTreeMap<BindAddress, Vec<RangeInclusive<u16>>>,
    /// For each affinity scope, the servers that keep their clients. Entries outlive a change of mode, for the sake of their pins.
    sticky: BTreeMap<u32, BTreeSet<IpAddr>>,
    pub(super) affinity_pools: AffinityPools,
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
        match self.pool.as_ref()?.entries.get(usize::from(entry))? {
            Entry::Endpoint { upstream, .. } => Some(&upstream.check.as_ref()?.probe),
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
    /// Without `allows_handover`, a peer may not be able to continue a connection that was handed over.
    pub(crate) fn of(plan: &Plan, allows_handover: bool, kernel_only: &BTreeSet<SocketKey>) -> Services {
        let mut services = Services {
            seed: plan.seed.0,
            all: BTreeMap::new(),
            by_name: BTreeMap::new(),
            refused: BTreeMap::new(),
            proxied: BTreeMap::new(),
            transparent: Vec::new(),
            ports: BTreeMap::new(),
            sticky: BTreeMap::new(),
            affinity_pools: AffinityPools::default(),
        };
        let routes = plan.listeners.iter().flat_map(|listener| attachments(listener));
        let routes = routes.filter_map(|attachment| attachment.route);
        let routes: Vec<&Route> = (routes.filter(|route| support::mode(route) != ForwardingMode::Proxy)).collect();
        let mut used = (0, 0, HopShares::new(routes.iter().copied()));
        // Namespaces take turns, so that the limits of the program cut the largest.
        for listener in fair::interleave(&plan.listeners, |listener| forwarding_namespace(listener)) {
            for attachment in attachments(listener) {
                let mut mode = services.grant(listener, attachment, allows_handover, &mut used);
                let has_proxy =
                    listener.ports().len() <= PortRange::MAX_PROXIED && !kernel_only.contains(&listener.socket);
                if mode == ForwardingMode::Auto && !has_proxy {
                    mode = ForwardingMode::Nat;
                }
                services.add(listener, attachment, mode);
            }
        }
        for listener in &plan.listeners {
            services
                .ports
                .entry(listener.socket.address)
                .or_default()
                .push(listener.ports());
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
        allows_handover: bool,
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
        let limit = || match starts_in_proxy {
            true => (!allows_handover).then(|| {
                "NAT with a TLS listener or proxyProtocol needs cluster level 8; run `guideway cluster finalize`"
                    .to_owned()
            }),
            false => (!fits).then(|| {
                let listeners = MAX_TABLES / 4 - 1;
                format!("the cluster forwards its maximum of {MAX_PORTS} ports or {listeners} listeners")
            }),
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
        let (None | Some(TlsHandling::Passthrough), BindAddress::Exactly(address)) =
            (attachment.tls, listener.socket.address)
        else {
            return;
        };
        let pool = attachment.route.map(|route| Arc::clone(&route.pool));
        let front = (&**attachment.settings, attachment.tls);
        let starts_in_proxy = (attachment.route).is_some_and(|route| support::starts_in_proxy(listener, front, route));
        let servers = |wanted: fn(&Pool, u16) -> bool| {
            let entries = pool
                .iter()
                .flat_map(|pool| (0..).take(pool.entries.len()).map(move |entry| (pool, entry)));
            let entries = entries.filter(move |(pool, entry)| wanted(pool, *entry));
            entries.filter_map(|(pool, entry)| Some((pool.address(entry)?.ip(), entry)))
        };
        let range = listener.port_range();
        let by_address = range.map(|_| servers(|_, _| true).collect()).unwrap_or_default();
        if let Some(pool) = pool
            .as_ref()
            .filter(|pool| pool.affinity.kind != AffinityKind::FiveTuple)
        {
            self.affinity_pools.add(pool, range.is_some());
            let kept = self.sticky.entry(scope(pool)).or_default();
            kept.extend(servers(Pool::keeps_clients).map(|(server, _)| server));
        }
        let names = Names {
            socket: listener.socket,
            listener: Arc::new(attachment.name.clone()),
            route: attachment.route.map(route_name).unwrap_or_default().into(),
        };
        let service = Service {
            names: Arc::new(names),
            address,
            range,
            settings: Arc::clone(attachment.settings),
            pool,
            mode: if mode == ForwardingMode::Auto {
                ForwardingMode::Proxy
            } else {
                mode
            },
            is_auto: mode == ForwardingMode::Auto,
            starts_in_proxy,
            preserves_client_address: attachment.route.is_some_and(support::preserves_client_address),
            by_address,
        };
        let (name, route) = (Arc::clone(&service.names.listener), Arc::clone(&service.names.route));
        match attachment.tls {
            Some(_) => self.by_name.insert((listener.socket, name, route), service),
            None => self.all.insert(listener.socket, service),
        };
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
        (self.by_name.get(&key)).or_else(|| self.all.get(&labels.socket).filter(is_same))
    }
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
        let dialed = dialed(client);
        let (first, service) = self.services.as_ref()?.all.range(..=dialed).next_back()?;
        ((first.protocol, first.address) == (dialed.protocol, dialed.address) && service.ports().contains(&dialed.port))
            .then_some(service)
    }

    /// Whether the packets of a DirectReturn flow would reach the same endpoint without it.
    fn follows_table(&self, flow: &Flow, service: &Service) -> bool {
        let (Some(services), Some(pool)) = (&self.services, &service.pool) else {
            return false;
        };
        let (client, endpoint) = (&flow.mapping.client, flow.mapping.reply.source());
        let key = pool.flow_key(pool.key_socket(dialed(client), service.range), client.source());
        let hash = SipHasher24::new_with_key(&services.seed).hash(key.as_bytes());
        let chosen = pool.table.choose(hash).filter(|entry| pool.is_ready(*entry));
        service.mode == ForwardingMode::DirectReturn && chosen.is_some() && chosen == service.entry(endpoint)
    }

    pub(crate) fn flow_settings(&self, flow: &Flow, service: Option<&Service>) -> FlowSettings {
        let endpoint = flow.mapping.reply.source();
        let mut terms = FlowSettings {
            idle: i64::from(flow.mapping.initial) * SECOND,
            max_duration: None,
            replies: None,
            gone: None,
            follows_table: false,
        };
        if flow.is_quic() {
            return terms;
        }
        if flow.is_affinity_entry() {
            let kept = self
                .services
                .as_ref()
                .and_then(|all| all.sticky.get(&flow.mapping.client.scope()));
            terms.gone = kept
                .is_none_or(|kept| !kept.contains(&endpoint.ip()))
                .then_some(Reason::EndpointGone);
            return terms;
        }
        let entry = service.and_then(|service| service.entry(endpoint));
        let backend = service
            .zip(entry)
            .and_then(|(service, entry)| service.backend_settings(entry));
        let client = service.map(|service| &service.settings);
        if flow.mapping.client.protocol() == Protocol::Tcp {
            let idle = (backend.and_then(|backend| backend.tcp_idle_timeout))
                .or(client.and_then(|client| client.tcp_idle_timeout));
            terms.idle = nanoseconds(idle.unwrap_or(self.config.idle_timeout));
            if let Some(timeout) = backend.and_then(|backend| fin_timeout(flow, backend)) {
                terms.idle = terms.idle.min(timeout);
            }
            terms.max_duration = client
                .and_then(|client| client.max_connection_duration)
                .map(nanoseconds);
            terms.gone = self.is_deposed(flow, service).then_some(Reason::EndpointDown);
            terms.follows_table = flow.mapping.mode == mode::DIRECT_RETURN
                && !flow.is_assured()
                && service.is_some_and(|service| self.follows_table(flow, service));
        } else {
            let udp = backend.map(|backend| &backend.udp);
            terms.idle = nanoseconds(
                udp.and_then(|udp| udp.idle_timeout)
                    .unwrap_or(self.config.udp_idle_timeout),
            );
            terms.replies = udp
                .and_then(|udp| udp.expected_replies)
                .or_else(|| matches!(service?.probe(entry?)?, Probe::Dns(_)).then_some(1))
                .filter(|_| flow.mapping.mode == mode::NAT);
            let acl = client.and_then(|client| client.guard.sources.as_ref());
            terms.gone = match service.and_then(|service| service.pool.as_ref()) {
                None => Some(Reason::ListenerClosed),
                Some(_) if acl.is_some_and(|acl| !acl.admits(flow.mapping.client.source().ip())) => {
                    Some(Reason::AclDenied)
                }
                Some(pool) => entry
                    .is_none_or(|entry| !pool.serves(entry))
                    .then_some(Reason::EndpointGone),
            };
        }
        terms
    }
}

#[cfg(test)]
mod tests {
    use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
    use guideway_plan::meta::Uid;
    use guideway_plan::plan::{EndpointPhase, OpaqueListener, PoolId, Upstream};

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
        let services = Services::of(&Plan::new(1, seed, listeners.collect()), true, &BTreeSet::new());
        services.refused.keys().map(|(socket, _)| socket.port).collect()
    }

    #[test]
    fn greedy_namespace_leaves_a_table_and_next_hops_for_another() {
        assert_eq!(refused(4096, 1), [4095]);
        assert_eq!(refused(4, 16_000), [0; 0]);
        assert_eq!(refused(5, 16_000), [3, 4]);
    }
}
