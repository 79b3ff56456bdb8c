//! Gives the parts of a service.

use guideway_resources::object::FieldValidation;
use guideway_resources::parts::{LABEL, NO_LOOPBACK};
use guideway_resources::resource::{ExposedService, ExposedServiceSpec, Gateway};
use guideway_resources::{Kind, Object};
use serde_json::{Map, Value, json};

use crate::listeners::{self, Slot};
use crate::manifest::{self, Protocol};
use crate::service::Service;
use crate::{Error, Forwarding, Naming, cause_in_service, settings, warning_in_service};

/// The parts of a service.
#[derive(Debug)]
pub struct Expansion {
    /// Each after those that it refers to.
    pub parts: Vec<Part>,
    /// The settings that take no effect, by the service's fields.
    pub warnings: Vec<String>,
}

/// One part of a service.
#[derive(Debug)]
pub struct Part {
    /// As a user would write it, without defaults.
    pub manifest: Value,
    /// As it is stored, apart from the metadata that the cluster adds.
    pub object: Object,
}

/// The parts of a service. They depend on nothing but the service.
///
/// # Errors
/// The service is invalid.
pub fn expand(service: &ExposedService, naming: Naming) -> Result<Expansion, Error> {
    let read = Service::read(service, naming)?;
    let listeners = read.listeners(&[&listeners::annotated(&service.metadata)?]);
    let mut expansion = Expansion {
        parts: Vec::new(),
        warnings: Vec::new(),
    };
    for (kind, mut manifest) in read.manifests(&listeners)? {
        if kind == Kind::Backend
            && let Some(names) = service.metadata.annotations.get(NO_LOOPBACK)
        {
            manifest["metadata"]["annotations"] = json!({ NO_LOOPBACK: names });
        }
        if kind == Kind::Gateway
            && let Some(value) = service.metadata.annotations.get(Gateway::IPV4_ONLY)
        {
            let all = Vec::from_iter(listeners.iter().map(|slot| slot.name.as_str())).join(",");
            manifest["metadata"]["annotations"] =
                json!({ Gateway::IPV4_ONLY: if value == "true" { &all } else { value } });
        }
        let decoded = Object::decode(kind, manifest.clone(), FieldValidation::Strict).map_err(|causes| {
            let causes = causes
                .into_iter()
                .map(|cause| cause_in_service(&service.spec, kind, cause));
            Error::InvalidParts(causes.collect())
        })?;
        for warning in &decoded.warnings {
            let warning = warning_in_service(&service.spec, kind, warning);
            if !expansion.warnings.contains(&warning) {
                expansion.warnings.push(warning);
            }
        }
        expansion.parts.push(Part {
            manifest,
            object: decoded.object,
        });
    }
    Ok(expansion)
}

/// The kinds of the parts whose settings a service shows, for a check of permissions. It does not expand the service.
pub fn part_kinds(spec: &ExposedServiceSpec) -> Vec<Kind> {
    let http_ports = spec.plain_http_ports().len();
    let has_both_ports = (1..spec.ports.len()).contains(&http_ports);
    let route = match spec.protocol.as_deref() {
        Some("UDP") => Kind::UdpRoute,
        _ if spec.hostnames.is_empty() || http_ports == spec.ports.len() => Kind::TcpRoute,
        _ => Kind::TlsRoute,
    };
    let has_backend_policy = !spec.backend_policy.is_empty()
        || spec.affinity == Some(true)
        || spec.affinity_group.is_some()
        || spec.idle_timeout.is_some()
        || spec.forwarding.is_some()
        || spec.preserve_client_address
        || spec.proxy_protocol.is_some();
    let has_client_policy =
        !spec.client_policy.is_empty() || !spec.allow.is_empty() || !spec.deny.is_empty() || spec.redirect_to_https;
    let kinds = [
        (Kind::Gateway, true),
        (Kind::Backend, !spec.redirect_to_https),
        (route, !spec.redirect_to_https),
        (Kind::TcpRoute, has_both_ports),
        (Kind::BackendTrafficPolicy, has_backend_policy),
        (Kind::BackendTlsPolicy, !spec.backend_tls.is_empty()),
        (Kind::ClientTrafficPolicy, has_client_policy),
        (Kind::AcmeCertificate, spec.acme),
    ];
    kinds
        .into_iter()
        .filter(|(_, has_it)| *has_it)
        .map(|(kind, _)| kind)
        .collect()
}

impl Service<'_> {
    fn manifests(&self, listeners: &[Slot]) -> Result<Vec<(Kind, Value)>, Error> {
        let mut manifests = Vec::new();
        let mut push = |kind, name: &str, spec: Value| {
            let metadata = json!({ "name": name, "namespace": self.namespace, "labels": { LABEL: self.name } });
            manifests.push((kind, manifest::object(kind, metadata, spec)));
        };
        if self.spec.redirect_to_https {
            push(Kind::Gateway, self.name, self.gateway(listeners));
        } else {
            let health = self.health_checks()?;
            push(Kind::Backend, self.name, self.backend(health.of_backend)?);
            push(Kind::Gateway, self.name, self.gateway(listeners));
            let (mut targets, mut http_targets) = (Vec::new(), Vec::new());
            for (kind, name, route) in self.routes(listeners) {
                match kind == Kind::TcpRoute && health.of_http_ports.is_some() {
                    true => http_targets.push(manifest::target(kind, &name)),
                    false => targets.push(manifest::target(kind, &name)),
                }
                push(kind, &name, route);
            }
            if let Some(policy) = with_targets(targets.into(), self.backend_settings(health.of_policy)?) {
                push(Kind::BackendTrafficPolicy, self.name, policy);
            }
            if let Some(check) = health.of_http_ports
                && let Some(policy) = with_targets(http_targets.into(), self.backend_settings(check)?)
            {
                push(
                    Kind::BackendTrafficPolicy,
                    &format!("{}-{}", self.name, self.http_ports[0]),
                    policy,
                );
            }
            let targets = json!([manifest::target(Kind::Backend, self.name)]);
            if let Some(policy) = with_targets(targets, json!(self.spec.backend_tls)) {
                push(Kind::BackendTlsPolicy, self.name, policy);
            }
        }
        if let Some(policy) = self.client_policy(listeners)? {
            push(Kind::ClientTrafficPolicy, self.name, policy);
        }
        if self.spec.acme {
            push(Kind::AcmeCertificate, self.name, self.certificate());
        }
        Ok(manifests)
    }

    fn backend(&self, health_check: Value) -> Result<Value, Error> {
        let mut spec = json!({ "endpoints": self.backend_endpoints()? });
        if !health_check.is_null() {
            spec["healthCheck"] = health_check;
        }
        if self.spec.single_writer {
            spec["singleWriter"] = json!({});
        }
        let others = without(&self.spec.backend, &["endpoints", "healthCheck"]);
        settings::add(&mut spec, &others, "backend")?;
        Ok(spec)
    }

    fn gateway(&self, listeners: &[Slot]) -> Value {
        let secret = match self.spec.acme {
            true => Some(self.acme_secret()),
            false => self.spec.certificate.clone(),
        };
        let listeners = listeners.iter().map(|slot| manifest::listener(slot, secret.as_deref()));
        manifest::gateway(&self.spec.addresses, listeners.collect())
    }

    /// The kinds, names and specs of the routes: one, or one for each port if that leads to the same port of the servers.
    fn routes(&self, listeners: &[Slot]) -> Vec<(Kind, String, Value)> {
        if self.protocol == Protocol::Tls {
            return self.routes_of_site();
        }
        let kind = self.protocol.route_kind();
        if !self.has_route_per_port() {
            return vec![(kind, self.name.to_owned(), manifest::route(self.name, &[]))];
        }
        let of_port = |listener: &Slot| {
            // A route follows the name of its listener, so that it too stays with its port.
            let name = match listener.name.eq_ignore_ascii_case(listener.protocol) {
                true => self.name.to_owned(),
                false => format!("{}-{}", self.name, listener.port),
            };
            (kind, name, self.route_of_port(listener.port, &[]))
        };
        listeners.iter().map(of_port).collect()
    }

    /// A TLSRoute, and a TCPRoute for each plain HTTP port. The first route has the name of the service.
    fn routes_of_site(&self) -> Vec<(Kind, String, Value)> {
        let hostnames = match self.is_default_site() {
            true => &[][..],
            false => &self.hostnames,
        };
        let mut routes = Vec::from_iter(self.tls_port().map(|port| {
            let route = match self.has_route_per_port() {
                true => self.route_of_port(port, hostnames),
                false => manifest::route(self.name, hostnames),
            };
            (Kind::TlsRoute, self.name.to_owned(), route)
        }));
        for &port in &self.http_ports {
            let name = match routes.is_empty() {
                true => self.name.to_owned(),
                false => format!("{}-{port}", self.name),
            };
            routes.push((Kind::TcpRoute, name, self.route_of_port(port, &[])));
        }
        routes
    }

    fn route_of_port(&self, port: u16, hostnames: &[String]) -> Value {
        let mut route = manifest::route(self.name, hostnames);
        route["parentRefs"][0]["port"] = json!(port);
        if self.has_route_per_port() {
            route["rules"][0]["backendRefs"][0]["port"] = json!(port);
        }
        route
    }

    fn backend_settings(&self, health_check: Value) -> Result<Value, Error> {
        let spec = self.spec;
        let mut policy = json!({});
        if self.has_affinity() {
            policy["affinity"] = json!({"type": "ClientIP"});
            let own_group = (spec.ports.len() > 1).then_some(self.name);
            if let Some(group) = spec.affinity_group.as_deref().or(own_group) {
                policy["affinity"]["clientIP"] = json!({ "group": group });
            }
        } else if spec.affinity == Some(false)
            && settings::get(&spec.backend_policy, "affinity.type").is_some_and(|kind| kind == "ClientIP")
        {
            let rule = format!("contradicts {}; remove one of them", self.naming.of("affinity"));
            return Err(crate::invalid("backendPolicy.affinity.type", rule));
        }
        match &self.idle_timeout {
            Some(timeout) if self.protocol == Protocol::Udp => policy["udp"] = json!({"idleTimeout": timeout}),
            Some(timeout) => policy["timeout"] = json!({"tcp": {"idleTimeout": timeout}}),
            None => {}
        }
        // `forwarding` without a mode would mean Proxy.
        let implied_mode = spec.preserve_client_address.then_some(Forwarding::Auto);
        if let Some(mode) = spec.forwarding.or(implied_mode) {
            policy["forwarding"] = json!({ "mode": mode });
        }
        if spec.preserve_client_address {
            policy["forwarding"]["preserveClientAddress"] = json!(true);
        }
        if let Some(version) = &self.proxy_protocol {
            policy["proxyProtocol"] = json!({ "version": version });
        }
        if !health_check.is_null() {
            policy["healthCheck"] = health_check;
        }
        let others = without(&spec.backend_policy, &["healthCheck"]);
        settings::add(&mut policy, &others, "backendPolicy")?;
        Ok(policy)
    }

    fn client_policy(&self, listeners: &[Slot]) -> Result<Option<Value>, Error> {
        let mut policy = json!({});
        if let Some(acl) = &self.acl {
            policy["authorization"] = json!(acl);
        }
        if self.spec.redirect_to_https {
            policy["redirectToHTTPS"] = json!(true);
        }
        settings::add(&mut policy, &json!(self.spec.client_policy), "clientPolicy")?;
        let mut target = manifest::target(Kind::Gateway, self.name);
        if policy.get("portRange").is_some() {
            let [listener] = listeners else {
                let rule = "needs a service with one port and no hostnames";
                return Err(crate::invalid("clientPolicy.portRange", rule));
            };
            target["sectionName"] = json!(listener.name);
        }
        Ok(with_targets(json!([target]), policy))
    }

    fn certificate(&self) -> Value {
        let mut spec = json!({ "dnsNames": self.hostnames, "secretName": self.acme_secret() });
        if let Some(issuer) = &self.spec.issuer {
            spec["issuerName"] = json!(issuer);
        }
        spec
    }

    fn acme_secret(&self) -> String {
        format!("{}-tls", self.name)
    }
}

/// The `spec` of a policy; `None` if it would have no settings.
fn with_targets(targets: Value, mut settings: Value) -> Option<Value> {
    let fields = settings.as_object_mut()?;
    if fields.is_empty() {
        return None;
    }
    fields.shift_insert(0, "targetRefs".to_owned(), targets);
    Some(settings)
}

fn without(settings: &Map<String, Value>, names: &[&str]) -> Value {
    let others = settings.iter().filter(|(name, _)| !names.contains(&name.as_str()));
    Value::Object(others.map(|(name, value)| (name.clone(), value.clone())).collect())
}
