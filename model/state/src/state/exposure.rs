//! Enforces a namespace's ExposurePolicies when an object is written.

pub(super) mod allowed;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::Object;
use guideway_resources::resource::{
    BackendTrafficPolicy, EndpointSlice, ExposurePolicySpec, GatewayAddress, HealthCheck, Listener, ServiceType,
    port_range,
};
use guideway_resources::settings::ForwardingMode;
use guideway_status::addresses::usable_value;
use guideway_status::exposure::EndpointFilter;
use guideway_status::host::HostKey;
use guideway_status::index::parent_key;
use guideway_status::loopback;

use super::State;
use crate::outcome::Refusal;

/// A port, address, hostname or forwarding mode that an object uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Exposed {
    Port(u16),
    Address(IpAddr),
    NodeAddresses,
    Hostname(HostKey),
    Forwarding(ForwardingMode),
}

impl State {
    /// Checks a create (`stored` is `None`) or a replace. What the stored object exposes already is not checked again.
    pub(super) fn admit_exposure(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        let policies = self.list(Kind::ExposurePolicy, Some(&object.meta().namespace), None);
        for policy in policies {
            let Object::ExposurePolicy(policy) = policy else {
                continue;
            };
            let before = stored.map(|stored| exposed(stored, self.level)).unwrap_or_default();
            let new = exposed(object, self.level)
                .into_iter()
                .filter(|(what, _)| !before.contains_key(what));
            for (what, field) in new {
                if let Some(problem) = refusal(&policy.spec, &what) {
                    return Err(Refusal::Forbidden {
                        key: object.key(),
                        message: format!(
                            "{field}: ExposurePolicy {:?} does not allow {problem}; use one of those, or ask an administrator",
                            policy.metadata.name
                        ),
                    });
                }
            }
        }
        self.admit_endpoints(object, stored)
    }

    /// The first loopback address or port that a write adds and no ExposurePolicy allows, as its field and the rule.
    pub fn added_loopback(&self, object: &Object) -> Option<String> {
        let namespace = &object.meta().namespace;
        let mut found = destinations(object);
        found.retain(|destination, _| loopback::is_closed(self, namespace, destination.address()));
        let stored = self.get(&object.key()).filter(|_| !found.is_empty());
        let before = stored.map(destinations).unwrap_or_default();
        let is_new = |destination: &Destination| match (destination, stored) {
            (Destination::Endpoint(address), Some(stored)) => {
                !ports(object, *address).is_subset(&ports(stored, *address))
            }
            _ => false,
        };
        let mut found = found.into_iter();
        let (destination, field) =
            found.find(|(destination, _)| !before.contains_key(destination) || is_new(destination))?;
        let of_policy = EndpointFilter::of(self, namespace).and_then(|filter| filter.violation(destination.address()));
        let rule = of_policy.unwrap_or_else(|| loopback::violation(namespace, destination.address()));
        Some(format!("{field}: {rule}"))
    }

    fn admit_endpoints(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        let Some(filter) = EndpointFilter::of(self, &object.meta().namespace) else {
            return Ok(());
        };
        let before = stored.map(destinations).unwrap_or_default();
        for (destination, field) in destinations(object) {
            if !before.contains_key(&destination)
                && let Some(violation) = filter.violation(destination.address())
            {
                return Err(Refusal::Forbidden {
                    key: object.key(),
                    message: format!("{field}: {violation}"),
                });
            }
        }
        Ok(())
    }
}

/// An address that an object makes the nodes connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    Endpoint(IpAddr),
    /// Distinct from an endpoint, so that a stored endpoint that is no longer allowed cannot become a probe's target.
    Probe(IpAddr),
}

impl Destination {
    fn address(self) -> IpAddr {
        let (Destination::Endpoint(address) | Destination::Probe(address)) = self;
        address
    }
}

/// The literal addresses that an object makes the nodes connect to, with the responsible field.
fn destinations(object: &Object) -> BTreeMap<Destination, &'static str> {
    let (addresses, field, check): (Vec<IpAddr>, _, Option<&HealthCheck>) = match object {
        Object::Backend(backend) => {
            let addresses = backend.spec.endpoints.iter().filter_map(|endpoint| endpoint.ip);
            (
                addresses.collect(),
                "spec.endpoints[].ip",
                backend.spec.health_check.as_ref(),
            )
        }
        Object::EndpointSlice(slice) => {
            let addresses = slice.endpoints.iter().filter_map(|endpoint| slice.address(endpoint));
            (addresses.collect(), "endpoints[].addresses", None)
        }
        Object::Endpoints(endpoints) => (endpoints.addresses().collect(), "subsets[]", None),
        Object::BackendTrafficPolicy(policy) => (Vec::new(), "", policy.spec.health_check.as_ref()),
        _ => return BTreeMap::new(),
    };
    let probe = check.and_then(|check| check.active.as_ref()?.overrides.as_ref()?.ip);
    let probe = probe.map(|address| (Destination::Probe(address), "spec.healthCheck.active.overrides.ip"));
    let agent = check.and_then(|check| check.agent.as_ref()?.ip);
    let agent = agent.map(|address| (Destination::Probe(address), "spec.healthCheck.agent.ip"));
    let listed = match object {
        Object::Backend(backend) => backend.spec.endpoints.as_slice(),
        _ => &[],
    };
    let own = listed.iter().filter_map(|endpoint| endpoint.health_check.as_ref()?.ip);
    let own = own.map(|address| (Destination::Probe(address), "spec.endpoints[].healthCheck.ip"));
    let endpoints = addresses
        .into_iter()
        .map(|address| (Destination::Endpoint(address), field));
    endpoints.chain(probe).chain(agent).chain(own).collect()
}

/// The ports of an object's endpoints at an address.
fn ports(object: &Object, address: IpAddr) -> BTreeSet<u16> {
    let of_slice = |slice: &EndpointSlice| {
        let has_address = (slice.endpoints.iter()).any(|endpoint| slice.address(endpoint) == Some(address));
        BTreeSet::from_iter(slice.ports.iter().filter_map(|port| port.port).filter(|_| has_address))
    };
    match object {
        Object::Backend(backend) => {
            let own = backend
                .spec
                .endpoints
                .iter()
                .filter(|endpoint| endpoint.ip == Some(address));
            own.map(|endpoint| endpoint.port).collect()
        }
        Object::EndpointSlice(slice) => of_slice(slice),
        Object::Endpoints(endpoints) => endpoints.slices().flat_map(|slice| of_slice(&slice)).collect(),
        _ => BTreeSet::new(),
    }
}

/// Describes a violation, and lists the allowed values.
fn refusal(spec: &ExposurePolicySpec, what: &Exposed) -> Option<String> {
    fn only<T: ToString>(what: &str, allowed: &[T]) -> String {
        let allowed: Vec<String> = allowed.iter().map(|one| one.to_string().replace('"', "")).collect();
        format!("{what} in this namespace, only [{}]", allowed.join(", "))
    }
    match what {
        Exposed::Port(port) => {
            let allowed = spec.ports.as_ref()?;
            (!allowed.iter().filter_map(port_range).any(|range| range.contains(port)))
                .then(|| only(&format!("port {port}"), allowed))
        }
        Exposed::Address(address) => {
            let allowed = spec.addresses.as_ref()?;
            (!allowed.iter().any(|range| range.contains(*address)))
                .then(|| only(&format!("address {address}"), allowed))
        }
        Exposed::NodeAddresses => {
            let allowed = spec.addresses.as_ref().filter(|_| !spec.allow_node_addresses)?;
            Some(only("a Gateway without an address or pool", allowed))
        }
        Exposed::Hostname(name) => {
            let allowed = spec.hostnames.as_ref()?;
            (!allowed.iter().any(|own| HostKey::of(Some(own)).covers(name))).then(|| only(&name.to_string(), allowed))
        }
        Exposed::Forwarding(mode) => {
            let allowed = spec
                .forwarding_modes
                .as_ref()
                .filter(|allowed| !allowed.contains(mode))?;
            // The JSON form is the name that users write.
            let name = |mode: &ForwardingMode| serde_json::json!(mode).as_str().unwrap_or_default().to_owned();
            let allowed: Vec<String> = allowed.iter().map(name).collect();
            Some(only(&format!("forwarding mode {}", name(mode)), &allowed))
        }
    }
}

fn forwarding_modes(policy: &BackendTrafficPolicy) -> BTreeMap<Exposed, &'static str> {
    let mode = match policy.spec.forwarding.mode {
        ForwardingMode::Auto => ForwardingMode::Nat,
        mode => mode,
    };
    let mut found = BTreeMap::from([(Exposed::Forwarding(mode), "spec.forwarding.mode")]);
    // It makes the nodes forward the endpoints' packets, also with the proxy.
    if policy.spec.settings().preserves_client_address {
        found
            .entry(Exposed::Forwarding(ForwardingMode::Nat))
            .or_insert("spec.forwarding.preserveClientAddress");
    }
    found
}

/// Everything that an object exposes, with the responsible field.
fn exposed(object: &Object, level: u32) -> BTreeMap<Exposed, &'static str> {
    let mut found = BTreeMap::new();
    let mut listeners: &[Listener] = &[];
    match object {
        Object::Gateway(gateway) => {
            listeners = &gateway.spec.listeners;
            let addresses = &gateway.spec.addresses;
            let named = addresses
                .iter()
                .filter(|address| address.address_type == GatewayAddress::IP_ADDRESS);
            found.extend(
                named
                    .filter_map(usable_value)
                    .map(|address| (Exposed::Address(address), "spec.addresses")),
            );
            if addresses.is_empty() || addresses.iter().any(|address| address.value.is_none()) {
                found.insert(Exposed::NodeAddresses, "spec.addresses");
            }
        }
        Object::ListenerSet(set) => listeners = &set.spec.listeners,
        Object::Service(service) if service.spec.service_type == ServiceType::LoadBalancer => {
            let spec = &service.spec;
            found.extend(
                spec.ports
                    .iter()
                    .map(|port| (Exposed::Port(port.port), "spec.ports[].port")),
            );
            let external = spec.external_ips.iter().map(|text| (text, "spec.externalIPs"));
            for (text, field) in external.chain([(&spec.load_balancer_ip, "spec.loadBalancerIP")]) {
                let address = text.trim().parse::<IpAddr>().ok();
                found.extend(address.map(|address| (Exposed::Address(address.to_canonical()), field)));
            }
        }
        Object::ClientTrafficPolicy(policy) => {
            let ports = policy.spec.port_range.iter().flat_map(|range| range.ports());
            found.extend(ports.map(|port| (Exposed::Port(port), "spec.portRange")));
        }
        Object::BackendTrafficPolicy(policy) => found = forwarding_modes(policy),
        Object::AcmeCertificate(certificate) => {
            let names = certificate.spec.dns_names.iter();
            found.extend(names.map(|name| (Exposed::Hostname(HostKey::of(Some(name))), "spec.dnsNames")));
        }
        Object::TlsRoute(route) => {
            let hostnames = route.spec.hostnames.iter();
            found.extend(hostnames.map(|name| (Exposed::Hostname(HostKey::of(Some(name))), "spec.hostnames")));
            // Without hostnames it takes its listener's, which were checked if the listener is in this namespace.
            let namespace = &route.metadata.namespace;
            let mut parents = route
                .spec
                .route
                .parent_refs
                .iter()
                .filter_map(|parent| parent_key(parent, namespace));
            if route.spec.hostnames.is_empty() && parents.any(|parent| parent.namespace != *namespace) {
                found.insert(Exposed::Hostname(HostKey::any()), "spec.hostnames");
            }
        }
        _ => {}
    }
    for listener in listeners {
        found.insert(Exposed::Port(listener.port), "spec.listeners[].port");
        if listener.protocol == "TLS" || listener.is_quic() || (listener.is_http() && level >= level::SHARED_SITES) {
            let name = HostKey::of(listener.hostname.as_deref());
            found.insert(Exposed::Hostname(name), "spec.listeners[].hostname");
        }
    }
    found
}
