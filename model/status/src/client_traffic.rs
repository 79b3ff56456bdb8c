//! ClientTrafficPolicy status, and the policy lookup for a listener.

use std::sync::Arc;

use guideway_resources::inheritance::CLIENT_CERTIFICATE;
use guideway_resources::kind::Kind;
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::{AnyPolicy, ClientTrafficPolicy, PolicyStatus, PolicyTarget};
use guideway_resources::sealing::Sealer;
use guideway_resources::settings::ClientTrust;

use crate::addresses::gateway_key;
use crate::condition::{ACCEPTED, Derived, Stamp};
use crate::index::target_key;
use crate::owner::Owner;
use crate::policy::{as_ancestor, lost_conflict, status};
use crate::precedence::Precedence;
use crate::view::StateView;
use crate::{client_certificate, inputs, up_to_date};

/// A listener's client certificate settings. CAs in Secrets are included if `sealer` decrypts them.
pub fn clients(
    state: &dyn StateView,
    owner: &Owner<'_>,
    listener: &str,
    sealer: Option<&dyn Sealer>,
) -> Option<Arc<ClientTrust>> {
    let policy = policies(state, owner, listener).merged()?.source(CLIENT_CERTIFICATE)?;
    client_certificate::trust(state, policy, sealer)
}

/// The policies of a listener: its own, then those of its ListenerSet, then those of its Gateway.
pub fn policies<'a>(
    state: &'a dyn StateView,
    owner: &Owner<'_>,
    listener: &str,
) -> Precedence<'a, ClientTrafficPolicy> {
    let own = of_listener(state, &owner.key, listener).then(state, &owner.key, None);
    match owner.key.kind {
        Kind::ListenerSet => own.then(state, &gateway_key(owner.gateway), None),
        _ => own,
    }
}

/// The policies that name a listener.
pub fn of_listener<'a>(
    state: &'a dyn StateView,
    owner: &ObjectKey,
    listener: &str,
) -> Precedence<'a, ClientTrafficPolicy> {
    Precedence::default().then(state, owner, Some(listener))
}

/// A policy's status: one entry for each managed or missing target.
pub fn derive(state: &dyn StateView, policy: &ClientTrafficPolicy, stamp: Stamp) -> PolicyStatus {
    let any = AnyPolicy {
        kind: Kind::ClientTrafficPolicy,
        metadata: &policy.metadata,
        targets: &policy.spec.target_refs,
        status: &policy.status,
    };
    let namespace = &policy.metadata.namespace;
    let resolved = client_certificate::resolved(state, policy);
    let outdated = up_to_date::condition(state, inputs::of_client_policy(state, policy));
    let entries = policy.spec.target_refs.iter();
    let entries = entries.filter_map(|target| {
        let accepted = accepted(state, &any, target)?;
        let conditions = std::iter::once(accepted)
            .chain(resolved.clone())
            .chain(outdated.clone());
        Some((as_ancestor(target, namespace), conditions.collect()))
    });
    status(&any, entries.collect(), stamp)
}

fn accepted(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &PolicyTarget) -> Option<Derived> {
    let key = target_key(target, &policy.metadata.namespace);
    let Some(key) = key.filter(|key| matches!(key.kind, Kind::Gateway | Kind::ListenerSet)) else {
        let message = format!("a {} cannot be the target; use a Gateway or a ListenerSet", target.kind);
        return Some(Derived::fails(ACCEPTED, "Invalid", message));
    };
    let Some(owner) = Owner::of(state, &key) else {
        // Another controller's target gets no entry.
        return state.get(&key).is_none().then(|| {
            let message = format!("there is no {key}");
            Derived::fails(ACCEPTED, "TargetNotFound", message)
        });
    };
    if let Some(section) = &target.section_name
        && !owner.listeners.iter().any(|listener| listener.name == *section)
    {
        let message = format!("{key} has no listener {section:?}");
        return Some(Derived::fails(ACCEPTED, "TargetNotFound", message));
    }
    if let Some(foreign) = crate::policy::foreign_target(state, policy, &key) {
        return Some(foreign);
    }
    if let Some(conflict) = lost_conflict(state, policy, target) {
        return Some(conflict);
    }
    if let Some(section) = &target.section_name
        && let Some(Err((reason, message))) = state.port_range(&owner.point(section))
    {
        return Some(Derived::fails(ACCEPTED, reason, message.clone()));
    }
    Some(Derived::holds(
        ACCEPTED,
        "Accepted",
        "in force for new sessions of its target, unless a policy for a part of it says otherwise",
    ))
}
