//! The cause and the remedy of a failed condition.
//!
//! A stored message has the wording of its cluster level, and both parts in one text. So the condition is derived again when it is read.

use std::net::IpAddr;

use guideway_plan::Explanation;
use guideway_resources::meta::Condition;
use guideway_resources::resource::AnyRoute;

use crate::attach::attach;
use crate::condition::Derived;
use crate::index::parent_key;
use crate::owner::Owner;
use crate::remedy::remedy;
use crate::view::StateView;
use crate::{floating_address, healthy, route};

/// Explains a condition of a route.
pub fn route(state: &dyn StateView, route: &AnyRoute<'_>, condition: &Condition) -> Explanation {
    let healthy = route.spec.parent_refs.iter().filter_map(|parent| {
        let owner = Owner::of(state, &parent_key(parent, &route.metadata.namespace)?)?;
        healthy::of_route(state, route, &owner, (parent, &attach(state, route, &owner, parent)))
    });
    derived(
        [route::resolved_refs(state, route)].into_iter().chain(healthy),
        condition,
    )
}

/// Explains the condition `Programmed` of a listener.
pub fn listener(state: &dyn StateView, owner: &Owner<'_>, listener: &str, condition: &Condition) -> Explanation {
    if healthy::refusal_of_listener(owner, listener).is_none()
        && let Some(explanation) = healthy::binds(state, owner, listener).explanation()
    {
        return explanation;
    }
    by_reason(condition)
}

/// Explains a condition of a FloatingAddress.
pub fn address(state: &dyn StateView, address: IpAddr, condition: &Condition) -> Explanation {
    let conditions = [
        floating_address::announced(state, address),
        floating_address::failover_ready(state, address, false),
    ];
    derived(conditions, condition)
}

/// Explains a condition whose message is only a cause.
pub fn by_reason(condition: &Condition) -> Explanation {
    Explanation::new(&condition.message, remedy(&condition.reason))
}

fn derived(all: impl IntoIterator<Item = Derived>, condition: &Condition) -> Explanation {
    let is_same = |one: &Derived| one.condition_type == condition.condition_type && one.reason == condition.reason;
    match all.into_iter().find(is_same).and_then(|one| one.explanation) {
        Some(explanation) if explanation.remedy.is_empty() => {
            Explanation::new(explanation.cause, remedy(&condition.reason))
        }
        Some(explanation) => explanation,
        None => by_reason(condition),
    }
}
