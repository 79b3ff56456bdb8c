//! The Secrets and ConfigMaps that an object reads TLS material from.

use guideway_resources::certificate::Content;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    BackendTlsPolicy, ClientTrafficPolicy, FrontendValidation, Gateway, Listener, ReferentReference, SecretReference,
};

use crate::addresses::gateway_key;
use crate::grants::permits;
use crate::listener::terminates;
use crate::view::StateView;

/// A Secret or ConfigMap, and what is read from it.
pub type Input = (ObjectKey, Content);

/// The inputs that an object refers to and is permitted to read.
pub fn of_object(state: &dyn StateView, object: &Object) -> Vec<Input> {
    let of_listeners = |listeners: &[Listener]| -> Vec<Input> {
        let key = object.key();
        listeners
            .iter()
            .flat_map(|listener| of_listener(state, &key, listener))
            .collect()
    };
    match object {
        Object::Gateway(gateway) => {
            let mut inputs = of_listeners(&gateway.spec.listeners);
            inputs.extend(backend_certificate(state, gateway));
            for validation in gateway.frontend_validations() {
                inputs.extend(of_frontend(state, gateway, validation));
            }
            inputs
        }
        Object::ListenerSet(set) => of_listeners(&set.spec.listeners),
        Object::ClientTrafficPolicy(policy) => of_client_policy(state, policy),
        Object::BackendTlsPolicy(policy) => of_backend_policy(state, policy),
        _ => Vec::new(),
    }
}

/// Whether a stored object reads this input.
pub fn is_used(state: &dyn StateView, input: &Input) -> bool {
    let users = state.index().users_of_certificate.of(&input.0);
    users
        .filter_map(|user| state.get(user))
        .any(|user| of_object(state, user).contains(input))
}

pub(crate) fn of_listener(state: &dyn StateView, owner: &ObjectKey, listener: &Listener) -> Vec<Input> {
    let tls = listener.tls.iter().filter(|_| terminates(listener));
    let references = tls.flat_map(|tls| &tls.certificate_refs);
    references
        .filter_map(|reference| certificate(state, owner, reference))
        .collect()
}

pub(crate) fn of_frontend(state: &dyn StateView, gateway: &Gateway, validation: &FrontendValidation) -> Vec<Input> {
    referents(
        state,
        &gateway_key(gateway),
        &validation.ca_certificate_refs,
        Content::CaBundle,
    )
}

pub(crate) fn backend_certificate(state: &dyn StateView, gateway: &Gateway) -> Option<Input> {
    let reference = gateway.backend_certificate_ref()?;
    certificate(state, &gateway_key(gateway), reference)
}

pub(crate) fn of_client_policy(state: &dyn StateView, policy: &ClientTrafficPolicy) -> Vec<Input> {
    let Some(settings) = &policy.spec.client_certificate else {
        return Vec::new();
    };
    let user = Name::of(&policy.metadata).key(Kind::ClientTrafficPolicy);
    let mut inputs = referents(state, &user, &settings.ca_certificate_refs, Content::CaBundle);
    inputs.extend(referents(state, &user, &settings.crl_refs, Content::Crl));
    inputs
}

pub(crate) fn of_backend_policy(state: &dyn StateView, policy: &BackendTlsPolicy) -> Vec<Input> {
    let user = Name::of(&policy.metadata).key(Kind::BackendTlsPolicy);
    let references = policy.spec.validation.ca_certificate_refs.iter();
    let keys = references.filter_map(|to| permitted(state, &user, (&to.group, &to.kind), None, &to.name));
    keys.map(|key| (key, Content::CaBundle)).collect()
}

fn certificate(state: &dyn StateView, user: &ObjectKey, to: &SecretReference) -> Option<Input> {
    let key = permitted(state, user, (&to.group, &to.kind), to.namespace.as_deref(), &to.name)?;
    Some((key, Content::Certificate))
}

fn referents(
    state: &dyn StateView,
    user: &ObjectKey,
    references: &[ReferentReference],
    content: Content,
) -> Vec<Input> {
    let references = references.iter();
    let keys =
        references.filter_map(|to| permitted(state, user, (&to.group, &to.kind), to.namespace.as_deref(), &to.name));
    keys.map(|key| (key, content)).collect()
}

fn permitted(
    state: &dyn StateView,
    user: &ObjectKey,
    (group, kind): (&str, &str),
    namespace: Option<&str>,
    name: &str,
) -> Option<ObjectKey> {
    let name = Name::new(namespace.unwrap_or(&user.namespace), name);
    let key = name.key(Kind::by_name(group, kind)?);
    (permits(state, user, (group, kind), &name) && !state.crosses_sources(user, &key)).then_some(key)
}
