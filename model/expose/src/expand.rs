//! Gives the parts of a service.

mod gateway;
mod policies;
mod routes;

use std::sync::Arc;

use guideway_resources::meta::ObjectMeta;
use guideway_resources::object::FieldValidation;
use guideway_resources::parts::{LABEL, NO_LOOPBACK};
use guideway_resources::resource::{Backend, BackendSpec, ExposedService, ExposedServiceSpec, SingleWriter};
use guideway_resources::{Kind, Object};
use serde_json::{Map, Value};

use crate::listeners::{self, Slot};
use crate::service::Service;
use crate::{Error, Naming, cause_in_service, settings, warning_in_service};

/// The parts of a service.
#[derive(Debug)]
pub struct Expansion {
    /// Each after those that it refers to.
    pub parts: Vec<Object>,
    /// The settings that take no effect, by the service's fields.
    pub warnings: Vec<String>,
}

/// A part before its validation. It is built as the typed resource and then encoded, because the fields of a service that embed a
/// part's `spec` are JSON, and add to it field by field.
struct Draft {
    kind: Kind,
    manifest: Value,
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
    for Draft { kind, manifest } in read.drafts(&listeners)? {
        let decoded = Object::decode(kind, manifest, FieldValidation::Strict).map_err(|causes| {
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
        expansion.parts.push(decoded.object);
    }
    Ok(expansion)
}

/// A part as a manifest that can be applied.
pub fn manifest(part: &Object) -> Value {
    let version = match part {
        // Only the older version of a TLSRoute can take all names of its listeners.
        Object::TlsRoute(route) if route.spec.hostnames.is_empty() => "v1alpha2",
        _ => part.kind().info().version,
    };
    part.encode(version)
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
    fn drafts(&self, listeners: &[Slot]) -> Result<Vec<Draft>, Error> {
        let mut drafts = vec![Draft::of(self.gateway(listeners))];
        if !self.spec.redirect_to_https {
            let health = self.health_checks()?;
            let routes = self.routes(listeners);
            drafts.insert(0, self.backend(&health.of_backend)?);
            drafts.extend(routes.iter().map(Draft::of_object));
            drafts.extend(self.backend_policies(&routes, &health)?);
            drafts.extend(self.backend_tls_policy());
        }
        drafts.extend(self.client_policy(listeners)?);
        if self.spec.acme {
            drafts.push(Draft::of(self.certificate()));
        }
        Ok(drafts)
    }

    fn backend(&self, health_check: &Value) -> Result<Draft, Error> {
        let mut metadata = self.metadata_of_part(self.name);
        self.pass_on_annotation(NO_LOOPBACK, &mut metadata);
        let mut draft = Draft::of(Backend {
            metadata,
            spec: BackendSpec {
                single_writer: self.spec.single_writer.then(SingleWriter::default),
                ..BackendSpec::default()
            },
            ..Backend::default()
        });
        draft.spec()["endpoints"] = self.backend_endpoints()?.into();
        if !health_check.is_null() {
            draft.spec()["healthCheck"] = health_check.clone();
        }
        let others = without(&self.spec.backend, &["endpoints", "healthCheck"]);
        settings::add(draft.spec(), &others, "backend")?;
        Ok(draft)
    }

    fn metadata_of_part(&self, name: &str) -> ObjectMeta {
        ObjectMeta {
            name: name.to_owned(),
            namespace: self.namespace.to_owned(),
            labels: [(LABEL.to_owned(), self.name.to_owned())].into(),
            ..ObjectMeta::default()
        }
    }

    fn pass_on_annotation(&self, name: &str, part: &mut ObjectMeta) {
        if let Some(value) = self.annotations.get(name) {
            part.annotations.insert(name.to_owned(), value.clone());
        }
    }
}

impl Draft {
    fn of<T>(resource: T) -> Draft
    where
        Arc<T>: Into<Object>,
    {
        Draft::of_object(&Arc::new(resource).into())
    }

    fn of_object(object: &Object) -> Draft {
        Draft {
            kind: object.kind(),
            manifest: manifest(object),
        }
    }

    fn spec(&mut self) -> &mut Value {
        &mut self.manifest["spec"]
    }
}

fn without(settings: &Map<String, Value>, names: &[&str]) -> Value {
    let others = settings.iter().filter(|(name, _)| !names.contains(&name.as_str()));
    Value::Object(others.map(|(name, value)| (name.clone(), value.clone())).collect())
}
