//! Parses an apply configuration: a partial object whose list items have unique keys.

use std::collections::BTreeSet;
use std::fmt::Write;

use guideway_state::command::Part;
use serde_json::{Map, Value};

use super::defaults::default_atomic_values;
use super::layout::{Atomic, Layout, StructFields};
use super::prune::without_null;

/// Maximum unknown fields to report as errors or warnings.
const MAX_UNKNOWN_FIELDS: usize = 100;

/// An apply configuration, restricted to the requested subresource. Nulls and unknown fields are removed, and atomic
/// values are defaulted.
#[derive(Debug, PartialEq)]
pub(crate) struct Config {
    /// The applied fields.
    pub(crate) value: Value,
    /// Paths of fields that the kind does not have; they were dropped.
    pub(crate) unknown: Vec<String>,
}

/// A configuration that cannot be merged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    /// A value has the wrong type.
    #[error("{path}: expected {expected}, got {found}")]
    Type {
        path: String,
        expected: &'static str,
        found: &'static str,
    },
    /// A list item has no key.
    #[error("{path}: an item of this list must have {keys}")]
    NoKey {
        path: String,
        /// The names of the key fields.
        keys: String,
    },
    /// Two list items have the same key.
    #[error("{path}: duplicate entry for {key}")]
    Duplicate {
        /// Path of the second item.
        path: String,
        /// The duplicate key.
        key: String,
    },
}

impl Config {
    /// Parses a body, dropping fields that belong to the other subresource.
    pub(crate) fn read(body: Value, layout: &Layout, part: Part) -> Result<Config, ConfigError> {
        let mut value = part_of(without_null(body), part);
        let mut reader = Reader { unknown: Vec::new() };
        reader.check(&mut value, layout, &mut String::new())?;
        default_atomic_values(&mut value, layout);
        Ok(Config {
            value,
            unknown: reader.unknown,
        })
    }
}

/// Restricts an object to its main part or its status, plus identifying metadata. Removes `managedFields`.
pub(super) fn part_of(mut object: Value, part: Part) -> Value {
    if let Value::Object(fields) = &mut object {
        match part {
            Part::Main => {
                fields.shift_remove("status");
                if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
                    metadata.shift_remove("managedFields");
                }
            }
            Part::Status => {
                fields.retain(|name, _| ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str()));
                if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
                    metadata.retain(|name, _| ["name", "namespace"].contains(&name.as_str()));
                }
            }
        }
    }
    object
}

struct Reader {
    unknown: Vec<String>,
}

impl Reader {
    fn check(&mut self, value: &mut Value, layout: &Layout, path: &mut String) -> Result<(), ConfigError> {
        match (layout, value) {
            (Layout::Struct(fields) | Layout::Atomic(Atomic::Struct(fields)), Value::Object(found)) => {
                self.check_struct(found, fields, path)
            }
            (Layout::Map(values), Value::Object(entries)) => entries
                .iter_mut()
                .try_for_each(|(key, value)| within(path, &format!("[{key}]"), |path| self.check(value, values, path))),
            (Layout::Keyed(_, items), Value::Array(found)) => {
                unique(found, layout, path)?;
                self.check_items(found, items, path)
            }
            (Layout::Set, Value::Array(found)) => unique(found, layout, path),
            (Layout::Atomic(Atomic::List(items)), Value::Array(found)) => self.check_items(found, items, path),
            // Scalar types are checked when the merged object is decoded.
            (Layout::Atomic(Atomic::Any | Atomic::Scalar), _) => Ok(()),
            (layout, value) => Err(ConfigError::Type {
                path: path.clone(),
                expected: match layout {
                    Layout::Keyed(..) | Layout::Set | Layout::Atomic(Atomic::List(_)) => "array",
                    _ => "object",
                },
                found: type_name(value),
            }),
        }
    }

    fn check_struct(
        &mut self,
        found: &mut Map<String, Value>,
        fields: &StructFields,
        path: &mut String,
    ) -> Result<(), ConfigError> {
        found.retain(|name, _| {
            let known = fields.contains_key(name);
            if !known && self.unknown.len() < MAX_UNKNOWN_FIELDS {
                self.unknown.push(joined(path, name));
            }
            known
        });
        for (name, value) in found {
            if let Some(field) = fields.get(name) {
                let element = if path.is_empty() {
                    name.clone()
                } else {
                    format!(".{name}")
                };
                within(path, &element, |path| self.check(value, &field.layout, path))?;
            }
        }
        Ok(())
    }

    fn check_items(&mut self, items: &mut [Value], layout: &Layout, path: &mut String) -> Result<(), ConfigError> {
        items
            .iter_mut()
            .enumerate()
            .try_for_each(|(index, item)| within(path, &format!("[{index}]"), |path| self.check(item, layout, path)))
    }
}

fn unique(items: &[Value], layout: &Layout, path: &str) -> Result<(), ConfigError> {
    let mut seen = BTreeSet::new();
    for (index, item) in items.iter().enumerate() {
        let path = || format!("{path}[{index}]");
        let Some(element) = layout.item_element(item) else {
            return Err(ConfigError::NoKey {
                path: path(),
                keys: match layout {
                    Layout::Keyed(keys, _) => {
                        let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
                        names.join(" or ")
                    }
                    _ => "a scalar value".to_owned(),
                },
            });
        };
        let key = element.to_string();
        if !seen.insert(element) {
            return Err(ConfigError::Duplicate { path: path(), key });
        }
    }
    Ok(())
}

fn joined(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

fn within<T>(path: &mut String, element: &str, inside: impl FnOnce(&mut String) -> T) -> T {
    let length = path.len();
    // Writing to a String does not fail.
    write!(path, "{element}").unwrap_or_default();
    let result = inside(path);
    path.truncate(length);
    result
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
