//! Prints the Tables that the server returns, and the list of types.

use guideway_client::discovery::Resource;
use guideway_client::list::Listing;
use guideway_system::text::columns;
use guideway_wire::table::{ColumnDefinition, NAME_FORMAT, Row};
use serde_json::Value;

/// Which parts of a Table are printed.
pub(super) struct Layout {
    /// Also the columns with a priority above 0.
    pub(super) wide: bool,
    pub(super) headers: bool,
    /// A first column with the namespace.
    pub(super) namespaces: bool,
    /// The type before each name.
    pub(super) types: bool,
}

impl Layout {
    pub(super) fn render(&self, resource: &Resource, table: &Listing) -> String {
        let is_shown = |column: &ColumnDefinition| self.wide || column.priority == 0;
        let shown: Vec<(usize, &ColumnDefinition)> = table
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| is_shown(column))
            .collect();
        let has_namespace = self.namespaces && resource.namespaced;
        let mut rows: Vec<Vec<String>> = Vec::new();
        if self.headers {
            let names = shown.iter().map(|(_, column)| column.name.to_uppercase());
            rows.push(
                has_namespace
                    .then(|| "NAMESPACE".to_owned())
                    .into_iter()
                    .chain(names)
                    .collect(),
            );
        }
        for row in &table.items {
            let row = Row::of(row);
            let namespace = has_namespace.then(|| row.object.metadata.namespace.clone());
            let cells = shown.iter().map(|(index, column)| {
                let text = row.cells.get(*index).map(cell).unwrap_or_default();
                if self.types && column.format == NAME_FORMAT {
                    resource.reference(&text)
                } else {
                    text
                }
            });
            rows.push(namespace.into_iter().chain(cells).collect());
        }
        columns::aligned_rows(&rows, "")
    }
}

/// The types that can be listed.
pub(super) fn types(resources: &[Resource], headers: bool) -> String {
    let header = ["NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND"].map(str::to_owned);
    let rows = resources
        .iter()
        .filter(|resource| resource.supports("list"))
        .map(|resource| {
            [
                resource.plural.clone(),
                resource.short_names.join(","),
                resource.api_version(),
                resource.namespaced.to_string(),
                resource.kind.clone(),
            ]
        });
    let rows: Vec<[String; 5]> = headers.then_some(header).into_iter().chain(rows).collect();
    columns::aligned(&rows, "")
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
