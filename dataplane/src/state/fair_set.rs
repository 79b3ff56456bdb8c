//! Bounded sets that namespaces share: the endpoints to probe early, and the listeners that have been warned about.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use guideway_accounting::Shares;
use guideway_plan::health::CheckTarget;
use guideway_plan::plan::ListenerName;

/// A set of which each namespace has a share.
#[derive(Debug)]
pub(crate) struct FairSet<T> {
    pub(crate) members: BTreeSet<T>,
    shares: Shares,
}

impl<T: Ord> FairSet<T> {
    fn new(resource: &'static str, per_namespace: usize) -> FairSet<T> {
        FairSet {
            members: BTreeSet::new(),
            shares: Shares::new(resource, per_namespace),
        }
    }

    /// Whether `member` is new and within the namespace's share.
    pub(super) fn insert(&mut self, namespace: &str, member: T) -> bool {
        !self.members.contains(&member) && self.shares.take(namespace) && self.members.insert(member)
    }
}

/// Maximum pending suspects of one namespace. Further endpoints are probed at their usual interval.
const SUSPECTS: usize = 256;

impl Default for FairSet<CheckTarget> {
    fn default() -> Self {
        FairSet::new("suspects", SUSPECTS)
    }
}

/// The listeners already warned about for an idle timeout that closes sessions with TCP keepalive.
#[derive(Debug)]
pub(crate) struct IdleWarnings(Mutex<FairSet<ListenerName>>);

impl Default for IdleWarnings {
    fn default() -> IdleWarnings {
        IdleWarnings(Mutex::new(FairSet::new("idle_warnings", IdleWarnings::MOST)))
    }
}

impl IdleWarnings {
    /// Beyond this many listeners of one namespace, no more warnings are logged for it.
    const MOST: usize = 4096;

    /// Logs the warning once per listener.
    pub(crate) fn warn(&self, listener: &ListenerName, idle: Duration) {
        if !self.is_first(listener) {
            return;
        }
        let ListenerName {
            namespace,
            gateway,
            listener,
        } = listener;
        tracing::warn!(
            "listener {namespace}/{gateway}/{listener}: the idle timeout of {idle:?} is closing sessions whose clients send TCP keepalive probes; probes carry no data, so they do not reset it. Raise the idle timeout in the ClientTrafficPolicy or BackendTrafficPolicy above the protocol's longest idle period"
        );
    }

    fn is_first(&self, listener: &ListenerName) -> bool {
        let mut warned = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        warned.insert(&listener.namespace, listener.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_listener_is_warned_about_once() {
        let warnings = IdleWarnings::default();
        let name = |listener: &str| ListenerName {
            namespace: "default".into(),
            gateway: "edge".into(),
            listener: listener.into(),
        };
        assert!(warnings.is_first(&name("one")) && warnings.is_first(&name("two")));
        assert!(!warnings.is_first(&name("one")) && !warnings.is_first(&name("two")));
    }

    #[test]
    fn one_namespace_does_not_use_up_the_warnings() {
        let warnings = IdleWarnings::default();
        let is_first = |namespace: &str, number: usize| {
            warnings.is_first(&ListenerName {
                namespace: namespace.into(),
                gateway: "edge".into(),
                listener: number.to_string(),
            })
        };
        assert_eq!(
            (0..).find(|number| !is_first("greedy", *number)),
            Some(IdleWarnings::MOST)
        );
        assert!(is_first("calm", 0));
    }
}
