//! The flag `-o` of the commands that print a table.

use clap::{Args, ValueEnum};
use serde::Serialize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table
    #[default]
    Table,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct OutputArg {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
}

impl Output {
    /// The value in this format; `None` for a table.
    pub(crate) fn document(self, value: &impl Serialize) -> Option<String> {
        let json = || serde_json::to_string_pretty(value).unwrap_or_default() + "\n";
        match self {
            Output::Table => None,
            Output::Json => Some(json()),
            // JSON is YAML too.
            Output::Yaml => Some(serde_saphyr::to_string(value).unwrap_or_else(|_| json())),
        }
    }

    /// Like [`Output::document`], for one of a stream of values: a line of JSON, or a YAML document with its marker.
    pub(crate) fn stream_item(self, value: &serde_json::Value) -> Option<String> {
        match self {
            Output::Json => Some(format!("{value}\n")),
            Output::Table | Output::Yaml => self.document(value).map(|yaml| format!("---\n{yaml}")),
        }
    }
}
