//! Builds and validates the objects of the intermediate form, as Gateways, routes, Backends and policies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::Kind;
use guideway_resources::resource::{
    BackendSpec, BackendTrafficPolicySpec, ClientTrafficPolicySpec, Gateway, PolicyTarget,
};
use serde_json::{Value, json};

use crate::Format;
use crate::manifest::Manifest;
use crate::report::{Problem, Report};
use crate::service::{Backend, Config, Listener, Protocol, Service};

/// A backend with more hostnames gets several TLSRoutes.
pub(crate) const MAX_HOSTNAMES: usize = 16;
/// A backend of more listeners gets several routes.
const MAX_PARENTS: usize = 32;
/// A section with more rules on `Host` gets several Gateways.
const MAX_LISTENERS: usize = 64;

/// Listeners share a route if all these fields are equal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Route<'a> {
    backend: &'a str,
    /// The listener's port, if the servers' ports depend on it.
    dialed: Option<u16>,
    kind: Kind,
    hostnames: Vec<&'a str>,
}

/// The valid objects of one pool or service.
pub(crate) struct Rendered<'a> {
    /// `None` for a pool.
    pub(crate) service: Option<&'a Service>,
    pub(crate) format: Format,
    pub(crate) objects: Vec<Value>,
}

/// The addresses of wildcard binds: those that the user has given, or else the VRRP addresses.
#[derive(Clone, Copy)]
pub(crate) struct Wildcard<'a> {
    pub(crate) given: &'a [IpAddr],
    pub(crate) floating: &'a [IpAddr],
}

impl Wildcard<'_> {
    /// The addresses of a listener's Gateway.
    pub(crate) fn addresses_of(self, listener: &Listener) -> Vec<IpAddr> {
        match listener.address {
            Some(address) => vec![address],
            None if self.given.is_empty() => Vec::from_iter(
                self.floating
                    .iter()
                    .copied()
                    .filter(|ip| ip.is_ipv4() || listener.has_ipv6),
            ),
            None => self.given.to_vec(),
        }
    }
}

/// The objects of all valid pools and services. Services share Backends and certificates, which each of them has.
pub(crate) fn render<'a>(report: &Report<'_>, config: &'a Config, wildcard: Wildcard<'_>) -> Vec<Rendered<'a>> {
    let mut rendered = Vec::new();
    let mut add = |service: Option<&'a Service>, format: Format, line: usize, title: &str, manifests: Vec<Manifest>| {
        let validated = manifests.iter().map(|manifest| manifest.validated(report, line));
        match validated.collect::<Result<Vec<Value>, Problem>>() {
            Ok(objects) => rendered.push(Rendered {
                service,
                format,
                objects,
            }),
            Err(problem) => report.leave_out(title, &problem),
        }
    };
    for pool in &config.pools {
        let manifest = Manifest::with_spec(Kind::IpAddressPool, &pool.name, json!(pool.spec));
        add(None, pool.format, pool.line, &pool.title, vec![manifest]);
    }
    let groups = affinity_groups(&config.services);
    for service in &config.services {
        if let Err(problem) = check_loopback(report, service) {
            report.leave_out(&service.title, &problem);
            continue;
        }
        add(
            Some(service),
            service.format,
            service.line,
            &service.title,
            service_objects(report, service, &groups, wildcard),
        );
    }
    let is_given = !wildcard.given.is_empty();
    check_addresses(
        report,
        config,
        if is_given { wildcard.given } else { wildcard.floating },
        is_given,
    );
    rendered
}

fn check_loopback(report: &Report<'_>, service: &Service) -> Result<(), Problem> {
    let mut backends = service.backends.values().filter(|_| !report.host.shares_loopback());
    let local = backends.find_map(|backend| {
        Some((
            backend.line,
            backend.endpoints.iter().find(|endpoint| endpoint.is_loopback())?,
        ))
    });
    local.map_or(Ok(()), |(line, endpoint)| {
        let message = format!(
            "each node would look for the server {} on its own loopback; use the machine's address, or `--allow-loopback` if every node runs it",
            endpoint.host
        );
        Err(Problem::new(line, message))
    })
}

/// Reports what the floating addresses no longer serve.
fn check_addresses(report: &Report<'_>, config: &Config, wildcard: &[IpAddr], is_given: bool) {
    let binds = |service: &Service, address: Option<IpAddr>| {
        service.listeners.iter().any(|listener| listener.address == address)
    };
    let wildcards: Vec<&Service> = config.services.iter().filter(|service| binds(service, None)).collect();
    // Sites share one address.
    let is_site = |listener: &Listener| {
        listener.protocol != Protocol::Tcp && listener.protocol != Protocol::Udp
            || listener.policy.redirect_to_https.is_some()
    };
    let has_only_sites = wildcards.iter().flat_map(|service| &service.listeners).all(is_site);
    if let (Some(second), [], false) = (wildcards.get(1), wildcard, has_only_sites) {
        let message = "in a cluster with an IPAddressPool, each wildcard bind but those of sites takes another address; `--address` puts all on one";
        report.warn(second.line, message);
    }
    let listeners = config.services.iter().flat_map(|service| &service.listeners);
    let mut used = BTreeSet::from_iter(listeners.filter_map(|listener| listener.address));
    let unbound = wildcards
        .iter()
        .flat_map(|service| &service.listeners)
        .filter(|listener| listener.address.is_none());
    let serves = |address: &&IpAddr| {
        unbound
            .clone()
            .any(|listener| address.is_ipv4() || listener.has_ipv6 || is_given)
    };
    used.extend(wildcard.iter().filter(serves));
    let mut first_used = None;
    for (address, line) in &config.floating {
        if used.contains(address) {
            first_used.get_or_insert(*line);
            continue;
        }
        let message = "no imported service listens on it, and Guideway announces an address only while a Gateway uses it; import its \
                       HAProxy or nginx too, or expose its ports with the machines as a primary and standby endpoints";
        report.leave_out(&format!("the address {address}"), &Problem::new(*line, message));
    }
    if let Some(line) = first_used {
        let message = "a virtual address serves only the imported ports; expose any other port on which the master itself answers";
        report.warn(line, message);
    }
}

/// The affinity tables that several listeners use, which keep a client on one server across all of them.
pub(crate) fn affinity_groups(services: &[Service]) -> BTreeSet<&str> {
    let (mut used, mut shared) = (BTreeSet::new(), BTreeSet::new());
    for service in services {
        for listener in &service.listeners {
            let backends: BTreeSet<&String> = listener.routes.values().collect();
            let tables = backends
                .into_iter()
                .filter_map(|name| service.backends.get(name)?.affinity_table.as_deref());
            shared.extend(tables.filter(|table| !used.insert(*table)));
        }
    }
    shared
}

fn service_objects(
    report: &Report<'_>,
    service: &Service,
    groups: &BTreeSet<&str>,
    wildcard: Wildcard<'_>,
) -> Vec<Manifest> {
    // A Gateway serves every listener on every address, so each set of addresses gets its own.
    let mut gateways: BTreeMap<(Option<IpAddr>, Vec<IpAddr>), Vec<&Listener>> = BTreeMap::new();
    for listener in &service.listeners {
        let addresses = wildcard.addresses_of(listener);
        gateways
            .entry((listener.address, addresses))
            .or_default()
            .push(listener);
    }
    let mut objects = Vec::new();
    let mut routes: BTreeMap<Route<'_>, Vec<Value>> = BTreeMap::new();
    let divided = gateways.iter().flat_map(|(key, listeners)| {
        let has_hosts = listeners.iter().any(|listener| listener.protocol == Protocol::Http);
        let parts = listeners.chunks(if has_hosts { MAX_LISTENERS } else { usize::MAX });
        parts
            .enumerate()
            .map(move |(number, listeners)| (key, number, listeners))
    });
    for (key, number, listeners) in divided {
        let name = report.name("Gateway", &format!("{} {key:?} {number}", service.line), &service.name);
        objects.push(gateway(&name, &key.1, listeners));
        for listener in listeners {
            objects.extend(client_policy(report, &name, listener));
            objects.extend(listener.objects.iter().cloned());
            for route in routes_of(service, listener) {
                let parent = json!({ "name": name, "sectionName": listener_name(listener) });
                routes.entry(route).or_default().push(parent);
            }
        }
    }
    for (route, parents) in &routes {
        if let Some(backend) = service.backends.get(route.backend) {
            for (number, parents) in parents.chunks(MAX_PARENTS).enumerate() {
                let policy = backend_policy(report, backend, groups);
                let name = report.name("route", &format!("{} {route:?} {number}", service.line), &backend.name);
                objects.extend(route_objects(report, &name, route, parents, backend, policy));
            }
        }
    }
    objects
}

/// The policy of the routes to a backend, without targets.
pub(crate) fn backend_policy(
    report: &Report<'_>,
    backend: &Backend,
    groups: &BTreeSet<&str>,
) -> BackendTrafficPolicySpec {
    let mut policy = backend.policy.clone();
    if let Some(table) = &backend.affinity_table
        && groups.contains(table.as_str())
        && let Some(affinity) = &mut policy.affinity
    {
        affinity.client_ip.get_or_insert_default().group = Some(report.name("group", table, table));
    }
    policy
}

fn protocol(listener: &Listener) -> &'static str {
    match listener.protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Http => guideway_resources::resource::Listener::HTTP,
        Protocol::Passthrough | Protocol::Terminate(_) => "TLS",
    }
}

fn listener_name(listener: &Listener) -> String {
    let prefix = protocol(listener)
        .trim_start_matches("guideway.dev/")
        .to_ascii_lowercase();
    let name = format!("{prefix}-{}", listener.port);
    match listener.hostname.strip_prefix('*') {
        Some(suffix) => format!("{name}-any{suffix}"),
        None if listener.hostname.is_empty() => name,
        None => format!("{name}.{}", listener.hostname),
    }
}

fn gateway(name: &str, addresses: &[IpAddr], listeners: &[&Listener]) -> Manifest {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if !addresses.is_empty() {
        spec["addresses"] = addresses
            .iter()
            .map(|address| json!({ "type": "IPAddress", "value": address }))
            .collect();
    }
    spec["listeners"] = listeners.iter().map(|listener| listener_entry(listener)).collect();
    let mut gateway = Manifest::with_spec(Kind::Gateway, name, spec);
    let ipv4_only = listeners
        .iter()
        .filter(|listener| addresses.is_empty() && !listener.has_ipv6);
    let ipv4_only = Vec::from_iter(ipv4_only.map(|listener| listener_name(listener)));
    if !ipv4_only.is_empty() {
        (gateway.metadata.annotations).insert(Gateway::IPV4_ONLY.to_owned(), ipv4_only.join(","));
    }
    gateway
}

fn listener_entry(listener: &Listener) -> Value {
    let mut entry = json!({ "name": listener_name(listener), "protocol": protocol(listener), "port": listener.port });
    if !listener.hostname.is_empty() {
        entry["hostname"] = json!(listener.hostname);
    }
    match &listener.protocol {
        Protocol::Terminate(secrets) => {
            let references = Vec::from_iter(secrets.iter().map(|name| json!({ "name": name })));
            entry["tls"] = json!({ "mode": "Terminate", "certificateRefs": references });
        }
        Protocol::Passthrough => entry["tls"] = json!({ "mode": "Passthrough" }),
        Protocol::Tcp | Protocol::Udp | Protocol::Http => {}
    }
    entry
}

fn client_policy(report: &Report<'_>, gateway: &str, listener: &Listener) -> Option<Manifest> {
    if listener.policy == ClientTrafficPolicySpec::default() {
        return None;
    }
    let section = listener_name(listener);
    let name = report.name(
        "ClientTrafficPolicy",
        &format!("{gateway} {section}"),
        &format!("{gateway}-{section}"),
    );
    let spec = ClientTrafficPolicySpec {
        target_refs: vec![PolicyTarget::new(Kind::Gateway, gateway, Some(section))],
        ..listener.policy.clone()
    };
    Some(Manifest::with_spec(Kind::ClientTrafficPolicy, &name, json!(spec)))
}

/// Routes for the hostnames of each backend, and one for all other names.
fn routes_of<'a>(service: &Service, listener: &'a Listener) -> Vec<Route<'a>> {
    let mut hostnames: BTreeMap<(&'a str, bool), Vec<&'a str>> = BTreeMap::new();
    for (name, backend) in &listener.routes {
        hostnames
            .entry((backend.as_str(), name.is_empty()))
            .or_default()
            .push(name);
    }
    let mut routes = Vec::new();
    for ((backend, is_default), hostnames) in hostnames {
        let is_relative = service
            .backends
            .get(backend)
            .is_some_and(Backend::depends_on_dialed_port);
        routes.extend(hostnames.chunks(MAX_HOSTNAMES).map(|hostnames| Route {
            backend,
            dialed: is_relative.then_some(listener.port),
            kind: match listener.protocol {
                Protocol::Udp => Kind::UdpRoute,
                Protocol::Tcp | Protocol::Http | Protocol::Terminate(_) if is_default => Kind::TcpRoute,
                _ => Kind::TlsRoute,
            },
            hostnames: if is_default { Vec::new() } else { hostnames.to_vec() },
        }));
    }
    routes
}

/// A route, its policy, and its Backends.
fn route_objects(
    report: &Report<'_>,
    name: &str,
    route: &Route<'_>,
    parents: &[Value],
    backend: &Backend,
    mut policy: BackendTrafficPolicySpec,
) -> Vec<Manifest> {
    let backend_name = report.name(
        "Backend",
        &format!("{} {} {:?}", backend.line, route.backend, route.dialed),
        &backend.name,
    );
    let voter_name = |voters: &Backend| report.name("Backend", &format!("{} voters", voters.line), &voters.name);
    let voter_names: Vec<String> = backend.voters.iter().map(voter_name).collect();
    let backend_ref = json!(PolicyTarget::new(Kind::Backend, &backend_name, None));
    let unweighted = |name: &String| json!({ "group": "guideway.dev", "kind": "Backend", "name": name, "weight": 0 });
    let references = std::iter::once(backend_ref.clone()).chain(voter_names.iter().map(unweighted));
    let mut spec = json!({ "parentRefs": parents });
    if !route.hostnames.is_empty() {
        spec["hostnames"] = json!(route.hostnames);
    }
    spec["rules"] = json!([{ "backendRefs": references.collect::<Vec<_>>() }]);
    let mut manifest = Manifest::with_spec(route.kind, name, spec);
    if route.kind == Kind::TlsRoute && route.hostnames.is_empty() {
        // The only version in which a TLSRoute may match every name.
        manifest.version = "v1alpha2";
    }
    policy.target_refs = vec![PolicyTarget::new(route.kind, name, None)];
    let mut objects = vec![
        manifest,
        Manifest::with_spec(Kind::BackendTrafficPolicy, name, json!(policy)),
    ];
    for (name, backend) in std::iter::once((&backend_name, backend)).chain(voter_names.iter().zip(&backend.voters)) {
        let spec = BackendSpec {
            endpoints: backend.endpoints_for(route.dialed.unwrap_or_default(), &voter_names),
            ..backend.spec.clone()
        };
        objects.push(Manifest::with_spec(Kind::Backend, name, spec.to_manifest()));
    }
    if let Some(validation) = &backend.tls {
        let spec = json!({ "targetRefs": [backend_ref], "validation": validation });
        objects.push(Manifest::with_spec(Kind::BackendTlsPolicy, &backend_name, spec));
    }
    let backends = std::iter::once(backend).chain(&backend.voters);
    objects.extend(backends.flat_map(|backend| backend.objects.iter().cloned()));
    objects
}
