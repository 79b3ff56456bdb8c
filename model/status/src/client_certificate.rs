//! Resolves the CA and CRL references of a ClientTrafficPolicy.

use std::sync::Arc;

use guideway_resources::certificate::{self, Content};
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{ClientTrafficPolicy, ReferentReference};
use guideway_resources::sealing::Sealer;
use guideway_resources::settings::ClientTrust;

use crate::certificates::authorities;
use crate::condition::{Derived, RESOLVED_REFS, enumerate};
use crate::grants::{not_permitted, permits};
use crate::view::StateView;
use crate::wording;

/// The condition reason and message for an invalid reference.
pub(crate) type Rejection = (&'static str, String);

/// The client certificate settings, if the policy has any. Any invalid reference fails closed, so that a missing CRL
/// cannot admit revoked certificates.
pub(crate) fn trust(
    state: &dyn StateView,
    policy: &ClientTrafficPolicy,
    sealer: Option<&dyn Sealer>,
) -> Option<Arc<ClientTrust>> {
    let settings = policy.spec.client_certificate.as_ref()?;
    let (mut authorities, revoked, errors) = look_up(state, policy, sealer);
    if !errors.is_empty() {
        authorities.clear();
    }
    Some(Arc::new(ClientTrust {
        optional: settings.optional,
        authorities,
        revoked,
    }))
}

/// The condition of a policy's references; `None` where it has none.
pub(crate) fn resolved(state: &dyn StateView, policy: &ClientTrafficPolicy) -> Option<Derived> {
    policy.spec.client_certificate.as_ref()?;
    let (_, _, errors) = look_up(state, policy, None);
    Some(match errors.first() {
        None => Derived::holds(
            RESOLVED_REFS,
            "ResolvedRefs",
            wording::CA_AND_CRL_REFS_RESOLVED.at(state),
        ),
        Some((reason, _)) => {
            let messages: Vec<&str> = errors.iter().map(|(_, message)| message.as_str()).collect();
            let message = format!("{}: {}", wording::CLIENTS_REFUSED.at(state), enumerate(&messages, "; "));
            Derived::fails(RESOLVED_REFS, reason, message)
        }
    })
}

fn look_up(
    state: &dyn StateView,
    policy: &ClientTrafficPolicy,
    sealer: Option<&dyn Sealer>,
) -> (Vec<Vec<u8>>, Vec<Vec<u8>>, Vec<Rejection>) {
    let (mut trusted, mut revoked, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    let own = Name::of(&policy.metadata).key(Kind::ClientTrafficPolicy);
    let settings = policy.spec.client_certificate.iter();
    for reference in settings.clone().flat_map(|settings| &settings.ca_certificate_refs) {
        match bundle(state, &own, reference, sealer) {
            Ok(found) => trusted.extend(found),
            Err(error) => errors.push(error),
        }
    }
    for reference in settings.flat_map(|settings| &settings.crl_refs) {
        let found =
            referent(state, &own, reference, &[Kind::ConfigMap], (Content::Crl, "ca.crl")).and_then(|(key, object)| {
                let Object::ConfigMap(map) = object else {
                    return Err(invalid(&key, "it holds no lists"));
                };
                certificate::revocations_of_config_map(map, state.level())
                    .map_err(|problem| invalid(&key, &problem.to_string()))
            });
        match found {
            Ok(found) => revoked.extend(found),
            Err(error) => errors.push(error),
        }
    }
    (trusted, revoked, errors)
}

/// Resolves a CA reference of the object `own`.
pub(crate) fn bundle(
    state: &dyn StateView,
    own: &ObjectKey,
    reference: &ReferentReference,
    sealer: Option<&dyn Sealer>,
) -> Result<Vec<Vec<u8>>, Rejection> {
    let (key, object) = referent(
        state,
        own,
        reference,
        &[Kind::ConfigMap, Kind::Secret],
        (Content::CaBundle, "ca.crt"),
    )?;
    authorities(state, object, sealer).map_err(|problem| invalid(&key, &problem))
}

fn referent<'a>(
    state: &'a dyn StateView,
    own: &ObjectKey,
    reference: &ReferentReference,
    kinds: &[Kind],
    (content, data_key): (Content, &str),
) -> Result<(ObjectKey, &'a Object), Rejection> {
    let name = Name::new(
        reference.namespace.as_deref().unwrap_or(&own.namespace),
        &reference.name,
    );
    // Check the grant first, so that the result does not reveal whether the object exists in another namespace.
    if !permits(state, own, (&reference.group, &reference.kind), &name) {
        let message = format!("{} {name}: {}", reference.kind, not_permitted(own, &name));
        return Err(("RefNotPermitted", message));
    }
    let kind = Kind::by_name(&reference.group, &reference.kind).filter(|kind| kinds.contains(kind));
    let Some(kind) = kind else {
        let values: Vec<&str> = kinds.iter().map(|kind| kind.info().name).collect();
        let message = format!(
            "kind {:?} of group {:?} cannot be referred to here; use a {} with the key {data_key:?}",
            reference.kind,
            reference.group,
            values.join(" or a ")
        );
        return Err(("InvalidKind", message));
    };
    let key = name.key(kind);
    match state.in_force(&key, content) {
        Some(_) if state.crosses_sources(own, &key) => Err(invalid(&key, guideway_resources::mirror::OTHER_SOURCE)),
        Some(object) => Ok((key, object)),
        None => Err(invalid(&key, wording::NOT_FOUND.at(state))),
    }
}

fn invalid(key: &ObjectKey, problem: &str) -> Rejection {
    ("InvalidCACertificateRef", format!("{key}: {problem}"))
}
