//! Condition types, and the merging of derived conditions with stored ones.

use std::fmt::Display;

use guideway_plan::Explanation;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp};

/// Whether the object is valid and accepted by this controller.
pub const ACCEPTED: &str = "Accepted";
/// Whether it is in force on every live node.
pub const PROGRAMMED: &str = "Programmed";
/// Whether a Drain's target has no sessions left.
pub(crate) const DRAINED: &str = "Drained";
/// Whether a Rebalance has brought every endpoint within its tolerance.
pub const BALANCED: &str = "Balanced";
/// Whether all its references exist and are permitted.
pub const RESOLVED_REFS: &str = "ResolvedRefs";
/// Whether a listener clashes with another one.
pub const CONFLICTED: &str = "Conflicted";
/// Whether another TLS listener on the port has overlapping hostnames or certificate names; never False.
pub(crate) const OVERLAPPING_TLS_CONFIG: &str = "OverlappingTLSConfig";
/// Whether a Gateway admits clients whose certificate is missing or invalid although it asks for one; never False.
pub(crate) const INSECURE_FRONTEND_VALIDATION: &str = "InsecureFrontendValidationMode";
/// Whether a part of a route is not implemented; never False.
pub(crate) const PARTIALLY_INVALID: &str = "PartiallyInvalid";
/// Whether the version of the Gateway API is one that is served.
pub(crate) const SUPPORTED_VERSION: &str = "SupportedVersion";
/// Whether an older route carries the traffic of a listener in place of this one; never False.
///
/// The Gateway API accepts every route of a TCP or UDP listener, and every TLSRoute of a host name, and lets only the
/// oldest carry traffic; without this type the others would look as if they did.
pub const SUPERSEDED: &str = "guideway.dev/Superseded";

/// Whether the traffic of a Gateway, ListenerSet or route is free of diagnosed problems.
///
/// The Gateway API's conditions describe the configuration; this one describes the traffic.
pub const HEALTHY: &str = "guideway.dev/Healthy";

/// Whether a listener, Gateway or policy uses the current versions of its Secrets and ConfigMaps; never True.
pub const UP_TO_DATE: &str = "guideway.dev/UpToDate";

/// Whether a route's new TCP connections survive the loss of their node. A route that asks for mode Proxy does not have it.
pub const SURVIVES_NODE_LOSS: &str = "guideway.dev/SurvivesNodeLoss";

/// Whether a forwarded route has open connections in the proxy, which would not survive their node; never False.
pub const PROXIED_CONNECTIONS: &str = "guideway.dev/ProxiedConnections";

/// Whether a Service has a selector but no EndpointSlice, and so no endpoints; never False.
///
/// Guideway does not select pods. A Service's endpoints come from the EndpointSlices labelled with its name.
pub(crate) const NO_ENDPOINT_SLICES: &str = "guideway.dev/NoEndpointSlices";

/// Whether a Service of type LoadBalancer is served at all its addresses and ports.
pub const LOAD_BALANCER_READY: &str = "guideway.dev/LoadBalancerReady";
/// Condition type of a mirrored Service with `externalTrafficPolicy: Local`: its pods see their clients' addresses.
pub const CLIENT_ADDRESS_PRESERVED: &str = "guideway.dev/ClientAddressPreserved";
/// Whether a node announces a floating address.
pub(crate) const ANNOUNCED: &str = "Announced";
/// Whether a floating address would survive the loss of a node, and no live node has a problem with it.
pub(crate) const FAILOVER_READY: &str = "FailoverReady";

/// Maximum conditions per list; excess conditions of other writers are dropped.
const CONDITIONS: usize = 8;
/// The schema's limit on message length; longer messages are truncated.
const MESSAGE_BYTES: usize = 32_768;
/// Maximum items that a message lists.
const MAX_LISTED: usize = 8;

/// A derived condition, without its transition time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Derived {
    pub(crate) condition_type: &'static str,
    pub(crate) status: ConditionStatus,
    pub(crate) reason: &'static str,
    /// The stored text, whose wording is fixed for each cluster level.
    pub(crate) message: String,
    /// For the list of problems, which derives the condition again when it is read.
    pub(crate) explanation: Option<Explanation>,
}

impl Derived {
    /// A condition with status True.
    pub(crate) fn holds(condition_type: &'static str, reason: &'static str, message: impl Into<String>) -> Derived {
        Derived {
            condition_type,
            status: ConditionStatus::True,
            reason,
            message: message.into(),
            explanation: None,
        }
    }

    /// A condition with status False.
    pub(crate) fn fails(condition_type: &'static str, reason: &'static str, message: impl Into<String>) -> Derived {
        Derived {
            status: ConditionStatus::False,
            ..Derived::holds(condition_type, reason, message)
        }
    }

    /// A condition with status Unknown.
    pub(crate) fn unknown(condition_type: &'static str, reason: &'static str, message: impl Into<String>) -> Derived {
        Derived {
            status: ConditionStatus::Unknown,
            ..Derived::holds(condition_type, reason, message)
        }
    }

    /// A condition with status False, whose message is a cause and a remedy.
    pub(crate) fn fails_with(condition_type: &'static str, reason: &'static str, explanation: Explanation) -> Derived {
        Derived::fails(condition_type, reason, explanation.to_string()).explained(explanation)
    }

    pub(crate) fn explained(self, explanation: impl Into<Option<Explanation>>) -> Derived {
        Derived {
            explanation: explanation.into(),
            ..self
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

/// The observed generation and time to stamp on conditions.
#[derive(Clone, Copy, Debug)]
pub struct Stamp {
    /// `metadata.generation` of the object.
    pub generation: i64,
    /// The state's time.
    pub now: Timestamp,
}

/// The derived conditions, then those of `previous` whose type is not in `own`. A derived condition keeps its time
/// unless its status flips.
pub(crate) fn merge(previous: &[Condition], own: &[&str], derived: Vec<Derived>, stamp: Stamp) -> Vec<Condition> {
    let mut merged: Vec<Condition> = derived
        .into_iter()
        .map(|derived| {
            let before = previous
                .iter()
                .find(|before| before.condition_type == derived.condition_type);
            let unflipped = before.filter(|before| before.status == derived.status);
            Condition {
                condition_type: derived.condition_type.to_owned(),
                status: derived.status,
                observed_generation: stamp.generation,
                last_transition_time: unflipped.map_or(stamp.now, |before| before.last_transition_time),
                reason: derived.reason.to_owned(),
                message: bounded(derived.message),
            }
        })
        .collect();
    let foreign = previous
        .iter()
        .filter(|before| !own.contains(&before.condition_type.as_str()));
    merged.extend(foreign.cloned());
    merged.truncate(CONDITIONS);
    merged
}

fn bounded(mut message: String) -> String {
    let mut end = message.len().min(MESSAGE_BYTES);
    while !message.is_char_boundary(end) {
        end -= 1;
    }
    message.truncate(end);
    message
}

/// Restores the conditions with a type in `own` from `stored`, because users cannot write them.
pub(crate) fn keep_owned_conditions(stored: &[Condition], own: &[&str], written: &mut Vec<Condition>) {
    let is_own = |condition: &Condition| own.contains(&condition.condition_type.as_str());
    written.retain(|condition| !is_own(condition));
    written.splice(0..0, stored.iter().filter(|condition| is_own(condition)).cloned());
}

/// The Gateway API's default conditions for an object that no controller has reconciled.
pub fn waiting(condition_types: &[&str]) -> Vec<Condition> {
    condition_types
        .iter()
        .map(|condition_type| Condition {
            condition_type: (*condition_type).to_owned(),
            status: ConditionStatus::Unknown,
            observed_generation: 0,
            last_transition_time: Timestamp::default(),
            reason: "Pending".to_owned(),
            message: "Waiting for controller".to_owned(),
        })
        .collect()
}

/// Joins the first few items with `between`, and summarizes the rest.
pub fn enumerate<T: Display>(items: &[T], between: &str) -> String {
    let mut text = String::new();
    for (position, item) in items.iter().take(MAX_LISTED).enumerate() {
        if position > 0 {
            text.push_str(between);
        }
        text.push_str(&item.to_string());
    }
    if let Some(more) = items.len().checked_sub(MAX_LISTED).filter(|more| *more > 0) {
        text.push_str(&format!("{between}and {more} more"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64, generation: i64) -> Stamp {
        Stamp {
            generation,
            now: Timestamp { unix_seconds: seconds },
        }
    }

    #[test]
    fn transition_time_changes_only_with_status() {
        let own = [ACCEPTED];
        let first = merge(&[], &own, vec![Derived::holds(ACCEPTED, "Accepted", "a")], at(10, 1));
        let second = merge(&first, &own, vec![Derived::holds(ACCEPTED, "Other", "b")], at(20, 2));
        assert_eq!(second[0].last_transition_time.unix_seconds, 10);
        assert_eq!(second[0].observed_generation, 2);
        assert_eq!(second[0].message, "b");
        let third = merge(&second, &own, vec![Derived::fails(ACCEPTED, "Invalid", "c")], at(30, 2));
        assert_eq!(third[0].last_transition_time.unix_seconds, 30);
    }

    #[test]
    fn merge_keeps_foreign_and_drops_stale_conditions() {
        let mut previous = waiting(&["example.com/Theirs", SUPERSEDED, ACCEPTED]);
        previous[0].reason = "Kept".to_owned();
        let own = [ACCEPTED, SUPERSEDED];
        let merged = merge(
            &previous,
            &own,
            vec![Derived::holds(ACCEPTED, "Accepted", "")],
            at(1, 1),
        );
        let types: Vec<_> = merged
            .iter()
            .map(|condition| condition.condition_type.as_str())
            .collect();
        assert_eq!(types, [ACCEPTED, "example.com/Theirs"]);
        assert_eq!(merged[1].reason, "Kept");
    }

    #[test]
    fn users_cannot_write_owned_conditions() {
        let stored = merge(&[], &[], vec![Derived::holds(ACCEPTED, "Accepted", "")], at(5, 1));
        let mut written = waiting(&["example.com/Theirs", ACCEPTED]);
        keep_owned_conditions(&stored, &[ACCEPTED], &mut written);
        assert_eq!(written[0], stored[0]);
        assert_eq!(written[1].condition_type, "example.com/Theirs");
        assert_eq!(written.len(), 2);
    }

    #[test]
    fn lists_are_bounded() {
        let items: Vec<u32> = (1..=10).collect();
        assert_eq!(enumerate(&items, ", "), "1, 2, 3, 4, 5, 6, 7, 8, and 2 more");
        assert_eq!(enumerate(&items[..8], ", "), "1, 2, 3, 4, 5, 6, 7, 8");
        assert_eq!(enumerate(&items[..0], ", "), "");
        let previous = waiting(&["a/1", "a/2", "a/3", "a/4", "a/5", "a/6", "a/7", "a/8"]);
        let merged = merge(
            &previous,
            &[ACCEPTED],
            vec![Derived::holds(ACCEPTED, "Accepted", "")],
            at(1, 1),
        );
        assert_eq!(merged.len(), 8);
        assert_eq!(merged[0].condition_type, ACCEPTED);
    }
}
