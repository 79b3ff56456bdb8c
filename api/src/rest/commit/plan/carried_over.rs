//! The fields that the parts of a changed service keep from their stored versions, although they do not follow from the service.

use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::object::spec_equal;
use guideway_resources::parts::{NO_LOOPBACK, PREVIOUS_CERTIFICATE};
use guideway_resources::resource::{ExposedService, Gateway};
use guideway_resources::{Kind, Object};
use guideway_state::State;

/// Adds it to the expansion of a service.
pub(super) fn add(state: &State, service: &ExposedService, mut parts: Vec<Object>) -> Vec<Object> {
    let changes_listeners = parts.iter().any(|part| {
        let is_stored = state.get(&part.key()).is_some_and(|stored| spec_equal(stored, part));
        matches!(part.kind(), Kind::Gateway | Kind::ClientTrafficPolicy) && !is_stored
    });
    for part in &mut parts {
        let Some(stored) = state.get(&part.key()) else {
            continue;
        };
        keep_metadata(part, stored);
        keep_certificate(state, part, stored, service.spec.acme);
        if let (Object::AcmeCertificate(certificate), Object::AcmeCertificate(stored)) = (part, stored) {
            // The listeners answer the challenges, so their change may have corrected a failed order. `renewAt` ends its back-off.
            let is_retried = changes_listeners && stored.status.backoff.is_some();
            Arc::make_mut(certificate).spec.renew_at = match is_retried {
                true => Some(state.time().into()),
                false => stored.spec.renew_at,
            };
        }
    }
    parts
}

/// A part keeps the labels and annotations that it had as a plain object, or that it got at level 12.
fn keep_metadata(part: &mut Object, stored: &Object) {
    let expanded = std::mem::replace(part.meta_mut(), stored.meta().clone());
    let meta = part.meta_mut();
    meta.annotations.remove(NO_LOOPBACK);
    meta.annotations.remove(Gateway::IPV4_ONLY);
    meta.labels.extend(expanded.labels);
    meta.annotations.extend(expanded.annotations);
}

/// Lets a Gateway that changes to ACME serve its earlier certificate until the order succeeds.
fn keep_certificate(state: &State, part: &mut Object, stored: &Object, is_acme: bool) {
    let secret_of = |object: &Object| {
        let Object::Gateway(gateway) = object else { return None };
        let mut references = gateway
            .spec
            .listeners
            .iter()
            .flat_map(|listener| &listener.tls)
            .flat_map(|tls| &tls.certificate_refs);
        Some(Name::new(&gateway.metadata.namespace, &references.next()?.name).key(Kind::Secret))
    };
    let (before, after) = (secret_of(stored), secret_of(part));
    let annotations = &mut part.meta_mut().annotations;
    if !is_acme || after.as_ref().is_none_or(|secret| state.get(secret).is_some()) {
        annotations.remove(PREVIOUS_CERTIFICATE);
    } else if let Some(before) = before.filter(|before| Some(before) != after.as_ref()) {
        annotations.insert(PREVIOUS_CERTIFICATE.to_owned(), before.name);
    }
}
