//! Resolves backendRefs.

use guideway_plan::Explanation;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::mirror::OTHER_SOURCE;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{Backend, BackendRef, IpProtocol, Service, ServicePort, ServiceType};

use crate::attach::quic_attachments;
use crate::grants::{not_permitted, permits};
use crate::index::backend_key;
use crate::view::StateView;

/// The referent of a valid backendRef.
#[derive(Clone, Copy, Debug)]
pub enum Referent<'a> {
    /// A port of a Service.
    Service(&'a Service, &'a ServicePort),
    /// A Backend; with a port, only its endpoints at that port.
    Backend(&'a Backend, Option<u16>),
}

impl<'a> Referent<'a> {
    /// The key of the Service or Backend.
    pub fn key(&self) -> ObjectKey {
        match *self {
            Referent::Service(service, _) => Name::of(&service.metadata).key(Kind::Service),
            Referent::Backend(backend, _) => Name::of(&backend.metadata).key(Kind::Backend),
        }
    }

    /// The namespace of the Service or Backend.
    pub(crate) fn namespace(&self) -> &'a str {
        match *self {
            Referent::Service(service, _) => &service.metadata.namespace,
            Referent::Backend(backend, _) => &backend.metadata.namespace,
        }
    }
}

/// Why a backendRef is invalid. Its share of the traffic is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefError {
    /// The reason in the `ResolvedRefs` condition.
    pub reason: RefReason,
    /// Names the backendRef and its error.
    pub message: String,
    /// The same in two parts.
    pub explanation: Explanation,
}

/// Reasons for `ResolvedRefs=False`, in priority order, which the Gateway API leaves open. Permission and kind come
/// first, since the other checks depend on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefReason {
    /// The route may not refer to the backend.
    RefNotPermitted,
    /// The kind is neither Service nor Backend.
    InvalidKind,
    /// The backend or its port does not exist.
    BackendNotFound,
    /// The port's protocol does not suit the route.
    UnsupportedProtocol,
}

impl RefReason {
    /// The Gateway API's name for the reason.
    pub fn as_str(self) -> &'static str {
        match self {
            RefReason::RefNotPermitted => "RefNotPermitted",
            RefReason::InvalidKind => "InvalidKind",
            RefReason::BackendNotFound => "BackendNotFound",
            RefReason::UnsupportedProtocol => "UnsupportedProtocol",
        }
    }
}

/// The transport protocol of the endpoints of a kind of route.
pub(crate) fn protocol_of(route: Kind) -> IpProtocol {
    match route {
        Kind::UdpRoute => IpProtocol::Udp,
        _ => IpProtocol::Tcp,
    }
}

/// Resolves one of a route's backendRefs.
pub fn resolve<'a>(
    state: &'a dyn StateView,
    route: &ObjectKey,
    backend: &BackendRef,
) -> Result<Referent<'a>, RefError> {
    let name = Name::new(backend.namespace_or(&route.namespace), &backend.name);
    let explained = |reason, explanation: Explanation| {
        let explanation = explanation.about(format_args!("{} {name}", backend.kind));
        RefError {
            reason,
            message: explanation.to_string(),
            explanation,
        }
    };
    let error = |reason, cause: String| explained(reason, Explanation::new(cause, ""));
    // Check the grant first, so that the result does not reveal whether the object exists in another namespace.
    if !permits(state, route, (&backend.group, &backend.kind), &name) {
        return Err(error(RefReason::RefNotPermitted, not_permitted(route, &name)));
    }
    if backend_key(backend, &route.namespace).is_some_and(|key| state.crosses_sources(route, &key)) {
        return Err(error(RefReason::BackendNotFound, OTHER_SOURCE.to_owned()));
    }
    if backend.is_service() {
        let Some(Object::Service(service)) = state.get(&name.key(Kind::Service)) else {
            return Err(error(RefReason::BackendNotFound, "there is no such Service".to_owned()));
        };
        if service.spec.service_type == ServiceType::ExternalName {
            check_external_name(state, service).map_err(|problem| explained(RefReason::BackendNotFound, problem))?;
        }
        service_port(service, backend.port, protocol_of(route.kind))
            .map(|port| Referent::Service(service, port))
            .map_err(|(reason, problem)| error(reason, problem))
    } else if backend.is_backend() {
        let Some(Object::Backend(found)) = state.get(&name.key(Kind::Backend)) else {
            return Err(error(RefReason::BackendNotFound, "there is no such Backend".to_owned()));
        };
        if let Some(port) = backend.port
            && !found
                .spec
                .endpoints
                .iter()
                .any(|endpoint| endpoint.port == port || endpoint.srv.is_some())
        {
            let problem = Explanation::new(
                format!("it has no endpoint at port {port}"),
                "leave out the port to use all its endpoints",
            );
            return Err(explained(RefReason::BackendNotFound, problem));
        }
        if found.spec.single_writer.is_some() && backend.weight > 0 {
            check_single_writer(state, route, backend, found)
                .map_err(|(reason, problem)| explained(reason, problem))?;
        }
        Ok(Referent::Backend(found, backend.port))
    } else {
        let cause = format!(
            "kind {:?} of group {:?} cannot be a backend",
            backend.kind, backend.group
        );
        let remedy = "use a Service or a Backend of group \"guideway.dev\"";
        Err(explained(RefReason::InvalidKind, Explanation::new(cause, remedy)))
    }
}

/// A lease covers a whole route, so all of the route's traffic must be TCP to the writer.
fn check_single_writer(
    state: &dyn StateView,
    route: &ObjectKey,
    reference: &BackendRef,
    backend: &Backend,
) -> Result<(), (RefReason, Explanation)> {
    let weighted = (state.route(route)).map_or(0, |route| {
        route
            .spec
            .backend_refs()
            .iter()
            .filter(|other| other.weight > 0)
            .count()
    });
    let mut ports = backend.spec.endpoints.iter().map(|endpoint| endpoint.port);
    if route.kind == Kind::UdpRoute || quic_attachments(state, route).contains(&true) {
        let problem = Explanation::new("singleWriter supports only TCP", "use another Backend for UDP and QUIC");
        Err((RefReason::UnsupportedProtocol, problem))
    } else if weighted > 1 {
        let problem = Explanation::new(
            "a Backend with singleWriter cannot share a route's traffic",
            "give the other backendRefs weight 0",
        );
        Err((RefReason::InvalidKind, problem))
    } else if reference.port.is_some_and(|wanted| ports.any(|port| port != wanted)) {
        let problem = Explanation::new(
            "with singleWriter, a route must use all of its endpoints",
            "leave out the port",
        );
        Err((RefReason::BackendNotFound, problem))
    } else {
        Ok(())
    }
}

fn check_external_name(state: &dyn StateView, service: &Service) -> Result<(), Explanation> {
    if state.level() < level::EXTENDED_CHECKS {
        Err(Explanation::new(
            "it is of type ExternalName, which has no endpoints",
            "use a Backend with the DNS name",
        ))
    } else if service.spec.ports.is_empty() {
        Err(Explanation::new(
            "it is of type ExternalName and lists no port",
            "add the port to its spec.ports",
        ))
    } else {
        Ok(())
    }
}

fn service_port(
    service: &Service,
    port: Option<u16>,
    protocol: IpProtocol,
) -> Result<&ServicePort, (RefReason, String)> {
    let Some(port) = port else {
        return Err((RefReason::BackendNotFound, "the reference names no port".to_owned()));
    };
    let mut with_number = service
        .spec
        .ports
        .iter()
        .filter(|candidate| candidate.port == port)
        .peekable();
    if with_number.peek().is_none() {
        return Err((RefReason::BackendNotFound, format!("it has no port {port}")));
    }
    with_number
        .find(|candidate| candidate.protocol == protocol)
        .ok_or_else(|| {
            let wanted = match protocol {
                IpProtocol::Udp => "UDP",
                _ => "TCP",
            };
            (
                RefReason::UnsupportedProtocol,
                format!("its port {port} is not {wanted}"),
            )
        })
}
