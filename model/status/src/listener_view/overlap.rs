//! Listeners of protocol TLS whose names overlap those of others of the port (`OverlappingTLSConfig`).

use std::collections::BTreeSet;

use guideway_resources::level;

use super::EvaluatedListener;
use crate::condition::{Derived, OVERLAPPING_TLS_CONFIG, enumerate};
use crate::index::ClaimScope;
use crate::owner::Owner;
use crate::view::StateView;
use crate::wording;

/// A listener's overlap condition, if any. If both reasons apply, the Gateway API prefers the one for certificates.
pub(crate) fn overlapping(
    state: &dyn StateView,
    owner: &Owner<'_>,
    evaluated: &EvaluatedListener<'_>,
) -> Option<Derived> {
    if !evaluated.accepted.is_true() || evaluated.claims().iter().any(|(_, claim)| claim.preread.is_http) {
        return None;
    }
    let certificates = certificates(state, owner, evaluated);
    let reason = match certificates {
        Some(_) => "OverlappingCertificates",
        None => "OverlappingHostnames",
    };
    let messages: Vec<String> = certificates.into_iter().chain(host_names(state, evaluated)).collect();
    (!messages.is_empty()).then(|| Derived::holds(OVERLAPPING_TLS_CONFIG, reason, messages.join("; ")))
}

/// Describes the other listeners on the port with overlapping hostnames.
fn host_names(state: &dyn StateView, evaluated: &EvaluatedListener<'_>) -> Option<String> {
    // A list would show a default site the names of other tenants, and change with each of them.
    if state.level() >= level::SHARED_SITES {
        let overlaps = evaluated.claims().iter().any(|(socket, claim)| match &claim.scope {
            ClaimScope::Name(name) => state.index().overlapping(socket, name).next().is_some(),
            ClaimScope::Port => false,
        });
        let message =
            "its host names overlap those of another listener; each name goes to the most specific listener alone";
        return overlaps.then(|| message.to_owned());
    }
    let mut others = BTreeSet::new();
    for (socket, claim) in evaluated.claims() {
        if let ClaimScope::Name(name) = &claim.scope {
            for other in state.index().overlapping(socket, name) {
                if let ClaimScope::Name(name) = &other.scope {
                    others.insert(format!("{:?} of {} ({name})", other.listener, other.rank.owner));
                }
            }
        }
    }
    let others: Vec<String> = others.into_iter().collect();
    (!others.is_empty()).then(|| {
        format!(
            "its host names overlap those of listener {}; each name goes to the most specific listener alone",
            enumerate(&others, ", ")
        )
    })
}

/// For each certificate name, describes one other listener on the port that overlaps it. That listener's own names are
/// not revealed, since it may belong to another tenant.
fn certificates(state: &dyn StateView, owner: &Owner<'_>, evaluated: &EvaluatedListener<'_>) -> Option<String> {
    let index = state.index();
    let certified = index.certified_of(&owner.key);
    let mut shared = BTreeSet::new();
    for (_, claim) in evaluated.claims() {
        for name in certified.get(claim).into_iter().flatten() {
            if let Some(other) = index.overlapping_certificate(name, claim) {
                shared.insert(format!("{} ({:?} of {})", name.1, other.listener, other.rank.owner));
            }
        }
    }
    let shared: Vec<String> = shared.into_iter().collect();
    (!shared.is_empty()).then(|| {
        format!(
            "{}: {}; a client that sends requests for several names over one connection reaches the routes of the name that it \
             connected with",
            wording::OVERLAPPING_CERTIFICATES.at(state),
            enumerate(&shared, ", ")
        )
    })
}
