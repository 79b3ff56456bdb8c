//! Divides a CA's rate limit on new orders between the namespaces that share an account.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use guideway_plan::fair;

/// Let's Encrypt allows an account this many new orders in [`WINDOW`]; ACME has no way to ask a CA for its limits.
const MAX_ORDERS: usize = 300;
const WINDOW: Duration = Duration::from_secs(3 * 3600);

/// For each issuer, the start and the namespace of the orders in the window, oldest first.
#[derive(Default)]
pub(super) struct Budget(BTreeMap<String, VecDeque<(Instant, String)>>);

impl Budget {
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, orders| {
            orders.retain(|(start, _)| now < *start + WINDOW);
            !orders.is_empty()
        });
    }

    /// Counts an order if the namespace is within its share. The first four always are, since the CA may allow more.
    pub(super) fn take(&mut self, issuer: &str, namespace: &str, now: Instant) -> bool {
        let orders = self.0.entry(issuer.to_owned()).or_default();
        let held = orders.iter().filter(|(_, other)| other == namespace).count();
        let is_admitted = fair::admits(held, MAX_ORDERS.saturating_sub(orders.len()).max(1));
        if is_admitted {
            orders.push_back((now, namespace.to_owned()));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_orders_for_the_next() {
        let (mut budget, now) = (Budget::default(), Instant::now());
        let mut taken = |issuer, namespace| (0..1000).filter(|_| budget.take(issuer, namespace, now)).count();
        assert_eq!(
            [taken("ca", "a"), taken("ca", "b"), taken("other", "a")],
            [240, 48, 240]
        );
        budget.expire(now + WINDOW);
        assert!(budget.take("ca", "a", now + WINDOW));
    }
}
