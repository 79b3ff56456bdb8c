//! The Backends that serve from an old DNS answer.

use std::collections::BTreeSet;

use guideway_plan::Explanation;
use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use guideway_resources::srv;

use super::{Entry, Severity};
use crate::state::State;

/// One entry for each Backend with a name that no node can resolve. Its clients still go to the last addresses, if there were any.
pub(super) fn names(state: &State) -> Vec<Entry> {
    let live = state.serving_nodes().filter(|(_, node)| node.live).count();
    let backends = state.list(Kind::Backend, None, None).filter_map(|object| match object {
        Object::Backend(backend) => Some(backend),
        _ => None,
    });
    let mut entries = Vec::new();
    for backend in backends {
        let endpoints = backend.spec.endpoints.iter();
        let keys = BTreeSet::from_iter(endpoints.filter_map(|endpoint| endpoint.lookup_key()));
        let failing = keys.iter().find_map(|key| {
            let (_, error) = state.name_problems(key).next()?;
            (state.name_problems(key).count() >= live).then_some((key, error))
        });
        // Without any endpoint, the Backend's routes have the problem.
        let Some((key, error)) = failing.filter(|_| !state.endpoints_of_backend(backend).is_empty()) else {
            continue;
        };
        let name = srv::shown(key);
        let explanation = Explanation::new(
            format!("no node can resolve {name} ({error}), so its endpoints may be out of date"),
            "check the DNS record, and the nodes' DNS servers",
        );
        let subject = (
            "backend",
            "Backend",
            &*backend.metadata.namespace,
            &*backend.metadata.name,
        );
        entries.push(Entry::new(subject, "NameNotResolved", explanation, None).with(Severity::Warning));
    }
    entries
}
