//! Reads the fields of a service from its parts. The result may lack some of their settings, which its caller finds out.

use guideway_resources::meta::ObjectMeta;
use guideway_resources::name::Name;
use guideway_resources::parts::NO_LOOPBACK;
use guideway_resources::resource::{
    AcmeCertificate, AffinityType, AnyRoute, Authorization, AuthorizationAction, Backend, BackendEndpoint,
    BackendTlsPolicy, BackendTrafficPolicy, ClientTrafficPolicy, ExposedServiceSpec, Gateway, Listener, SessionsOnDown,
};
use guideway_resources::{Kind, Object};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::Mismatch;
use crate::endpoints::{ADDRESS_FIELDS, OWN_FIELDS, shown, shown_with_name};
use crate::health::default_check;
use crate::listeners::{Names, identity};
use crate::service::{self, ANY_HOSTNAME, MAX_ITEMS};
use crate::{Forwarding, check, settings};

/// The parts of a service, by kind.
pub(super) struct Parts<'a> {
    gateway: &'a Gateway,
    routes: Vec<AnyRoute<'a>>,
    backend: Option<&'a Backend>,
    backend_policy: Option<&'a BackendTrafficPolicy>,
    backend_tls: Option<&'a BackendTlsPolicy>,
    client_policy: Option<&'a ClientTrafficPolicy>,
    certificate: Option<&'a AcmeCertificate>,
}

impl<'a> Parts<'a> {
    pub(super) fn of(service: &ObjectMeta, objects: &[&'a Object]) -> Result<Parts<'a>, Mismatch> {
        let missing = |kind| Mismatch::Missing(Name::of(service).key(kind));
        let gateway = objects.iter().find_map(|object| match object {
            Object::Gateway(gateway) => Some(&**gateway),
            _ => None,
        });
        let mut parts = Parts {
            gateway: gateway.ok_or_else(|| missing(Kind::Gateway))?,
            routes: Vec::new(),
            backend: None,
            backend_policy: None,
            backend_tls: None,
            client_policy: None,
            certificate: None,
        };
        for &object in objects {
            match object {
                Object::Backend(backend) => parts.backend = Some(backend),
                Object::BackendTrafficPolicy(policy) if policy.metadata.name == service.name => {
                    parts.backend_policy = Some(policy)
                }
                Object::BackendTlsPolicy(policy) => parts.backend_tls = Some(policy),
                Object::ClientTrafficPolicy(policy) => parts.client_policy = Some(policy),
                Object::AcmeCertificate(certificate) => parts.certificate = Some(certificate),
                other => parts.routes.extend(other.as_route()),
            }
        }
        if parts.backend.is_none() && !parts.redirects() {
            return Err(missing(Kind::Backend));
        }
        Ok(parts)
    }

    /// `base`, with the annotations that belong to the Backend and the Gateway too.
    pub(super) fn metadata(&self, base: &ObjectMeta) -> ObjectMeta {
        let mut metadata = base.clone();
        let restricted = self
            .backend
            .and_then(|backend| backend.metadata.annotations.get(NO_LOOPBACK));
        match restricted {
            Some(names) => metadata.annotations.insert(NO_LOOPBACK.to_owned(), names.clone()),
            None => metadata.annotations.remove(NO_LOOPBACK),
        };
        let is_of_all = (self.gateway.spec.listeners.iter()).all(|listener| self.gateway.is_ipv4_only(&listener.name));
        match self.gateway.metadata.annotations.get(Gateway::IPV4_ONLY) {
            Some(_) if is_of_all => metadata
                .annotations
                .insert(Gateway::IPV4_ONLY.to_owned(), "true".to_owned()),
            Some(names) => metadata
                .annotations
                .insert(Gateway::IPV4_ONLY.to_owned(), names.clone()),
            None => metadata.annotations.remove(Gateway::IPV4_ONLY),
        };
        metadata
    }

    pub(super) fn listener_names(&self) -> Names {
        let entry = |listener: &Listener| {
            let identity = identity(&listener.protocol, listener.port, listener.hostname.as_deref());
            (identity, listener.name.clone())
        };
        self.gateway.spec.listeners.iter().map(entry).collect()
    }

    /// The fields other than those that hold the settings of a part.
    pub(super) fn own_fields(&self) -> ExposedServiceSpec {
        let mut spec = ExposedServiceSpec {
            redirect_to_https: self.redirects(),
            ..ExposedServiceSpec::default()
        };
        self.read_gateway(&mut spec);
        if let Some(acl) = self
            .client_policy
            .and_then(|policy| policy.spec.authorization.as_deref())
        {
            read_acl(acl, &mut spec);
        }
        if let Some(policy) = self.backend_policy {
            read_backend_policy(policy, &mut spec);
        }
        self.omit_implied_affinity(&mut spec);
        if let Some(backend) = self.backend {
            self.read_backend(backend, &mut spec);
        }
        spec
    }

    /// Adds every setting that has no field of its own, and many that have their default value.
    pub(super) fn add_other_settings(&self, spec: &mut ExposedServiceSpec) {
        if let Some(policy) = self.client_policy {
            spec.client_policy = other_settings(&policy.spec, settings::CLIENT.taken);
            if !spec.allow.is_empty() || !spec.deny.is_empty() {
                spec.client_policy.shift_remove("authorization");
            }
        }
        if let Some(policy) = self.backend_policy {
            spec.backend_policy = other_settings(&policy.spec, settings::BACKEND.taken);
        }
        if let Some(policy) = self.backend_tls {
            spec.backend_tls = other_settings(&policy.spec, &[]);
        }
        if let Some(backend) = self.backend {
            spec.backend = other_settings(&backend.spec, &[]);
            let endpoints = self.endpoints(backend);
            let refinements = Vec::from_iter(endpoints.iter().filter_map(refinement));
            spec.backend.insert("endpoints".to_owned(), refinements.into());
        }
    }

    fn redirects(&self) -> bool {
        let redirects = |policy: &ClientTrafficPolicy| policy.spec.redirect_to_https == Some(true);
        self.routes.is_empty() && self.client_policy.is_some_and(redirects)
    }

    fn is_udp(&self) -> bool {
        self.gateway
            .spec
            .listeners
            .iter()
            .any(|listener| listener.protocol == "UDP")
    }

    fn read_gateway(&self, spec: &mut ExposedServiceSpec) {
        let gateway = &self.gateway.spec;
        spec.protocol = self.is_udp().then(|| "UDP".to_owned());
        spec.addresses = gateway
            .addresses
            .iter()
            .filter_map(|address| address.value.clone())
            .collect();
        for listener in &gateway.listeners {
            if !spec.ports.contains(&listener.port) {
                spec.ports.push(listener.port);
            }
            spec.quic |= listener.is_quic();
            let hostname = listener.hostname.as_deref().unwrap_or(ANY_HOSTNAME).to_owned();
            if (listener.protocol == "TLS" || listener.is_http()) && !spec.hostnames.contains(&hostname) {
                spec.hostnames.push(hostname);
            }
            if let Some(secret) = listener.tls.as_ref().and_then(|tls| tls.certificate_refs.first()) {
                spec.certificate = Some(secret.name.clone());
            }
        }
        if let Some(route) = self.routes.iter().find(|route| !route.hostnames.is_empty()) {
            spec.hostnames = route.hostnames.to_vec();
        }
        let is_http =
            |port: &u16| (gateway.listeners.iter()).any(|listener| listener.port == *port && listener.is_http());
        let http_ports = Vec::from_iter(spec.ports.iter().copied().filter(is_http));
        if http_ports != spec.plain_http_ports() {
            spec.http_ports = Some(http_ports);
        }
        if let Some(certificate) = self.certificate {
            spec.acme = true;
            spec.certificate = None;
            let issuer = &certificate.spec.issuer_name;
            spec.issuer = (issuer != "default").then(|| issuer.clone());
        }
    }

    /// Leaves out what several ports imply: the group that has the service's name, and for UDP the affinity itself.
    fn omit_implied_affinity(&self, spec: &mut ExposedServiceSpec) {
        let has_several_ports = spec.ports.len() > 1;
        if has_several_ports && spec.affinity_group.as_ref() == Some(&self.gateway.metadata.name) {
            spec.affinity_group = None;
        }
        let is_on = spec.affinity == Some(true);
        let is_implied = spec.affinity_group.is_some() || (has_several_ports && self.is_udp());
        spec.affinity = (is_on != is_implied).then_some(is_on);
    }

    fn read_backend(&self, backend: &Backend, spec: &mut ExposedServiceSpec) {
        for endpoint in self.endpoints(backend).iter().filter(|endpoint| endpoint.srv.is_none()) {
            match endpoint.backup {
                true => spec.standby.push(shown_with_name(endpoint)),
                false => spec.endpoints.push(shown_with_name(endpoint)),
            }
            if endpoint.weight != 1 {
                spec.weights.insert(shown(endpoint), endpoint.weight);
            }
        }
        spec.single_writer = backend.spec.single_writer.is_some();
        let health = backend.spec.health_check.as_ref();
        let default = default_check(self.is_udp(), spec.forwarding);
        spec.check = check::shown(health);
        let is_default = spec
            .check
            .as_deref()
            .is_some_and(|text| check::parse(text) == Ok(default));
        // A single writer must name its check on the port of a database.
        if is_default && !spec.single_writer {
            spec.check = None;
        }
        if let Some(active) = health.and_then(|health| health.active.as_ref()) {
            spec.check_interval = active.interval.as_ref().map(ToString::to_string);
            spec.check_secret = active.secret_ref.as_ref().map(|secret| secret.name.clone());
            spec.close_on_down =
                !self.is_udp() && health.is_some_and(|health| health.sessions_on_down == SessionsOnDown::Close);
        }
    }

    /// The endpoints, without their ports if each server has those of the service.
    fn endpoints(&self, backend: &Backend) -> Vec<BackendEndpoint> {
        let mut endpoints = backend.spec.endpoints.clone();
        let mut references = self.routes.iter().flat_map(|route| route.spec.backend_refs());
        if self.routes.len() > 1 && references.any(|reference| reference.port.is_some()) {
            endpoints.iter_mut().for_each(|endpoint| endpoint.port = 0);
            endpoints.dedup();
        }
        endpoints
    }
}

/// Writes `allow` and `deny`, if they can stand for the ACL.
fn read_acl(acl: &Authorization, spec: &mut ExposedServiceSpec) {
    let clients = |action| {
        let rules = acl.rules.iter().filter(|rule| rule.action == action);
        let cidrs = rules.flat_map(|rule| &rule.principal.client_cidrs);
        Vec::from_iter(cidrs.take(MAX_ITEMS + 1).map(ToString::to_string))
    };
    spec.deny = clients(AuthorizationAction::Deny);
    for allow in [vec![Authorization::ANY.to_owned()], clients(AuthorizationAction::Allow)] {
        spec.allow = allow;
        if service::acl(spec).is_ok_and(|same| same.as_ref() == Some(acl)) {
            return;
        }
    }
    spec.allow.clear();
    spec.deny.clear();
}

fn read_backend_policy(policy: &BackendTrafficPolicy, spec: &mut ExposedServiceSpec) {
    let policy = &policy.spec;
    if let Some(affinity) = &policy.affinity
        && affinity.affinity_type == AffinityType::ClientIP
    {
        spec.affinity = Some(true);
        spec.affinity_group = affinity.client_ip.as_ref().and_then(|client| client.group.clone());
    }
    let idle_timeout = policy
        .udp
        .idle_timeout
        .as_ref()
        .or(policy.timeout.tcp.idle_timeout.as_ref());
    spec.idle_timeout = idle_timeout.map(ToString::to_string);
    let version = policy.proxy_protocol.as_ref().map(|header| json!(header.version));
    spec.proxy_protocol = version.and_then(|version| version.as_str().map(str::to_owned));
    let forwarding = &policy.forwarding;
    spec.preserve_client_address = forwarding.preserve_client_address;
    let is_implied = forwarding.preserve_client_address && forwarding.mode == Forwarding::Auto;
    if forwarding.is_explicit && !is_implied {
        spec.forwarding = Some(forwarding.mode);
    }
}

/// The `spec` of a part without its targets, and without the settings that have a field of their own.
fn other_settings(spec: &impl Serialize, taken: &[(&str, &str)]) -> Map<String, Value> {
    let Value::Object(mut others) = json!(spec) else {
        return Map::new();
    };
    others.shift_remove("targetRefs");
    for (path, _) in taken {
        settings::remove(&mut others, path);
    }
    others
}

/// The entry of `backend.endpoints` for an endpoint that has more settings than the service's own fields give it.
fn refinement(endpoint: &BackendEndpoint) -> Option<Value> {
    let Value::Object(mut fields) = json!(endpoint) else {
        return None;
    };
    if endpoint.srv.is_some() {
        if endpoint.weight == 1 {
            fields.shift_remove("weight");
        }
        return Some(Value::Object(fields));
    }
    for (name, _) in OWN_FIELDS {
        fields.shift_remove(name);
    }
    let has_settings = fields.keys().any(|name| !ADDRESS_FIELDS.contains(&name.as_str()));
    has_settings.then_some(Value::Object(fields))
}
