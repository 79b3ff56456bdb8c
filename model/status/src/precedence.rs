//! The traffic policies of a listener or a backend, in order of precedence.

use guideway_resources::inheritance::{Merged, TrafficPolicy};
use guideway_resources::level;
use guideway_resources::object::ObjectKey;

use crate::targeting::of_target;
use crate::view::StateView;

/// Policies from the most to the least specific, and those of one target from the oldest to the youngest.
#[derive(Debug)]
pub struct Precedence<'a, P> {
    /// Every policy.
    pub policies: Vec<&'a P>,
    /// How many of them apply, if one hides the rest.
    applying: Option<usize>,
}

impl<P> Default for Precedence<'_, P> {
    fn default() -> Self {
        Precedence {
            policies: Vec::new(),
            applying: None,
        }
    }
}

impl<'a, P: TrafficPolicy> Precedence<'a, P> {
    /// Appends the policies of the whole `target`, or of exactly this `section`.
    pub(crate) fn then(mut self, state: &'a dyn StateView, target: &ObjectKey, section: Option<&str>) -> Self {
        let start = self.policies.len();
        self.policies
            .extend(of_target(state, P::KIND, target, section).filter_map(P::of));
        let added = &self.policies[start..];
        if state.level() < level::INHERITANCE && !added.is_empty() {
            self.applying = Some(1);
        } else if !added.iter().all(|policy| policy.inherits()) {
            self.applying.get_or_insert(self.policies.len());
        }
        self
    }

    /// The settings in force; `None` if there is no policy.
    pub fn merged(&self) -> Option<Merged<'a, P>> {
        Merged::of(self.policies.iter().copied().take(self.applying.unwrap_or(usize::MAX)))
    }
}

/// A setting of a policy that is not in force because of an older policy with the same target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The setting, and the policy whose value is ignored.
    pub ignored: (&'static str, ObjectKey),
    /// The older policy.
    pub winner: ObjectKey,
    /// Whether the older policy has the same setting. Otherwise it has one that cannot be combined with it.
    pub is_duplicate: bool,
}

/// The conflicts among the policies of the whole `target`, or of exactly this `section`.
pub(crate) fn conflicts<P: TrafficPolicy>(
    state: &dyn StateView,
    target: &ObjectKey,
    section: Option<&str>,
) -> Vec<Conflict> {
    let policies = Precedence::<P>::default().then(state, target, section).policies;
    let Some(merged) = Merged::of(policies.iter().copied()).filter(|_| policies.len() > 1) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for (place, policy) in policies.iter().copied().enumerate() {
        for setting in policy.settings() {
            let source = merged.source(setting);
            if source.is_some_and(|source| std::ptr::eq(source, policy)) {
                continue;
            }
            let excludes = |older: &&P| Merged::of([*older, policy]).is_some_and(|both| both.source(setting).is_none());
            let winner = source.or_else(|| policies[..place].iter().copied().find(excludes));
            found.push(Conflict {
                ignored: (setting, policy.key()),
                winner: winner.unwrap_or(policies[0]).key(),
                is_duplicate: source.is_some(),
            });
        }
    }
    found
}
