//! Columns of `kubectl get`, kind by kind, and their cells. Columns of priority 1 are shown with `-o wide`.
//!
//! Cells are read from an object's JSON, as Kubernetes' printer columns are.

mod acme;
mod addresses;
mod age;
mod cells;
mod certificates;
mod health;
mod kinds;
mod kubernetes;
mod live;
mod rebalances;
mod revisions;
mod services;
mod survival;
mod traffic;

use guideway_wire::table::{ColumnDefinition, NAME_FORMAT};
use serde_json::{Value, json};

use crate::catalog::Resource;

pub(crate) use self::health::Current;

/// One column.
pub(crate) struct Column {
    name: &'static str,
    kind: CellType,
    description: &'static str,
    wide: bool,
    cell: fn(&Value) -> Value,
}

/// Type of a column's cells.
#[derive(Clone, Copy)]
enum CellType {
    Text,
    Name,
    Number,
}

/// `columnDefinitions` of a resource.
pub(crate) fn columns(resource: &Resource) -> Value {
    let define = |column: &Column| {
        let (kind, format) = match column.kind {
            CellType::Text => ("string", ""),
            CellType::Name => ("string", NAME_FORMAT),
            CellType::Number => ("integer", ""),
        };
        json!(ColumnDefinition {
            name: column.name.to_owned(),
            cell_type: kind.to_owned(),
            format: format.to_owned(),
            description: column.description.to_owned(),
            priority: u8::from(column.wide),
        })
    };
    kinds::columns(resource).iter().map(define).collect()
}

/// `cells` of one object's row.
pub(crate) fn cells(resource: &Resource, object: &Value) -> Value {
    kinds::columns(resource)
        .iter()
        .map(|column| (column.cell)(object))
        .collect()
}
