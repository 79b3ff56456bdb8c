//! Port ranges: one listener on consecutive ports.

use std::fmt;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::resource::policy::PolicyTarget;
use crate::validation::Faults;

/// Consecutive ports of one TCP or UDP listener. A session goes to the port of the endpoint that its client has dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortRange {
    /// The first port, which must be the listener's `port`.
    #[schemars(range(min = 1))]
    pub start: u16,
    /// The last port. A range has at most 1000 ports, or 10000 if its route is forwarded in the kernel.
    #[schemars(range(min = 1))]
    pub end: u16,
}

impl PortRange {
    /// The most ports of a proxied range. Each has a socket per worker and address.
    pub const MAX_PROXIED: usize = 1_000;
    /// The most ports of a range that is forwarded in the kernel.
    pub const MAX_FORWARDED: usize = 10_000;

    /// Its ports, both ends included.
    pub fn ports(self) -> RangeInclusive<u16> {
        self.start..=self.end
    }

    pub(super) fn check(self, path: &str, targets: &[PolicyTarget], faults: &mut Faults) {
        let (field, end) = (format!("{path}.end"), Value::from(self.end));
        if self.end <= self.start {
            faults.invalid(field, &end, format_args!("must be greater than start, {}", self.start));
        } else if self.ports().len() > PortRange::MAX_FORWARDED {
            let rule = format!(
                "a range may have {} ports, or {} if it is forwarded in the kernel; split it over several listeners",
                PortRange::MAX_PROXIED,
                PortRange::MAX_FORWARDED
            );
            faults.invalid(field, &end, rule);
        }
        for (index, target) in targets.iter().enumerate() {
            if target.section_name.is_none() {
                faults.required(
                    format!("spec.targetRefs[{index}].sectionName"),
                    format_args!("must name the listener that gets {path}"),
                );
            }
        }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.start, self.end)
    }
}
