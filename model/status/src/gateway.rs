//! Status of a Gateway.

use std::collections::BTreeSet;

use guideway_plan::node::SocketKey;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::resource::{Gateway, GatewayStatus};

use crate::addresses::{gateway_key, reachable_addresses, unusable};
use crate::binds::Verdict;
use crate::condition::{
    ACCEPTED, Derived, HEALTHY, INSECURE_FRONTEND_VALIDATION, PROGRAMMED, RESOLVED_REFS, Stamp, UP_TO_DATE, enumerate,
    merge, waiting,
};
use crate::listener_view::{EvaluatedListener, View};
use crate::owner::Owner;
use crate::view::StateView;
use crate::{gateway_tls, healthy, inputs, up_to_date};

/// The condition types that this controller owns.
pub(crate) fn own(state: &dyn StateView) -> &'static [&'static str] {
    if state.level() >= level::LAST_GOOD {
        &[
            ACCEPTED,
            PROGRAMMED,
            HEALTHY,
            RESOLVED_REFS,
            INSECURE_FRONTEND_VALIDATION,
            UP_TO_DATE,
        ]
    } else if state.enforces_settings() {
        &[
            ACCEPTED,
            PROGRAMMED,
            HEALTHY,
            RESOLVED_REFS,
            INSECURE_FRONTEND_VALIDATION,
        ]
    } else {
        &[ACCEPTED, PROGRAMMED, HEALTHY]
    }
}

/// The status of a Gateway that no controller has reconciled.
pub fn unclaimed() -> GatewayStatus {
    GatewayStatus {
        conditions: waiting(&[ACCEPTED, PROGRAMMED]),
        ..GatewayStatus::default()
    }
}

/// The status of a managed Gateway.
pub fn derive(state: &dyn StateView, owner: &Owner<'_>, stamp: Stamp) -> GatewayStatus {
    let gateway = owner.gateway;
    let error = owner.rejection(state);
    let views = View::all(state, owner, error.is_some());
    let accepted = accepted(error, views.iter().map(|view| &view.evaluated));
    let programmed = programmed(state, gateway, &accepted, &views);
    let healthy = accepted.is_true().then(|| healthy::of_listeners(state, owner, &views));
    let mut conditions = vec![accepted, programmed];
    conditions.extend(healthy);
    conditions.extend(gateway_tls::conditions(state, gateway));
    conditions.extend(up_to_date::condition(
        state,
        inputs::backend_certificate(state, gateway),
    ));
    let held: BTreeSet<SocketKey> = views.iter().flat_map(|view| view.evaluated.sockets()).collect();
    GatewayStatus {
        addresses: reachable_addresses(state, gateway, &held),
        conditions: merge(&gateway.status.conditions, own(state), conditions, stamp),
        listeners: views.into_iter().map(|view| view.status(state, owner, stamp)).collect(),
        attached_listener_sets: state.index().accepted_sets(&Name::of(&gateway.metadata)),
    }
}

/// `Accepted` of an object with listeners: one valid listener is enough.
pub(crate) fn accepted<'a, 'b: 'a>(
    error: Option<(&'static str, String)>,
    listeners: impl Iterator<Item = &'a EvaluatedListener<'b>>,
) -> Derived {
    if let Some((reason, message)) = error {
        return Derived::fails(ACCEPTED, reason, message);
    }
    let (valid, bad): (Vec<_>, Vec<_>) = listeners.partition(|evaluated| evaluated.is_valid());
    if bad.is_empty() {
        return Derived::holds(ACCEPTED, "Accepted", "its configuration is valid");
    }
    let bad: Vec<String> = bad.into_iter().map(EvaluatedListener::error_summary).collect();
    let message = format!("listeners that are not valid: {}", enumerate(&bad, ", "));
    if valid.is_empty() {
        Derived::fails(ACCEPTED, "ListenersNotValid", message)
    } else {
        Derived::holds(ACCEPTED, "ListenersNotValid", message)
    }
}

/// The combined bind status of all listeners.
pub(crate) enum CombinedBinds {
    Failed(String),
    NotLocal(String),
    Pending(String),
    Bound,
    /// No listener is served.
    Nothing,
}

/// Combines the listeners' bind statuses.
pub(crate) fn combine_binds(views: &[View<'_>]) -> CombinedBinds {
    let (mut failed, mut pending, mut bound) = (Vec::new(), Vec::new(), 0_usize);
    let mut not_local = None;
    for view in views {
        let of = |message: &str| format!("listener {:?}: {message}", view.evaluated.shape.listener.name);
        match &view.binds {
            Some(Verdict::Failed(message)) => failed.push(of(message)),
            // Listeners share their addresses, so all have the same message.
            Some(Verdict::NotLocal(message)) => not_local = Some(message.clone()),
            Some(Verdict::Pending(message)) => pending.push(of(message)),
            Some(Verdict::Bound) => bound += 1,
            None => {}
        }
    }
    if !failed.is_empty() {
        CombinedBinds::Failed(enumerate(&failed, "; "))
    } else if let Some(message) = not_local {
        CombinedBinds::NotLocal(message)
    } else if !pending.is_empty() {
        CombinedBinds::Pending(enumerate(&pending, "; "))
    } else if bound == 0 {
        CombinedBinds::Nothing
    } else {
        CombinedBinds::Bound
    }
}

fn programmed(state: &dyn StateView, gateway: &Gateway, accepted: &Derived, views: &[View<'_>]) -> Derived {
    if !accepted.is_true() {
        return Derived::fails(PROGRAMMED, "Invalid", accepted.message.clone());
    }
    if let Some(message) = unusable(state, gateway) {
        return Derived::fails(PROGRAMMED, "AddressNotUsable", message);
    }
    if let Some((reason, message)) = state.address_shortfall(&gateway_key(gateway)) {
        return Derived::fails(PROGRAMMED, reason, message);
    }
    match combine_binds(views) {
        CombinedBinds::Failed(message) | CombinedBinds::NotLocal(message) => {
            Derived::fails(PROGRAMMED, "AddressNotUsable", message)
        }
        CombinedBinds::Pending(message) => Derived::fails(PROGRAMMED, "Pending", message),
        CombinedBinds::Nothing => Derived::fails(PROGRAMMED, "Invalid", "no listener can be served"),
        CombinedBinds::Bound => Derived::holds(
            PROGRAMMED,
            "Programmed",
            "every live node listens for every accepted listener",
        ),
    }
}
