//! Port ranges: one listener on consecutive ports.

use serde_json::Value;

use crate::resource::PolicyTarget;
use crate::settings::PortRange;
use crate::validation::Faults;

impl PortRange {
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
