//! Status of a Backend.

use std::collections::BTreeSet;

use guideway_resources::resource::{Backend, BackendStatus};
use guideway_resources::srv;

use crate::condition::{ACCEPTED, Derived, RESOLVED_REFS, Stamp, enumerate, merge};
use crate::view::StateView;
use crate::wording;

/// The condition types that this controller owns.
pub(crate) const OWNED_TYPES: [&str; 2] = [ACCEPTED, RESOLVED_REFS];

/// The status of a Backend.
pub fn derive(state: &dyn StateView, backend: &Backend, stamp: Stamp) -> BackendStatus {
    let accepted = Derived::holds(ACCEPTED, "Accepted", "routes can send traffic to its endpoints");
    BackendStatus {
        conditions: merge(
            &backend.status.conditions,
            &OWNED_TYPES,
            vec![accepted, names(state, backend)],
            stamp,
        ),
        writer: backend.status.writer.clone(),
    }
}

/// Whether every DNS name has an address.
fn names(state: &dyn StateView, backend: &Backend) -> Derived {
    let hostnames: BTreeSet<String> = backend
        .spec
        .endpoints
        .iter()
        .filter_map(|endpoint| endpoint.hostname.as_deref())
        .map(str::to_ascii_lowercase)
        .collect();
    let (mut resolved, mut empty, mut pending) = (Vec::new(), Vec::new(), Vec::new());
    for name in hostnames {
        let problems = problems(state, &name);
        match state.resolved(&name) {
            None if problems.is_empty() => pending.push(name),
            Some(addresses) if !addresses.is_empty() => {
                resolved.push(format!("{name} is {}{problems}", enumerate(addresses, ", ")));
            }
            None | Some(_) => empty.push(format!("{name}{problems}")),
        }
    }
    for endpoint in &backend.spec.endpoints {
        let (Some(_), Some(key)) = (&endpoint.srv, endpoint.lookup_key()) else {
            continue;
        };
        let (name, problems) = (srv::shown(&key), problems(state, &key));
        let mut only = Backend::default();
        only.spec.endpoints.push(endpoint.clone());
        let found = state.endpoints_of_backend(&only).into_iter();
        let found: Vec<String> = found.map(|(address, _)| address.to_string()).collect();
        match (found.is_empty(), problems.is_empty()) {
            (false, _) => resolved.push(format!("{name} is {}{problems}", enumerate(&found, ", "))),
            (true, true) => pending.push(name),
            (true, false) => empty.push(format!("{name}{problems}")),
        }
    }
    if !empty.is_empty() {
        let message = format!("no address was found for {}", enumerate(&empty, ", "));
        Derived::fails(RESOLVED_REFS, "NameNotResolved", message)
    } else if !pending.is_empty() {
        let message = format!("{} have not been looked up yet", enumerate(&pending, ", "));
        Derived::unknown(RESOLVED_REFS, "Pending", message)
    } else if resolved.is_empty() {
        Derived::holds(RESOLVED_REFS, "ResolvedRefs", wording::NO_HOSTNAMES.at(state))
    } else {
        Derived::holds(RESOLVED_REFS, "ResolvedRefs", enumerate(&resolved, "; "))
    }
}

/// Describes the nodes that cannot resolve a name; empty if there are none.
fn problems(state: &dyn StateView, name: &str) -> String {
    let problems = state.name_problems(name);
    let problems: Vec<String> = problems
        .map(|(node, problem)| format!("node {node}: {problem}"))
        .collect();
    match problems.as_slice() {
        [] => String::new(),
        problems => format!(" ({})", enumerate(problems, "; ")),
    }
}
