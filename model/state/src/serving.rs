//! Whether routes serve their clients, and what a change stops.
//!
//! Write warnings, rollouts, statistics and metrics all use these functions, so they cannot disagree. None of them compiles a plan.

mod affected;
mod certificates;
mod coalescing;
mod firewall;
mod frontends;
mod in_force;
mod leftovers;
mod losses;
mod obstacles;
mod overrides;
mod overview;
mod route;
mod wildcards;

use guideway_plan::Explanation;
use guideway_plan::diagnosis::Cause;
pub use guideway_status::healthy::ENDPOINTS_DOWN;

pub use self::affected::{created_between, routes_using};
pub use self::firewall::{is_forwarded_from_start, may_be_forwarded, unfiltered_routes};
pub use self::frontends::removed_frontends;
pub use self::in_force::{Settings, Sources, Subject, settings_along, settings_of, values_of};
pub use self::leftovers::leftovers;
pub use self::losses::ChangeEffect;
pub use self::obstacles::{Obstacle, obstacles};
pub(crate) use self::overview::{Located, located};
pub use self::overview::{Problems, object_problems, problems};
pub(crate) use self::route::refuses_all;
pub use self::route::{connect_targets, diagnosed_causes, pending_step, route_name, route_problems, subjects};
pub use self::wildcards::{TakenName, taken_names};

/// A reason why clients are not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// In CamelCase, like that of a condition.
    pub reason: String,
    /// The cause and the remedy.
    pub explanation: Explanation,
    /// Whether no client can be served.
    pub is_down: bool,
    /// Whether it comes from probes or traffic, and so may outlast its cause.
    pub is_observed: bool,
    /// The revision whose confirmation dismisses it.
    pub revision: Option<u64>,
}

impl Problem {
    /// Whether a service that works can have it: a port scanner brings it about, or a removal that the user has written.
    pub(crate) fn may_be_harmless(&self) -> bool {
        let mut of_scanners = Cause::ALL.into_iter().filter(|cause| cause.is_of_scanners());
        self.reason == "FrontendRemoved" || of_scanners.any(|cause| cause.reason() == self.reason)
    }

    fn degraded(reason: &str, explanation: Explanation) -> Problem {
        Problem {
            reason: reason.to_owned(),
            explanation,
            is_down: false,
            is_observed: false,
            revision: None,
        }
    }

    fn down(reason: &str, explanation: Explanation) -> Problem {
        Problem {
            is_down: true,
            ..Problem::degraded(reason, explanation)
        }
    }
}

#[cfg(test)]
mod tests;
