//! The condition `guideway.dev/UpToDate`, for objects that use the last good version of an input.

use std::collections::BTreeSet;

use guideway_plan::Explanation;
use guideway_resources::certificate::{Content, Unusable};
use guideway_resources::mirror::source_of;
use guideway_resources::object::Object;
use guideway_resources::resource::Listener;

use crate::condition::{Derived, UP_TO_DATE, enumerate};
use crate::inputs::{self, Input};
use crate::listener::terminates;
use crate::owner::Owner;
use crate::view::StateView;

/// Why the current version of an input is ignored, with the remedy; `None` if it is in force.
pub fn ignored_update(state: &dyn StateView, (key, content): &Input) -> Option<Explanation> {
    state.last_good(key, *content)?;
    let current = state.get(key)?;
    Some(message(
        current,
        *content,
        &content.check(current, state.level()).err()?,
    ))
}

/// Says that this content of `update` is ignored. It does not name the object.
pub fn message(update: &Object, content: Content, problem: &Unusable) -> Explanation {
    let kind = update.kind().info().name;
    let place = source_of(update.meta()).map_or("", |_| " in Kubernetes");
    Explanation::new(
        format!("the new {content} is unusable, so the last good version stays in force: {problem}"),
        format!("correct the {kind}{place}, or delete it to withdraw that version"),
    )
}

/// The condition of an object with these inputs; `None` if all are current.
pub(crate) fn condition(state: &dyn StateView, inputs: impl IntoIterator<Item = Input>) -> Option<Derived> {
    let inputs: BTreeSet<Input> = inputs.into_iter().collect();
    let describe = |input: &Input| Some(format!("{}: {}", input.0, ignored_update(state, input)?));
    let messages: Vec<String> = inputs.iter().filter_map(describe).collect();
    (!messages.is_empty()).then(|| Derived::fails(UP_TO_DATE, "UsingLastGoodVersion", enumerate(&messages, "; ")))
}

/// The condition for a listener's certificates, and for the CAs of its Gateway's `spec.tls.frontend`.
pub(crate) fn of_listener(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Option<Derived> {
    if !terminates(listener) {
        return None;
    }
    let mut inputs = inputs::of_listener(state, &owner.key, listener);
    if let Some((validation, _)) = owner.gateway.frontend_validation(listener.port) {
        inputs.extend(inputs::of_frontend(state, owner.gateway, validation));
    }
    condition(state, inputs)
}
