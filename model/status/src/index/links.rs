//! Index edges that are derived from a single object.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts::PREVIOUS_CERTIFICATE;
use guideway_resources::resource::{
    AnyPolicy, AnyRoute, Backend, BackendRef, ClientCertificate, Drain, DrainPhase, Drained, Listener, ListenerSet,
    ParentReference, PolicyTarget, ReferentReference, SecretReference, WriterStatus,
};

use super::{Index, Precedence};

/// An index edge that depends only on the object's own fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    Class(String, Name),
    Set(Name, Name),
    Port(u16, ObjectKey),
    Parent(ObjectKey, ObjectKey),
    Backend(ObjectKey, ObjectKey),
    Slice(Name, Name),
    Hostname(String, Name),
    Server(String, ObjectKey),
    ExternalName(String, Name),
    Certificate(ObjectKey, ObjectKey),
    CrossNamespace(String, ObjectKey),
    Target(ObjectKey, Precedence),
    Address(IpAddr, ObjectKey),
    DrainedAddress(IpAddr, Precedence),
    DrainedBackend(Name, Precedence),
    DrainedNode(String, Precedence),
    DrainDue(UnixMillis, ObjectKey),
    SingleWriter(ObjectKey),
    WriterDue(UnixMillis, ObjectKey),
}

impl Index {
    /// Updates an object's edges. Unchanged edges are left alone, so a small change among a thousand endpoints is
    /// cheap.
    pub fn relink(&mut self, before: Option<&Object>, now: Option<&Object>) {
        let edges = |object: &Object| edges_of(object).into_iter().collect::<BTreeSet<Edge>>();
        let before = before.map(edges).unwrap_or_default();
        let mut now = now.map(edges).unwrap_or_default();
        for edge in before {
            if !now.remove(&edge) {
                self.unlink(edge);
            }
        }
        for edge in now {
            self.link(edge);
        }
    }

    /// Adds the ports of a changed Gateway or ListenerSet ahead of [`Index::relink`], for the allocation of addresses.
    pub fn link_ports(&mut self, object: &Object) {
        port_edges(object).into_iter().for_each(|edge| self.link(edge));
    }

    fn link(&mut self, edge: Edge) {
        match edge {
            Edge::Class(class, gateway) => self.gateways_of_class.insert(class, gateway),
            Edge::Set(gateway, set) => self.sets_of_gateway.insert(gateway, set),
            Edge::Port(port, owner) => self.owners_of_port.insert(port, owner),
            Edge::Parent(parent, route) => self.routes_of_parent.insert(parent, route),
            Edge::Backend(backend, route) => self.routes_of_backend.insert(backend, route),
            Edge::Slice(service, slice) => self.slices_of_service.insert(service, slice),
            Edge::Hostname(hostname, backend) => self.backends_of_hostname.insert(hostname, backend),
            Edge::ExternalName(hostname, service) => self.services_of_hostname.insert(hostname, service),
            Edge::Certificate(holder, user) => self.users_of_certificate.insert(holder, user),
            Edge::CrossNamespace(namespace, referrer) => self.referrers_of_namespace.insert(namespace, referrer),
            Edge::Target(target, policy) => self.policies_of_target.insert(target, policy),
            Edge::Address(ip, holder) => self.holders_of_ip.insert(ip, holder),
            Edge::Server(name, holder) => self.holders_of_server.insert(name, holder),
            Edge::DrainedAddress(ip, drain) => self.drains_of_ip.insert(ip, drain),
            Edge::DrainedBackend(backend, drain) => self.drains_of_backend.insert(backend, drain),
            Edge::DrainedNode(node, drain) => self.drains_of_node.insert(node, drain),
            Edge::DrainDue(due, drain) => self.drains_due.insert(due, drain),
            Edge::SingleWriter(backend) => self.single_writers.insert((), backend),
            Edge::WriterDue(due, backend) => self.writers_due.insert(due, backend),
        };
    }

    fn unlink(&mut self, edge: Edge) {
        match edge {
            Edge::Class(class, gateway) => self.gateways_of_class.remove(class, gateway),
            Edge::Set(gateway, set) => self.sets_of_gateway.remove(gateway, set),
            Edge::Port(port, owner) => self.owners_of_port.remove(port, owner),
            Edge::Parent(parent, route) => self.routes_of_parent.remove(parent, route),
            Edge::Backend(backend, route) => self.routes_of_backend.remove(backend, route),
            Edge::Slice(service, slice) => self.slices_of_service.remove(service, slice),
            Edge::Hostname(hostname, backend) => self.backends_of_hostname.remove(hostname, backend),
            Edge::ExternalName(hostname, service) => self.services_of_hostname.remove(hostname, service),
            Edge::Certificate(holder, user) => self.users_of_certificate.remove(holder, user),
            Edge::CrossNamespace(namespace, referrer) => self.referrers_of_namespace.remove(namespace, referrer),
            Edge::Target(target, policy) => self.policies_of_target.remove(target, policy),
            Edge::Address(ip, holder) => self.holders_of_ip.remove(ip, holder),
            Edge::Server(name, holder) => self.holders_of_server.remove(name, holder),
            Edge::DrainedAddress(ip, drain) => self.drains_of_ip.remove(ip, drain),
            Edge::DrainedBackend(backend, drain) => self.drains_of_backend.remove(backend, drain),
            Edge::DrainedNode(node, drain) => self.drains_of_node.remove(node, drain),
            Edge::DrainDue(due, drain) => self.drains_due.remove(due, drain),
            Edge::SingleWriter(backend) => self.single_writers.remove((), backend),
            Edge::WriterDue(due, backend) => self.writers_due.remove(due, backend),
        };
    }
}

/// The Gateway or ListenerSet that a parentRef of a route in `namespace` names; `None` for other kinds.
pub fn parent_key(parent: &ParentReference, namespace: &str) -> Option<ObjectKey> {
    let kind = Kind::by_name(&parent.group, &parent.kind);
    let kind = kind.filter(|kind| matches!(kind, Kind::Gateway | Kind::ListenerSet))?;
    Some(Name::new(parent.namespace_or(namespace), &parent.name).key(kind))
}

/// The Gateway that a ListenerSet wants to attach to; `None` if it names another kind.
pub fn parent_of_set(set: &ListenerSet) -> Option<Name> {
    let parent = &set.spec.parent_ref;
    let namespace = parent.namespace_or(&set.metadata.namespace);
    parent.is_gateway().then(|| Name::new(namespace, &parent.name))
}

/// The Service or Backend that a backendRef of a route in `namespace` names; `None` for other kinds.
pub fn backend_key(backend: &BackendRef, namespace: &str) -> Option<ObjectKey> {
    let kind = Kind::by_name(&backend.group, &backend.kind);
    let kind = kind.filter(|kind| matches!(kind, Kind::Service | Kind::Backend))?;
    Some(Name::new(backend.namespace_or(namespace), &backend.name).key(kind))
}

/// The object that a policy in `namespace` is for; `None` for a kind that is not known.
pub fn target_key(target: &PolicyTarget, namespace: &str) -> Option<ObjectKey> {
    let kind = Kind::by_name(&target.group, &target.kind)?;
    Some(Name::new(namespace, &target.name).key(kind))
}

fn backend_edges(backend: &Backend, name: &Name, key: &ObjectKey) -> Vec<Edge> {
    let mut edges = Vec::from_iter(writer_edges(backend, key));
    for endpoint in &backend.spec.endpoints {
        edges.extend(
            endpoint
                .lookup_key()
                .map(|hostname| Edge::Hostname(hostname, name.clone())),
        );
        edges.extend(endpoint.ip.map(|ip| Edge::Address(ip.to_canonical(), key.clone())));
        let servers = endpoint.server.iter().chain(&endpoint.hostname);
        edges.extend(servers.map(|server| Edge::Server(server.to_ascii_lowercase(), key.clone())));
    }
    edges
}

fn edges_of(object: &Object) -> Vec<Edge> {
    let name = Name::of(object.meta());
    if let Some(route) = object.as_route() {
        return route_edges(&route, &object.key());
    }
    let mut edges = match object.as_policy() {
        Some(policy) => target_edges(&policy, object),
        None => port_edges(object),
    };
    match object {
        Object::EndpointSlice(slice) => {
            let service = slice.service_name().map(|service| Name::new(&name.namespace, service));
            edges.extend(service.map(|service| Edge::Slice(service, name)));
            let addresses = slice.endpoints.iter().filter_map(|endpoint| slice.address(endpoint));
            let key = object.key();
            edges.extend(addresses.map(|ip| Edge::Address(ip, key.clone())));
        }
        Object::Endpoints(endpoints) => {
            let key = object.key();
            edges.extend(endpoints.addresses().map(|ip| Edge::Address(ip, key.clone())));
        }
        Object::Gateway(gateway) => {
            let key = object.key();
            let previous = gateway.metadata.annotations.get(PREVIOUS_CERTIFICATE);
            let previous = previous.map(|secret| Name::new(&name.namespace, secret).key(Kind::Secret));
            edges.extend(previous.map(|secret| Edge::Certificate(secret, key.clone())));
            edges.push(Edge::Class(gateway.spec.gateway_class_name.clone(), name));
            edges.extend(certificate_edges(&gateway.spec.listeners, &key));
            edges.extend(secret_edges(gateway.backend_certificate_ref(), &key));
            let authorities = gateway
                .frontend_validations()
                .flat_map(|validation| &validation.ca_certificate_refs);
            edges.extend(authority_edges(authorities, &key));
        }
        Object::ListenerSet(set) => {
            edges.extend(parent_of_set(set).map(|gateway| Edge::Set(gateway, name)));
            edges.extend(certificate_edges(&set.spec.listeners, &object.key()));
        }
        Object::Backend(backend) => edges.extend(backend_edges(backend, &name, &object.key())),
        Object::Service(service) => {
            let hostname = service.external_hostname();
            edges.extend(hostname.map(|hostname| Edge::ExternalName(hostname, name)));
        }
        Object::Drain(drain) => edges.extend(drain_edges(drain)),
        Object::ClientTrafficPolicy(policy) => {
            let references = policy
                .spec
                .client_certificate
                .iter()
                .flat_map(ClientCertificate::references);
            edges.extend(authority_edges(references, &object.key()));
        }
        Object::BackendTlsPolicy(policy) => {
            for authority in &policy.spec.validation.ca_certificate_refs {
                let kind = Kind::by_name(&authority.group, &authority.kind);
                let holder = kind.filter(|kind| matches!(kind, Kind::Secret | Kind::ConfigMap));
                let holder = holder.map(|kind| Name::new(&name.namespace, &authority.name).key(kind));
                edges.extend(holder.map(|holder| Edge::Certificate(holder, object.key())));
            }
        }
        _ => {}
    }
    edges
}

fn authority_edges<'a>(references: impl Iterator<Item = &'a ReferentReference>, user: &ObjectKey) -> Vec<Edge> {
    let mut edges = Vec::new();
    for reference in references {
        let namespace = reference.namespace.as_deref().unwrap_or(&user.namespace);
        if namespace != user.namespace {
            edges.push(Edge::CrossNamespace(namespace.to_owned(), user.clone()));
        }
        let kind = Kind::by_name(&reference.group, &reference.kind);
        if let Some(kind) = kind.filter(|kind| matches!(kind, Kind::Secret | Kind::ConfigMap)) {
            let holder = Name::new(namespace, &reference.name).key(kind);
            edges.push(Edge::Certificate(holder, user.clone()));
        }
    }
    edges
}

fn writer_edges(backend: &Backend, key: &ObjectKey) -> impl Iterator<Item = Edge> {
    let due = backend.status.writer.as_ref().and_then(WriterStatus::next_timer);
    let is_single_writer = backend.spec.single_writer.is_some();
    (is_single_writer.then(|| Edge::SingleWriter(key.clone())).into_iter())
        .chain(due.map(|due| Edge::WriterDue(due, key.clone())))
}

fn port_edges(object: &Object) -> Vec<Edge> {
    let listeners = match object {
        Object::Gateway(gateway) => &gateway.spec.listeners,
        Object::ListenerSet(set) => &set.spec.listeners,
        _ => return Vec::new(),
    };
    Vec::from_iter(listeners.iter().map(|listener| Edge::Port(listener.port, object.key())))
}

fn drain_edges(drain: &Drain) -> Vec<Edge> {
    let precedence = Precedence::of(Kind::Drain, &drain.metadata);
    let target = drain.spec.target.drained().and_then(|target| match target {
        Drained::Endpoint(address) => Some(Edge::DrainedAddress(address.ip(), precedence.clone())),
        Drained::Backend { namespace, name } => {
            Some(Edge::DrainedBackend(Name::new(namespace, name), precedence.clone()))
        }
        Drained::Node(name) => Some(Edge::DrainedNode(name.to_owned(), precedence.clone())),
        // Any object with endpoints may change it.
        Drained::Server { .. } => None,
    });
    let mut edges: Vec<Edge> = target.into_iter().collect();
    let deadline = drain.deadline().filter(|_| drain.status.phase == DrainPhase::Draining);
    let estimated = drain.status.estimated_end.map(UnixMillis::from);
    let times = deadline.into_iter().chain(estimated);
    edges.extend(times.map(|time| Edge::DrainDue(time, precedence.key.clone())));
    edges
}

fn target_edges(policy: &AnyPolicy<'_>, object: &Object) -> Vec<Edge> {
    let targets = policy.targets.iter();
    targets
        .filter_map(|target| target_key(target, &policy.metadata.namespace))
        .map(|target| Edge::Target(target, Precedence::of_object(object)))
        .collect()
}

fn certificate_edges(listeners: &[Listener], owner: &ObjectKey) -> Vec<Edge> {
    let refs = listeners.iter().filter_map(|listener| listener.tls.as_ref());
    secret_edges(refs.flat_map(|tls| &tls.certificate_refs), owner)
}

fn secret_edges<'a>(references: impl IntoIterator<Item = &'a SecretReference>, owner: &ObjectKey) -> Vec<Edge> {
    let mut edges = Vec::new();
    for reference in references {
        let secret = secret_name(reference, &owner.namespace);
        if secret.namespace != owner.namespace {
            edges.push(Edge::CrossNamespace(secret.namespace.clone(), owner.clone()));
        }
        if Kind::by_name(&reference.group, &reference.kind) == Some(Kind::Secret) {
            edges.push(Edge::Certificate(secret.key(Kind::Secret), owner.clone()));
        }
    }
    edges
}

/// Resolves a Secret reference from an object in `namespace`.
pub(crate) fn secret_name(reference: &SecretReference, namespace: &str) -> Name {
    Name::new(reference.namespace.as_deref().unwrap_or(namespace), &reference.name)
}

fn route_edges(route: &AnyRoute<'_>, key: &ObjectKey) -> Vec<Edge> {
    let parents = route.spec.parent_refs.iter();
    let parents = parents.filter_map(|parent| parent_key(parent, &key.namespace));
    let mut edges: Vec<Edge> = parents.map(|parent| Edge::Parent(parent, key.clone())).collect();
    for backend in route.spec.rules.iter().flat_map(|rule| &rule.backend_refs) {
        let namespace = backend.namespace_or(&key.namespace);
        if namespace != key.namespace {
            edges.push(Edge::CrossNamespace(namespace.to_owned(), key.clone()));
        }
        edges.extend(backend_key(backend, &key.namespace).map(|backend| Edge::Backend(backend, key.clone())));
    }
    edges
}
