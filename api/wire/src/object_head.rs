//! The fields that identify an object of any kind.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// The type and the metadata of an object that the API has sent.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectHead {
    pub api_version: String,
    pub kind: String,
    pub metadata: HeadMetadata,
}

/// The identifying fields of `ObjectMeta`. One that is absent is empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeadMetadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    pub labels: BTreeMap<String, String>,
}

impl ObjectHead {
    /// Empty for a value that is no object.
    pub fn of(object: &Value) -> ObjectHead {
        ObjectHead::deserialize(object).unwrap_or_default()
    }

    /// The API group; empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// Such as `backend/db`.
    pub fn short_reference(&self) -> String {
        format!("{}/{}", self.kind.to_lowercase(), self.metadata.name)
    }
}
