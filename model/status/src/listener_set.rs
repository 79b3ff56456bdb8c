//! Status of a ListenerSet.

use guideway_resources::resource::{ListenerSet, ListenerSetStatus};

use crate::condition::{ACCEPTED, Derived, HEALTHY, Moment, PROGRAMMED, merge, waiting};
use crate::gateway::{Together, accepted, together};
use crate::healthy;
use crate::listener_view::{Judged, View};
use crate::owner::Owner;
use crate::view::StateView;

/// The condition types that this controller owns.
pub(crate) const OWN: [&str; 3] = [ACCEPTED, PROGRAMMED, HEALTHY];

/// The status of a ListenerSet that no controller has reconciled.
pub fn unclaimed() -> ListenerSetStatus {
    ListenerSetStatus {
        conditions: waiting(&[ACCEPTED, PROGRAMMED]),
        ..ListenerSetStatus::default()
    }
}

/// Whether the ListenerSet is accepted, and so counts for its Gateway.
pub fn is_accepted(state: &dyn StateView, owner: &Owner<'_>) -> bool {
    accepted(owner.fault(state), Judged::all(state, owner).iter()).is_true()
}

/// The status of a managed Gateway's ListenerSet.
pub fn derive(state: &dyn StateView, set: &ListenerSet, owner: &Owner<'_>, moment: Moment) -> ListenerSetStatus {
    let fault = owner.fault(state);
    let views = View::all(state, owner, fault.is_some());
    let accepted = accepted(fault, views.iter().map(|view| &view.judged));
    let programmed = programmed(&accepted, &views);
    let healthy = accepted.is_true().then(|| healthy::of_listeners(state, owner, &views));
    let mut conditions = vec![accepted, programmed];
    conditions.extend(healthy);
    ListenerSetStatus {
        conditions: merge(&set.status.conditions, &OWN, conditions, moment),
        listeners: views
            .into_iter()
            .map(|view| view.status(state, owner, moment))
            .collect(),
    }
}

fn programmed(accepted: &Derived, views: &[View<'_>]) -> Derived {
    if !accepted.is_true() {
        return Derived::fails(PROGRAMMED, accepted.reason, accepted.message.clone());
    }
    match together(views) {
        Together::Failed(message) => Derived::fails(PROGRAMMED, "PortUnavailable", message),
        Together::NotLocal(message) => Derived::fails(PROGRAMMED, "ParentNotProgrammed", message),
        Together::Pending(message) => Derived::fails(PROGRAMMED, "Pending", message),
        Together::Nothing => Derived::fails(PROGRAMMED, "Invalid", "no listener can be served"),
        Together::Bound => Derived::holds(
            PROGRAMMED,
            "Programmed",
            "every live node listens for every accepted listener",
        ),
    }
}
