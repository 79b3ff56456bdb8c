//! Names and ownership of the objects that are generated for a Service of type LoadBalancer.

use crate::kind::Kind;
use crate::meta::ObjectMeta;
use crate::name::Name;
use crate::object::ObjectKey;
use crate::resource::{IpProtocol, Service, ServicePort};

/// The name prefix of generated objects.
pub const NAME_PREFIX: &str = "service-";

/// The UID prefix of generated objects. Users cannot choose a UID, so they cannot forge a generated object.
pub const UID_PREFIX: &str = "generated-";

/// Ports of one Service that are served: a Gateway has at most this many listeners.
pub const PORTS: usize = 64;

/// The Service from which an object was generated.
pub fn generator(meta: &ObjectMeta) -> Option<ObjectKey> {
    let owner = meta
        .owner_references
        .first()
        .filter(|_| meta.uid.0.starts_with(UID_PREFIX))?;
    Some(Name::new(&meta.namespace, &owner.name).key(Kind::Service))
}

/// The key of a Service's Gateway.
pub fn gateway_key(service: &ObjectKey) -> ObjectKey {
    Name::new(&service.namespace, &format!("{NAME_PREFIX}{}", service.name)).key(Kind::Gateway)
}

/// The key of the route for a port of a Service.
pub fn route_key(service: &ObjectKey, port: &ServicePort) -> ObjectKey {
    let kind = match port.protocol {
        IpProtocol::Udp => Kind::UdpRoute,
        IpProtocol::Tcp | IpProtocol::Sctp => Kind::TcpRoute,
    };
    Name::new(
        &service.namespace,
        &format!("{NAME_PREFIX}{}-{}", service.name, port.port),
    )
    .key(kind)
}

/// The name of the listener for a port.
pub fn listener_name(port: &ServicePort) -> String {
    format!("{}-{}", port.protocol, port.port).to_lowercase()
}

/// The ports that get a listener.
pub fn served_ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    let ports = service.spec.ports.iter();
    ports.filter(|port| port.protocol != IpProtocol::Sctp).take(PORTS)
}
