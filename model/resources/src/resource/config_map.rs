//! core/v1 ConfigMap: text and bytes, such as a bundle of certificate authorities.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Blob;
use super::data::{check_immutable, check_keys, check_size};
use super::rules::Rules;
use crate::meta::ObjectMeta;
use crate::validation::FieldErrors;

/// core/v1 ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigMap {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Text, by key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// Binary data, by key; keys must not also be in `data`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub binary_data: BTreeMap<String, Blob>,
    /// Whether the data is immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable: Option<bool>,
}

impl Rules for ConfigMap {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_keys(self.data.keys(), "data", errors);
        check_keys(self.binary_data.keys(), "binaryData", errors);
        for key in self.binary_data.keys().filter(|key| self.data.contains_key(*key)) {
            errors.duplicate(
                format!("binaryData[{key}]"),
                format_args!("{key:?} is a key of data too"),
            );
        }
        let text: usize = self.data.values().map(String::len).sum();
        let bytes: usize = self.binary_data.values().map(|value| value.0.len()).sum();
        check_size(text + bytes, errors);
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        let fields = [
            ("data", self.data == old.data),
            ("binaryData", self.binary_data == old.binary_data),
        ];
        check_immutable(old.immutable, self.immutable, &fields, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        (&self.data, &self.binary_data, self.immutable) == (&other.data, &other.binary_data, other.immutable)
    }
}
