//! Servers: the endpoints of one namespace that have the same `server` name, or else the same host name or IP address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::session::ServerMatch;
use guideway_resources::kind::Kind;
use guideway_resources::mirror::has_direct_return;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{BackendEndpoint, EndpointSlice};
use guideway_status::index::backend_key;
use guideway_status::view::StateView;

use super::State;
use super::reconcile::Work;

/// The kinds that list endpoints.
const HOLDERS: [Kind; 4] = [Kind::Backend, Kind::Service, Kind::EndpointSlice, Kind::Endpoints];

/// An endpoint as one object lists it.
#[derive(Clone, Debug)]
pub struct ServerEndpoint<'a> {
    /// Its address.
    pub address: SocketAddr,
    /// The object that lists it.
    pub holder: &'a Object,
    /// Its weight there.
    pub weight: u32,
    /// Its field `server`.
    pub name: Option<&'a str>,
    hostname: Option<&'a str>,
}

impl<'a> ServerEndpoint<'a> {
    /// The namespace of its server.
    pub fn namespace(&self) -> &'a str {
        &self.holder.meta().namespace
    }

    /// The name of its server.
    pub fn server(&self) -> String {
        match (self.name, self.hostname) {
            (Some(name), _) => name.to_owned(),
            (None, Some(hostname)) => hostname.to_ascii_lowercase(),
            (None, None) => self.address.ip().to_string(),
        }
    }

    fn unnamed(holder: &'a Object, ip: IpAddr, port: u16) -> ServerEndpoint<'a> {
        ServerEndpoint {
            address: SocketAddr::new(ip, port),
            holder,
            weight: 1,
            name: None,
            hostname: None,
        }
    }
}

impl State {
    /// The endpoints of a Backend; none for another kind.
    pub fn backend_servers<'a>(&'a self, holder: &'a Object) -> Vec<ServerEndpoint<'a>> {
        match holder {
            Object::Backend(_) => self.endpoints_listed_by([holder], |_| true),
            _ => Vec::new(),
        }
    }

    /// The endpoints of a namespace, or of all. Linear in their number.
    pub fn server_endpoints<'a>(&'a self, namespace: Option<&'a str>) -> Vec<ServerEndpoint<'a>> {
        let holders = HOLDERS.into_iter().flat_map(|kind| self.list(kind, namespace, None));
        self.endpoints_listed_by(holders, |_| true)
    }

    /// The endpoints of the servers with this name, host name or IP address. An address stands for all of a server with a name,
    /// and `IP:PORT` for that endpoint alone.
    pub fn endpoints_of_server<'a>(&'a self, namespace: Option<&'a str>, name: &str) -> Vec<ServerEndpoint<'a>> {
        let address = name.parse::<SocketAddr>().ok();
        let ip = (address.map(|address| address.ip()).or(name.parse().ok())).map(|ip| ip.to_canonical());
        let mut holders = self.holders_named(name);
        holders.extend(ip.into_iter().flat_map(|ip| self.holders_at(ip)));
        let may_be_named = |listed: &BackendEndpoint| {
            listed.server.as_deref() == Some(name)
                || (listed.hostname.as_ref()).is_some_and(|own| ip.is_some() || own.eq_ignore_ascii_case(name))
                || (ip.is_some() && listed.ip.map(|own| own.to_canonical()) == ip)
        };
        let mut found = self.endpoints_listed_by(self.holders_in(namespace, &holders), may_be_named);
        if let Some(address) = address {
            found.retain(|endpoint| endpoint.address == address);
            return found;
        }
        let is_named = |endpoint: &ServerEndpoint<'_>| {
            endpoint.name == Some(name)
                || endpoint.hostname.is_some_and(|own| own.eq_ignore_ascii_case(name))
                || Some(endpoint.address.ip()) == ip
        };
        found.retain(is_named);
        let servers = BTreeSet::from_iter((found.iter()).filter_map(|one| Some((one.namespace(), one.name?))));
        if servers.iter().all(|(_, server)| *server == name) {
            return found;
        }
        holders.extend(servers.iter().flat_map(|(_, server)| self.holders_named(server)));
        let may_belong = |listed: &BackendEndpoint| {
            may_be_named(listed) || (servers.iter()).any(|(_, server)| listed.server.as_deref() == Some(server))
        };
        let mut found = self.endpoints_listed_by(self.holders_in(namespace, &holders), may_belong);
        found.retain(|endpoint| {
            is_named(endpoint) || (endpoint.name).is_some_and(|own| servers.contains(&(endpoint.namespace(), own)))
        });
        found
    }

    /// The Backends that may have an endpoint with this `server` name or host name.
    fn holders_named(&self, name: &str) -> BTreeSet<ObjectKey> {
        let name = name.to_ascii_lowercase();
        self.index.holders_of_server.of(&name).cloned().collect()
    }

    /// The objects that list an address, or a DNS name that has it.
    fn holders_at(&self, ip: IpAddr) -> Vec<ObjectKey> {
        let by_name = (self.index.names_of_ip.of(&ip)).flat_map(|hostname| self.users_of_name(hostname));
        self.index.holders_of_ip.of(&ip).cloned().chain(by_name).collect()
    }

    /// These objects of a namespace, or of all, in the order of [`State::server_endpoints`].
    fn holders_in<'a>(&'a self, namespace: Option<&str>, keys: &BTreeSet<ObjectKey>) -> Vec<&'a Object> {
        let of_kind = |kind| keys.iter().filter(move |key| key.kind == kind);
        let keys = HOLDERS.into_iter().flat_map(of_kind);
        let visible = keys.filter(|key| namespace.is_none_or(|namespace| key.namespace == namespace));
        visible.filter_map(|key| self.get(key)).collect()
    }

    /// The endpoints of some objects. Of a Backend, only the entries that are `wanted` count.
    fn endpoints_listed_by<'a>(
        &'a self,
        holders: impl IntoIterator<Item = &'a Object>,
        wanted: impl Fn(&BackendEndpoint) -> bool,
    ) -> Vec<ServerEndpoint<'a>> {
        let mut all = Vec::new();
        for holder in holders {
            match holder {
                Object::Backend(backend) => {
                    let entries = backend.spec.endpoints.iter().filter(|listed| wanted(listed));
                    all.extend(entries.flat_map(|listed| self.of_entry(holder, listed)));
                }
                Object::EndpointSlice(slice) => all.extend(self.of_slice(holder, slice)),
                Object::Endpoints(endpoints) => {
                    all.extend(endpoints.slices().flat_map(|slice| self.of_slice(holder, &slice)));
                }
                Object::Service(service) => {
                    let resolved = service.external_hostname().and_then(|name| self.resolved(&name));
                    for ip in resolved.into_iter().flat_map(|addresses| addresses.iter()) {
                        let ports = service.spec.ports.iter();
                        all.extend(ports.map(|port| ServerEndpoint::unnamed(holder, *ip, port.external_port())));
                    }
                }
                _ => {}
            }
        }
        all
    }

    /// The `server` names of a route's endpoints, by their addresses.
    pub fn server_names(&self, route: &ObjectKey) -> BTreeMap<SocketAddr, &str> {
        let references = self.get(route).and_then(Object::as_route).into_iter();
        let references = references.flat_map(|route| route.spec.backend_refs());
        let backends = references.filter_map(|reference| self.get(&backend_key(reference, &route.namespace)?));
        let endpoints = backends.flat_map(|backend| self.backend_servers(backend));
        (endpoints.filter_map(|endpoint| Some((endpoint.address, endpoint.name?)))).collect()
    }

    /// The `server` name of an endpoint of the route `namespace/name`. Linear in the route's endpoints.
    pub fn server_name(&self, route: &str, address: SocketAddr) -> Option<&str> {
        let (namespace, name) = route.split_once('/')?;
        let name = Name::new(namespace, name);
        let routes = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute].map(|kind| self.get(&name.key(kind)));
        for route in routes.into_iter().flatten().filter_map(Object::as_route) {
            for reference in route.spec.backend_refs() {
                let Some(Object::Backend(backend)) = backend_key(reference, namespace).and_then(|key| self.get(&key))
                else {
                    continue;
                };
                let mut named = backend.spec.endpoints.iter().filter(|listed| listed.server.is_some());
                let found = named.find(|listed| match listed.ip {
                    Some(ip) => SocketAddr::new(ip, listed.port) == address,
                    None => (self.names.expand(listed).iter()).any(|found| found.address == address),
                });
                if let Some(listed) = found {
                    return listed.server.as_deref();
                }
            }
        }
        None
    }

    /// The endpoints that a server's name stands for in a filter; `None` if no server has it.
    pub fn server_match(&self, namespace: Option<&str>, name: &str) -> Option<ServerMatch> {
        let mut endpoints: BTreeMap<String, BTreeSet<SocketAddr>> = BTreeMap::new();
        // Tables show an endpoint as `NAME=ADDRESS`.
        let name = name.rsplit('=').next().unwrap_or(name);
        for endpoint in self.endpoints_of_server(namespace, name) {
            endpoints
                .entry(endpoint.namespace().to_owned())
                .or_default()
                .insert(endpoint.address);
        }
        (!endpoints.is_empty()).then_some(ServerMatch(endpoints))
    }

    /// The routes that use an endpoint through the object that lists it.
    pub fn routes_of_server_endpoint(&self, endpoint: &ServerEndpoint<'_>) -> Vec<&ObjectKey> {
        let key = endpoint.holder.key();
        let backend = match endpoint.holder {
            Object::EndpointSlice(slice) => {
                Name::new(&key.namespace, slice.service_name().unwrap_or_default()).key(Kind::Service)
            }
            Object::Endpoints(_) => Name::of_key(&key).key(Kind::Service),
            _ => key,
        };
        self.index.routes_of_backend.iter_of(&backend).collect()
    }

    /// Whether an endpoint fails the health check of a route.
    pub fn is_failing(&self, route: &ObjectKey, address: SocketAddr) -> bool {
        self.failing_endpoints(route).contains(&address)
    }

    /// The endpoints that fail the health check of a route. The replicas of an elected endpoint do so by design, and are left out.
    pub fn failing_endpoints(&self, route: &ObjectKey) -> BTreeSet<SocketAddr> {
        if self.elects_endpoint(route) {
            return BTreeSet::new();
        }
        self.down_endpoints(route)
    }

    /// The obstacle that keeps a route from sending new sessions to an endpoint. A weight of 0 is none.
    pub fn obstacle_to_sessions(&self, route: &ObjectKey, endpoint: &ServerEndpoint<'_>) -> Option<String> {
        let address = endpoint.address;
        let obstacle = if let Some(drain) = self.is_draining(&route.namespace, address) {
            format!("is covered by Drain {}", drain.metadata.name)
        } else if endpoint.weight == 0 {
            return None;
        } else if self.is_failing(route, address) {
            "fails its health check".to_owned()
        } else if (self.pool(route)).is_some_and(|pool| pool.prepared.is_some() || pool.waiting.is_some()) {
            "waits for the nodes to activate the new table".to_owned()
        } else {
            return None;
        };
        Some(format!("endpoint {address} of {} {obstacle}", Name::of_key(route)))
    }

    /// Queues the Drains of the servers that a namespace, or any, may have.
    pub(super) fn queue_server_drains(&self, namespace: Option<&str>, work: &mut Work) {
        for drain in self.drains().filter(|drain| drain.spec.target.server.is_some()) {
            if namespace
                .zip(drain.spec.target.namespace())
                .is_none_or(|(one, other)| one == other)
            {
                let key = Name::of(&drain.metadata).key(Kind::Drain);
                work.dirty_status.insert(key.clone());
                work.dirty_drains.insert(key);
            }
        }
    }

    /// Whether objects of a kind list endpoints.
    pub(super) fn lists_endpoints(kind: Kind) -> bool {
        HOLDERS.contains(&kind)
    }

    fn of_entry<'a>(
        &self,
        holder: &'a Object,
        listed: &'a BackendEndpoint,
    ) -> impl Iterator<Item = ServerEndpoint<'a>> {
        (self.names.expand(listed).into_iter()).map(move |found| ServerEndpoint {
            address: found.address,
            holder,
            weight: found.weight,
            name: listed.server.as_deref(),
            hostname: listed.hostname.as_deref(),
        })
    }

    fn of_slice<'a>(&self, holder: &'a Object, slice: &EndpointSlice) -> Vec<ServerEndpoint<'a>> {
        let mut ports = BTreeSet::from_iter(slice.ports.iter().filter_map(|port| port.port));
        let service = Name::new(&holder.meta().namespace, slice.service_name().unwrap_or_default());
        // With DirectReturn, a Kubernetes node gets packets for the Service's own port.
        if let Some(Object::Service(service)) = self.get(&service.key(Kind::Service))
            && has_direct_return(service)
        {
            ports.extend(service.spec.ports.iter().map(|port| port.port));
        }
        let ips = slice.endpoints.iter().filter_map(|endpoint| slice.address(endpoint));
        ips.flat_map(|ip| ports.iter().map(move |port| ServerEndpoint::unnamed(holder, ip, *port)))
            .collect()
    }
}
