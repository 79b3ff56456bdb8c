//! Wire types of `Table`, in which `kubectl get` and `guideway get` receive a list.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object_head::ObjectHead;

/// An entry of `columnDefinitions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ColumnDefinition {
    pub name: String,
    /// The OpenAPI type of its cells.
    #[serde(rename = "type")]
    pub cell_type: String,
    /// [`NAME_FORMAT`], or empty.
    pub format: String,
    pub description: String,
    /// Above 0 for a column that only `-o wide` shows.
    pub priority: u8,
}

/// The `format` of the column with the objects' names.
pub const NAME_FORMAT: &str = "name";

/// An entry of `rows`, as a client reads it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Row {
    pub cells: Vec<Value>,
    pub object: ObjectHead,
}

impl Row {
    /// Empty for a value that is no row.
    pub fn of(row: &Value) -> Row {
        Row::deserialize(row).unwrap_or_default()
    }
}
