//! Status of a ListenerSet.

use guideway_resources::resource::{ListenerSet, ListenerSetStatus};

use crate::condition::{ACCEPTED, Derived, HEALTHY, PROGRAMMED, Stamp, merge, waiting};
use crate::gateway::{CombinedBinds, accepted, combine_binds};
use crate::healthy;
use crate::listener_view::{EvaluatedListener, View};
use crate::owner::Owner;
use crate::view::StateView;

/// The condition types that this controller owns.
pub(crate) const OWNED_TYPES: [&str; 3] = [ACCEPTED, PROGRAMMED, HEALTHY];

/// The status of a ListenerSet that no controller has reconciled.
pub fn unclaimed() -> ListenerSetStatus {
    ListenerSetStatus {
        conditions: waiting(&[ACCEPTED, PROGRAMMED]),
        ..ListenerSetStatus::default()
    }
}

/// Whether the ListenerSet is accepted, and so counts for its Gateway.
pub fn is_accepted(state: &dyn StateView, owner: &Owner<'_>) -> bool {
    accepted(owner.rejection(state), EvaluatedListener::all(state, owner).iter()).is_true()
}

/// The status of a managed Gateway's ListenerSet.
pub fn derive(state: &dyn StateView, set: &ListenerSet, owner: &Owner<'_>, stamp: Stamp) -> ListenerSetStatus {
    let error = owner.rejection(state);
    let views = View::all(state, owner, error.is_some());
    let accepted = accepted(error, views.iter().map(|view| &view.evaluated));
    let programmed = programmed(&accepted, &views);
    let healthy = accepted.is_true().then(|| healthy::of_listeners(state, owner, &views));
    let mut conditions = vec![accepted, programmed];
    conditions.extend(healthy);
    ListenerSetStatus {
        conditions: merge(&set.status.conditions, &OWNED_TYPES, conditions, stamp),
        listeners: views.into_iter().map(|view| view.status(state, owner, stamp)).collect(),
    }
}

fn programmed(accepted: &Derived, views: &[View<'_>]) -> Derived {
    if !accepted.is_true() {
        return Derived::fails(PROGRAMMED, accepted.reason, accepted.message.clone());
    }
    match combine_binds(views) {
        CombinedBinds::Failed(message) => Derived::fails(PROGRAMMED, "PortUnavailable", message),
        CombinedBinds::NotLocal(message) => Derived::fails(PROGRAMMED, "ParentNotProgrammed", message),
        CombinedBinds::Pending(message) => Derived::fails(PROGRAMMED, "Pending", message),
        CombinedBinds::Nothing => Derived::fails(PROGRAMMED, "Invalid", "no listener can be served"),
        CombinedBinds::Bound => Derived::holds(
            PROGRAMMED,
            "Programmed",
            "every live node listens for every accepted listener",
        ),
    }
}
