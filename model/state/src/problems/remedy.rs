//! Separates the remedy from the cause. Conditions have both in one message, whose wording is part of the replicated state.

use guideway_plan::diagnosis::Cause;
use guideway_status::wording;

use crate::state::State;

/// The words with which a remedy begins, after a semicolon.
const IMPERATIVES: &str = "add admit allow attach change check choose correct delete enable end find free give grant install let lift \
    make move open put raise release remove renew restart run see set start stop synchronize undo update upgrade use write";

/// The diagnosed causes that are not counted in the proxy's traffic.
const OTHER_CAUSES: [Cause; 11] = [
    Cause::ForwardingLoop,
    Cause::ForwardingNotSupported,
    Cause::EndpointNotForwardable,
    Cause::DirectReturnNotConfigured,
    Cause::NatPortsExhausted,
    Cause::FlowTableFull,
    Cause::Flooded,
    Cause::ReturnPathNotConfigured,
    Cause::PortBlocked,
    Cause::ProxiedConnections,
    Cause::EndpointsEjected,
];

/// The cause, and the remedy if the message has one.
pub(super) fn split(message: &str) -> (&str, Option<&str>) {
    for (at, separator) in message.match_indices("; ") {
        let rest = &message[at + separator.len()..];
        let word = rest.split([' ', ',']).next().unwrap_or_default();
        // A message with a clause for each node stays whole.
        let is_last = !rest.contains("; node \"");
        if is_last && (word.starts_with('`') || IMPERATIVES.split_whitespace().any(|verb| verb == word)) {
            return (&message[..at], Some(rest));
        }
    }
    (message, None)
}

/// The causes and the remedies in a message of the diagnosis, which may have several of each.
pub(super) fn split_diagnosis(state: &State, message: &str) -> Option<(String, String)> {
    let (mut cause, mut remedies) = (message.to_owned(), Vec::new());
    for advice in Cause::ALL
        .into_iter()
        .chain(OTHER_CAUSES)
        .map(|one| wording::advice(state, one))
    {
        let at = cause
            .find(advice)
            .filter(|at| cause[..*at].ends_with(": ") || cause[..*at].ends_with("; "));
        if let Some(at) = at {
            cause.replace_range(at - 2..at + advice.len(), "");
            remedies.push((message.find(advice), advice));
        }
    }
    remedies.sort_unstable();
    let remedies = Vec::from_iter(remedies.into_iter().map(|(_, advice)| advice));
    (!remedies.is_empty()).then(|| (cause, remedies.join(". ")))
}

/// The remedy for a message without one.
pub(super) fn inspect(kind: &str, namespace: &str, name: &str) -> String {
    let (kind, name) = match (kind, name.split_once('/')) {
        ("Cluster" | "Node", _) => return "check the node's log".to_owned(),
        (_, Some((owner, _))) => owner.split_once(':').unwrap_or(("Gateway", owner)),
        (_, None) => (kind, name),
    };
    let option = if namespace.is_empty() { "" } else { " -n " };
    let kind = kind.to_lowercase();
    format!("correct that; `guideway describe {kind} {name}{option}{namespace}` has the conditions and events")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;

    #[test]
    fn a_remedy_begins_with_an_imperative_or_a_command() {
        for (cause, remedy) in [
            ("it has expired", Some("renew it")),
            ("a; b", Some("`guideway stats` has more; check it")),
            ("node \"a\" cannot bind; stop it; node \"b\" cannot bind", None),
        ] {
            let message = [Some(cause), remedy]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join("; ");
            assert_eq!(split(&message), (cause, remedy));
        }
    }

    #[test]
    fn every_diagnosed_cause_has_its_remedy() {
        let state = World::new().state;
        let first = wording::advice(&state, Cause::ConnectTimeout);
        for cause in Cause::ALL
            .into_iter()
            .chain(OTHER_CAUSES)
            .filter(|one| *one != Cause::ConnectTimeout)
        {
            let advice = wording::advice(&state, cause);
            let parts = split_diagnosis(&state, &format!("one; two: {first}. three: {advice}"));
            assert_eq!(
                parts,
                Some(("one; two. three".to_owned(), format!("{first}. {advice}")))
            );
        }
    }
}
