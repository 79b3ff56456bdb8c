//! Gives a translation the shape of a service's parts, so that `collapse` can read the service from them.

use std::time::Duration;

use guideway_expose::{Naming, admit, collapse_unstored, expand};
use guideway_resources::name::Name;
use guideway_resources::object::FieldValidation;
use guideway_resources::resource::{
    ActiveHealthCheckType, Authorization, BackendSpec, BackendTrafficPolicySpec, ClientTrafficPolicySpec,
    ExposedService, ExposedServiceSpec, Gateway, GatewayDuration, PolicyTarget,
};
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use super::Unit;
use crate::service::{Backend, Protocol};

/// The parts need one, which the output leaves out.
const NAMESPACE: &str = "default";

/// The service of a unit with its backend and the policy for that; `None` if there is no such service.
pub(super) fn collapse(
    name: &str,
    unit: &Unit<'_>,
    backend: Option<(&Backend, BackendTrafficPolicySpec)>,
) -> Option<ExposedService> {
    let frame = expand(&frame(name, unit)?, Naming::Fields).ok()?.parts.into_iter();
    let mut parts = Vec::from_iter(frame.filter(|part| part.kind() == Kind::Gateway || part.as_route().is_some()));
    let section = parts.iter().find_map(|part| match part {
        Object::Gateway(gateway) => unit.policy.port_range.map(|_| gateway.spec.listeners[0].name.clone()),
        _ => None,
    });
    let client_policy = ClientTrafficPolicySpec {
        target_refs: vec![PolicyTarget::new(Kind::Gateway, name, section)],
        ..without_client_defaults(unit.policy.clone())
    };
    let mut specs = vec![(Kind::ClientTrafficPolicy, json!(client_policy))];
    if let Some((backend, mut policy)) = backend {
        if !backend.voters.is_empty() {
            return None;
        }
        let routes = parts.iter().filter(|part| part.as_route().is_some());
        policy.target_refs = routes
            .map(|route| PolicyTarget::new(route.kind(), &route.meta().name, None))
            .collect();
        let mut spec = BackendSpec {
            endpoints: backend.endpoints_for(unit.ports[0], &[]),
            ..backend.spec.clone()
        };
        remove_backend_defaults(&mut spec, &mut policy);
        specs.extend([
            (Kind::Backend, spec.to_manifest()),
            (Kind::BackendTrafficPolicy, json!(policy)),
        ]);
        let targets = [PolicyTarget::new(Kind::Backend, name, None)];
        let tls = backend.tls.iter();
        specs.extend(tls.map(|validation| {
            (
                Kind::BackendTlsPolicy,
                json!({ "targetRefs": targets, "validation": validation }),
            )
        }));
    }
    for (kind, spec) in specs {
        parts.push(decode(kind, name, spec)?);
    }
    let key = Name::new(NAMESPACE, name).key(Kind::ExposedService);
    let mut service = collapse_unstored(&key, &Vec::from_iter(&parts)).ok()?;
    // The original admits every client too, and its servers see one address for all of them.
    if admit(&service, None, Naming::Fields).is_err() && service.spec.allow.is_empty() {
        service.spec.allow = vec![Authorization::ANY.to_owned()];
    }
    admit(&service, None, Naming::Fields).is_ok().then_some(service)
}

/// A service with the listeners of a unit, and a placeholder for its servers.
fn frame(name: &str, unit: &Unit<'_>) -> Option<ExposedService> {
    let mut service = ExposedService::default();
    let metadata = &mut service.metadata;
    (metadata.namespace, metadata.name) = (NAMESPACE.to_owned(), name.to_owned());
    if unit.is_ipv4_only {
        metadata
            .annotations
            .insert(Gateway::IPV4_ONLY.to_owned(), "true".to_owned());
    }
    service.spec = ExposedServiceSpec {
        ports: unit.ports.clone(),
        hostnames: unit.hostnames.iter().map(ToString::to_string).collect(),
        addresses: unit.addresses.iter().map(ToString::to_string).collect(),
        redirect_to_https: unit.backend.is_none(),
        endpoints: Vec::from_iter(unit.backend.map(|_| "placeholder:1".to_owned())),
        ..ExposedServiceSpec::default()
    };
    let spec = &mut service.spec;
    spec.http_ports = (!unit.hostnames.is_empty()).then(Vec::new);
    match unit.protocol {
        Protocol::Tcp | Protocol::Passthrough => {}
        Protocol::Udp => spec.protocol = Some("UDP".to_owned()),
        Protocol::Http => spec.http_ports = Some(unit.ports.clone()),
        Protocol::Terminate(secrets) if secrets.len() == 1 => spec.certificate = secrets.first().cloned(),
        Protocol::Terminate(_) => return None,
    }
    Some(service)
}

fn decode(kind: Kind, name: &str, spec: Value) -> Option<Object> {
    let (info, metadata) = (kind.info(), json!({ "name": name, "namespace": NAMESPACE }));
    let manifest = json!({ "apiVersion": info.api_version(), "kind": info.name, "metadata": metadata, "spec": spec });
    Some(Object::decode(kind, manifest, FieldValidation::Strict).ok()?.object)
}

fn remove_default(setting: &mut Option<GatewayDuration>, seconds: u64) {
    setting.take_if(|span| span.length() == Duration::from_secs(seconds));
}

fn without_client_defaults(mut policy: ClientTrafficPolicySpec) -> ClientTrafficPolicySpec {
    policy.unset_defaults();
    remove_default(&mut policy.timeout.tls.handshake_timeout, 15);
    policy
}

/// Removes the settings that only repeat what applies without them.
fn remove_backend_defaults(backend: &mut BackendSpec, policy: &mut BackendTrafficPolicySpec) {
    policy.unset_defaults();
    remove_default(&mut policy.timeout.tcp.connect_timeout, 5);
    remove_default(&mut policy.timeout.tcp.idle_timeout, 3600);
    remove_default(&mut policy.udp.idle_timeout, 60);
    // With one endpoint that has a fixed address, every algorithm chooses the same.
    if matches!(&backend.endpoints[..], [only] if only.ip.is_some()) && policy.udp.balancing.is_none() {
        policy.load_balancer = None;
    }
    if let Some(health) = &mut backend.health_check
        && let Some(active) = &mut health.active
    {
        health
            .panic_threshold
            .take_if(|percent| *percent == 0 && health.passive.is_none());
        if active.check_type != ActiveHealthCheckType::TCP {
            remove_default(&mut active.interval, 2);
        }
    }
}
