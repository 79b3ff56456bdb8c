//! core/v1 ResourceQuota: limits on what a namespace may store and use.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::IntOrString;
use super::rules::Rules;
use crate::meta::{ObjectMeta, is_default};
use crate::quota::{Measure, RuntimeMeasure};
use crate::validation::FieldErrors;

/// core/v1 ResourceQuota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourceQuota {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    #[serde(default)]
    pub spec: ResourceQuotaSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: ResourceQuotaStatus,
}

/// `spec` of a ResourceQuota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceQuotaSpec {
    /// Limits by resource: `count/PLURAL.GROUP`, `services`, `services.loadbalancers`, `secrets`, `configmaps`,
    /// `guideway.dev/objects`, `guideway.dev/bytes`, `guideway.dev/plan-size`, `guideway.dev/range-ports`,
    /// `guideway.dev/addresses` and `guideway.dev/flows`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub hard: BTreeMap<String, IntOrString>,
}

/// `status` of a ResourceQuota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceQuotaStatus {
    /// The limits that are enforced.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hard: BTreeMap<String, String>,
    /// How much of each is in use. Omits `guideway.dev/flows`, which each node counts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<String, String>,
}

impl ResourceQuota {
    /// Each limit that is enforced on writes, with its name in `spec.hard`.
    pub fn limits(&self) -> impl Iterator<Item = (&String, Measure, u64)> {
        let hard = self.spec.hard.iter();
        hard.filter_map(|(name, value)| Some((name, Measure::named(name)?, quantity(value)?)))
    }

    /// Its limit on addresses or flows, if it has one.
    pub fn runtime_limit(&self, measure: RuntimeMeasure) -> Option<u64> {
        quantity(self.spec.hard.get(measure.name())?)
    }
}

/// Whether a name in `spec.hard` has an effect.
fn is_known(name: &str) -> bool {
    Measure::named(name).is_some() || RuntimeMeasure::ALL.iter().any(|measure| measure.name() == name)
}

/// A whole number with an optional suffix of Kubernetes' quantities.
fn quantity(value: &IntOrString) -> Option<u64> {
    match value {
        IntOrString::Int(number) => u64::try_from(*number).ok(),
        IntOrString::String(text) => crate::quantity::quantity(text).ok(),
    }
}

impl Rules for ResourceQuota {
    /// Kubernetes' clients read quantities as strings.
    fn fill_defaults(&mut self) {
        for value in self.spec.hard.values_mut() {
            if let IntOrString::Int(number) = value {
                *value = IntOrString::String(number.to_string());
            }
        }
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        for (name, value) in &self.spec.hard {
            if let IntOrString::String(text) = value
                && is_known(name)
                && quantity(value).is_none()
            {
                errors.invalid_text(
                    format!("spec.hard[{name}]"),
                    text,
                    "must be a whole number such as 10, 5k or 64Mi",
                );
            }
        }
        if self.runtime_limit(RuntimeMeasure::Flows) == Some(0) {
            let field = format!("spec.hard[{}]", RuntimeMeasure::Flows.name());
            errors.invalid_text(
                field,
                "0",
                "must be at least 1; to serve nothing, delete the namespace's routes",
            );
        }
    }

    fn warnings(&self) -> Vec<String> {
        let unknown = self.spec.hard.keys().filter(|name| !is_known(name));
        let warning = |name| {
            format!(
                "spec.hard[{name}]: has no effect, because nothing of that name is counted; limit a stored kind with \
                 count/PLURAL.GROUP, such as count/tcproutes.gateway.networking.k8s.io"
            )
        };
        unknown.map(warning).collect()
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
