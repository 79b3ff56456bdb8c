//! Translates a message about a field of a part into one about the field of the service that it comes from.

use guideway_resources::resource::ExposedServiceSpec;
use guideway_resources::validation::Cause;
use guideway_resources::{Kind, Object};

use crate::collapse::{different_field, is_same_part};
use crate::restrictions::has_authorization;
use crate::settings;

/// A validation error of a part, with the path of the service's field.
pub fn cause_in_service(spec: &ExposedServiceSpec, part: Kind, mut cause: Cause) -> Cause {
    cause.field = path_in_service(spec, part, &cause.field);
    cause
}

/// A warning about a part, with the path of the service's field if it begins with a path.
pub fn warning_in_service(spec: &ExposedServiceSpec, part: Kind, warning: &str) -> String {
    match warning.split_once(": ") {
        Some((path, text)) if path.starts_with("spec.") && !path.contains(' ') => {
            format!("{}: {text}", path_in_service(spec, part, path))
        }
        _ => warning.to_owned(),
    }
}

/// The path of the service's field that stands for a write to one of its parts. `versions` has the part before and after the write, or
/// only one of them if the write creates or deletes it.
pub fn field_in_service(spec: &ExposedServiceSpec, versions: &[&Object]) -> String {
    let field = match versions {
        [before, after] if is_same_part(before, after) => return "metadata".to_owned(),
        [before, after] => return path_in_service(spec, before.kind(), &different_field(before, after)),
        [Object::ClientTrafficPolicy(_)] if !spec.allow.is_empty() => "allow",
        [Object::ClientTrafficPolicy(_)] if !spec.deny.is_empty() => "deny",
        [Object::ClientTrafficPolicy(_)] => "clientPolicy",
        [Object::BackendTrafficPolicy(_)] => "backendPolicy",
        [Object::BackendTlsPolicy(_)] => "backendTLS",
        [Object::AcmeCertificate(_)] => "acme",
        [Object::Backend(_)] => "endpoints",
        _ => "ports",
    };
    format!("spec.{field}")
}

fn path_in_service(spec: &ExposedServiceSpec, part: Kind, path: &str) -> String {
    let Some(path) = path.strip_prefix("spec.") else {
        return path.to_owned();
    };
    let field = match part {
        Kind::Gateway if path.starts_with("addresses") => "addresses".to_owned(),
        Kind::Gateway if path.contains(".tls") && spec.certificate.is_some() => "certificate".to_owned(),
        Kind::Gateway if spec.hostnames.is_empty() || path.ends_with(".port") => "ports".to_owned(),
        Kind::AcmeCertificate if path == "issuerName" => "issuer".to_owned(),
        Kind::AcmeCertificate if !path.starts_with("dnsNames") => "acme".to_owned(),
        Kind::Gateway | Kind::AcmeCertificate => "hostnames".to_owned(),
        Kind::TlsRoute if path.starts_with("hostnames") => "hostnames".to_owned(),
        Kind::Backend => of_backend(spec, path),
        Kind::BackendTrafficPolicy => of_backend_policy(spec, path),
        Kind::BackendTlsPolicy => format!("backendTLS.{path}"),
        Kind::ClientTrafficPolicy if path.starts_with("authorization") && has_authorization(spec) => {
            format!("clientPolicy.{path}")
        }
        Kind::ClientTrafficPolicy if path.starts_with("authorization") && !spec.deny.is_empty() => "deny".to_owned(),
        Kind::ClientTrafficPolicy if path.starts_with("authorization") && !spec.allow.is_empty() => "allow".to_owned(),
        Kind::ClientTrafficPolicy => of_policy(&settings::CLIENT, path),
        _ => "endpoints".to_owned(),
    };
    format!("spec.{field}")
}

fn of_backend(spec: &ExposedServiceSpec, path: &str) -> String {
    if path.starts_with("endpoints") {
        let field = match path.split_once("].").map(|(_, field)| field) {
            None | Some("ip" | "hostname" | "port" | "server") => "endpoints",
            Some("weight") => "weights",
            Some(_) => "backend.endpoints",
        };
        return field.to_owned();
    }
    if let Some(field) = check_option(spec, path) {
        return field.to_owned();
    }
    let first = path.split('.').next().unwrap_or_default();
    match first {
        "healthCheck" if !spec.backend.contains_key(first) => "check".to_owned(),
        "singleWriter" if !spec.backend.contains_key(first) => first.to_owned(),
        _ => format!("backend.{path}"),
    }
}

fn of_backend_policy(spec: &ExposedServiceSpec, path: &str) -> String {
    if let Some(field) = check_option(spec, path) {
        return field.to_owned();
    }
    let first = path.split('.').next().unwrap_or_default();
    match first {
        "affinity" | "forwarding" | "proxyProtocol" if !spec.backend_policy.contains_key(first) => first.to_owned(),
        _ => of_policy(&settings::BACKEND, path),
    }
}

fn of_policy(field: &settings::Field, path: &str) -> String {
    match field.taken.iter().find(|(taken, _)| *taken == path) {
        Some((_, own)) => (*own).to_owned(),
        None => format!("{}.{path}", field.name),
    }
}

fn check_option(spec: &ExposedServiceSpec, path: &str) -> Option<&'static str> {
    match path {
        "healthCheck.active.interval" if spec.check_interval.is_some() => Some("checkInterval"),
        "healthCheck.sessionsOnDown" if spec.close_on_down => Some("closeOnDown"),
        _ if path.starts_with("healthCheck.active.secretRef") && spec.check_secret.is_some() => Some("checkSecret"),
        _ => None,
    }
}
