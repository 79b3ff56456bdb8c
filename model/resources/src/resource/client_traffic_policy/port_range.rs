//! Port ranges: one listener on consecutive ports.

use serde_json::Value;

use crate::resource::PolicyTarget;
use crate::settings::PortRange;
use crate::validation::FieldErrors;

impl PortRange {
    pub(super) fn check(self, path: &str, targets: &[PolicyTarget], errors: &mut FieldErrors) {
        let (field, end) = (format!("{path}.end"), Value::from(self.end));
        if self.end <= self.start {
            errors.invalid(field, &end, format_args!("must be greater than start, {}", self.start));
        } else if self.ports().len() > PortRange::MAX_FORWARDED {
            let rule = format!(
                "a range may have {} ports, or {} if it is forwarded in the kernel; split it over several listeners",
                PortRange::MAX_PROXIED,
                PortRange::MAX_FORWARDED
            );
            errors.invalid(field, &end, rule);
        }
        for (index, target) in targets.iter().enumerate() {
            if target.section_name.is_none() {
                errors.required(
                    format!("spec.targetRefs[{index}].sectionName"),
                    format_args!("must name the listener that gets {path}"),
                );
            }
        }
    }
}
