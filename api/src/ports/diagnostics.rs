//! The nodes' parts of a support bundle. These types are the body of `GET /support-bundle`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One member's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDiagnostics {
    /// The node's name.
    pub name: String,
    /// Empty if there is an `error`.
    #[serde(flatten)]
    pub contents: DiagnosticFiles,
    /// Why the node did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The text files that a node has collected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosticFiles {
    /// Contents by relative path.
    pub files: BTreeMap<String, String>,
    /// Why a file could not be collected, by relative path.
    pub missing: BTreeMap<String, String>,
}
