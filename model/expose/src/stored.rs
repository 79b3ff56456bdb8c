//! Finds the objects of a service among the stored ones.

use guideway_resources::meta::ObjectMeta;
use guideway_resources::resource::{
    AcmeCertificate, AnyRoute, Backend, BackendEndpoint, BackendTrafficPolicy, ClientTrafficPolicy, Gateway,
    HealthCheck, Listener, TlsMode,
};
use guideway_resources::{Kind, Object};

use crate::applied::Applied;
use crate::manifest::Protocol;
use crate::objects::ANY_HOSTNAME;
use crate::{Forwarding, LABEL};

/// The stored objects of a service.
#[derive(Default)]
pub(crate) struct Stored<'a> {
    pub(crate) backend: Option<&'a Backend>,
    pub(crate) gateway: Option<&'a Gateway>,
    pub(crate) policy: Option<&'a BackendTrafficPolicy>,
    pub(crate) client_policy: Option<&'a ClientTrafficPolicy>,
    pub(crate) certificate: Option<&'a AcmeCertificate>,
    /// The route with the service's name.
    pub(crate) route: Option<AnyRoute<'a>>,
    /// The routes of all ports.
    pub(crate) routes: Vec<AnyRoute<'a>>,
}

/// Whether an object has the label of a service.
pub fn belongs_to(service: &str, metadata: &ObjectMeta) -> bool {
    metadata.labels.get(LABEL).is_some_and(|label| label == service)
}

impl<'a> Stored<'a> {
    pub(crate) fn of(name: &str, objects: &'a [Object]) -> Stored<'a> {
        let own = objects.iter().filter(|object| belongs_to(name, object.meta()));
        let mut stored = Stored::default();
        for object in own.clone().filter(|object| object.meta().name == name) {
            match object {
                Object::Backend(backend) => stored.backend = Some(backend),
                Object::Gateway(gateway) => stored.gateway = Some(gateway),
                Object::BackendTrafficPolicy(policy) => stored.policy = Some(policy),
                Object::ClientTrafficPolicy(policy) => stored.client_policy = Some(policy),
                Object::AcmeCertificate(certificate) => stored.certificate = Some(certificate),
                other => stored.route = other.as_route().or(stored.route),
            }
        }
        let kind = stored.route.map(|route| route.kind);
        let routes = own.filter_map(Object::as_route);
        stored.routes = routes.filter(|route| Some(route.kind) == kind).collect();
        stored
    }

    pub(crate) fn protocol(&self) -> Option<Protocol> {
        Some(match self.route?.kind {
            Kind::UdpRoute => Protocol::Udp,
            Kind::TlsRoute => Protocol::Tls,
            _ => Protocol::Tcp,
        })
    }

    pub(crate) fn listeners(&self) -> &'a [Listener] {
        self.gateway.map_or(&[], |gateway| &gateway.spec.listeners)
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let addresses = self.gateway.iter().flat_map(|gateway| &gateway.spec.addresses);
        addresses.filter_map(|address| address.value.clone()).collect()
    }

    pub(crate) fn hostnames(&self) -> Vec<String> {
        match self.route {
            Some(route) if !route.hostnames.is_empty() => route.hostnames.to_vec(),
            Some(route) if route.kind == Kind::TlsRoute => {
                let listeners = self.listeners().iter().filter(|listener| listener.protocol == "TLS");
                let names = listeners.map(|listener| listener.hostname.as_deref().unwrap_or(ANY_HOSTNAME));
                names.map(str::to_owned).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn redirects(&self) -> bool {
        self.route.is_none() && (self.client_policy).is_some_and(|policy| policy.spec.redirect_to_https == Some(true))
    }

    pub(crate) fn has_quic(&self) -> bool {
        (self.listeners().iter()).any(|listener| listener.is_quic() && listener.name == "quic-1")
    }

    /// Whether a listener terminates TLS with the Secret of the service's ACMECertificate.
    pub(crate) fn uses_acme(&self) -> bool {
        let mut settings = self.listeners().iter().filter_map(|listener| listener.tls.as_ref());
        settings.any(|tls| tls.mode == TlsMode::Terminate) && self.own_certificate().is_none()
    }

    /// The Secret of a listener that terminates TLS, unless that is the one of the service's ACMECertificate.
    pub(crate) fn own_certificate(&self) -> Option<String> {
        let mut listeners = self.listeners().iter();
        let secret = listeners.find_map(|listener| listener.tls.as_ref()?.certificate_refs.first())?;
        let is_ordered = (self.certificate).is_some_and(|certificate| certificate.spec.secret_name == secret.name);
        (!is_ordered).then(|| secret.name.clone())
    }

    pub(crate) fn issuer(&self) -> Option<String> {
        let name = &self.certificate?.spec.issuer_name;
        (name != "default").then(|| name.clone())
    }

    /// The endpoints, without their ports if each server has those of the service.
    pub(crate) fn endpoints(&self) -> Vec<BackendEndpoint> {
        let mut endpoints = (self.backend).map_or_else(Vec::new, |backend| backend.spec.endpoints.clone());
        if self.routes.len() > 1 {
            endpoints.iter_mut().for_each(|endpoint| endpoint.port = 0);
            endpoints.dedup();
        }
        endpoints
    }

    pub(crate) fn health_check(&self) -> Option<&'a HealthCheck> {
        self.backend?.spec.health_check.as_ref()
    }

    pub(crate) fn is_single_writer(&self) -> bool {
        (self.backend).is_some_and(|backend| backend.spec.single_writer.is_some())
    }

    pub(crate) fn forwarding(&self) -> Option<Forwarding> {
        let forwarding = &self.policy?.spec.forwarding;
        forwarding.is_explicit.then_some(forwarding.mode)
    }
}

/// The ports of the listeners that the service manages, or of all if it was written by other means.
pub(crate) fn ports(gateway: &Gateway) -> Vec<u16> {
    let applied = Applied::of(&gateway.metadata);
    let is_own = |listener: &&Listener| applied.is_empty() || applied.has_listener(&listener.name);
    let mut listeners = Vec::from_iter(gateway.spec.listeners.iter().filter(is_own));
    // The listener of the first port has no number in its name.
    listeners.sort_by_key(|listener| listener.name.contains('-'));
    let mut ports = Vec::from_iter(listeners.iter().map(|listener| listener.port));
    ports.dedup();
    ports
}
