//! A kind's schema, compiled for validation: types, fields and constraints on single values.

mod check;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::inlined;
use crate::format;
use crate::kind::Kind;

pub(crate) use self::check::Unknown;

/// Shape of one value.
#[derive(Debug)]
pub(crate) enum Shape {
    Object(BTreeMap<String, Field>),
    Map {
        values: Box<Shape>,
        max: usize,
    },
    List(List),
    Text(Text),
    Integer {
        min: i64,
        max: i64,
    },
    Boolean,
    IntegerOrText,
    /// Not validated.
    Any,
}

/// One field of an object.
#[derive(Debug)]
pub(crate) struct Field {
    shape: Shape,
    required: bool,
    default: Option<Value>,
}

/// A homogeneous list.
#[derive(Debug)]
pub(crate) struct List {
    entries: Box<Shape>,
    min: usize,
    max: usize,
    /// The fields that form an entry's key; empty if duplicates are allowed.
    keys: Vec<String>,
}

/// A string.
#[derive(Debug)]
pub(crate) struct Text {
    min: usize,
    max: usize,
    pattern: Option<&'static str>,
    format: Option<TextFormat>,
    /// The allowed values; empty for free text.
    allowed_values: Vec<String>,
}

/// The format of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextFormat {
    /// RFC 3339.
    Time,
    /// Address without port.
    Ip,
    /// Base64; redacted in errors.
    Bytes,
    /// Any string; redacted in errors.
    Hidden,
}

static SHAPES: LazyLock<BTreeMap<Kind, Shape>> =
    LazyLock::new(|| Kind::all().map(|kind| (kind, Shape::compile(&inlined(kind)))).collect());

impl Shape {
    /// Shape of an object of `kind`, without `apiVersion` and `kind`.
    pub(crate) fn of(kind: Kind) -> &'static Shape {
        SHAPES.get(&kind).unwrap_or(&Shape::Any)
    }

    /// Shape of a field of an object.
    pub(crate) fn field(&self, name: &str) -> Option<&Shape> {
        match self {
            Shape::Object(fields) => fields.get(name).map(|field| &field.shape),
            _ => None,
        }
    }

    fn compile(schema: &Value) -> Shape {
        if schema.get("format").is_some_and(|format| format == "int-or-string") {
            return Shape::IntegerOrText;
        }
        match schema.get("type").and_then(Value::as_str) {
            Some("object") => Shape::compile_object(schema),
            Some("array") => Shape::List(List {
                entries: Box::new(schema.get("items").map_or(Shape::Any, Shape::compile)),
                min: bound(schema, "minItems", 0),
                max: bound(schema, "maxItems", usize::MAX),
                keys: strings(schema, "x-kubernetes-list-map-keys"),
            }),
            Some("string") => Shape::Text(Text {
                min: bound(schema, "minLength", 0),
                max: bound(schema, "maxLength", usize::MAX),
                pattern: schema.get("pattern").and_then(Value::as_str).and_then(format::known),
                format: schema.get("format").and_then(Value::as_str).and_then(TextFormat::known),
                allowed_values: strings(schema, "enum"),
            }),
            Some("integer") => Shape::Integer {
                min: schema.get("minimum").and_then(Value::as_i64).unwrap_or(i64::MIN),
                max: schema
                    .get("maximum")
                    .and_then(Value::as_i64)
                    .unwrap_or(match schema.get("format") {
                        Some(format) if format == "int32" => i64::from(i32::MAX),
                        _ => i64::MAX,
                    }),
            },
            Some("boolean") => Shape::Boolean,
            _ => Shape::Any,
        }
    }

    fn compile_object(schema: &Value) -> Shape {
        if let Some(Value::Object(properties)) = schema.get("properties") {
            let required = strings(schema, "required");
            let fields = properties.iter().map(|(name, schema)| {
                let field = Field {
                    shape: Shape::compile(schema),
                    required: required.contains(name),
                    default: schema.get("default").cloned(),
                };
                (name.clone(), field)
            });
            return Shape::Object(fields.collect());
        }
        match schema.get("additionalProperties") {
            Some(values @ Value::Object(_)) => Shape::Map {
                values: Box::new(Shape::compile(values)),
                max: bound(schema, "maxProperties", usize::MAX),
            },
            _ => Shape::Any,
        }
    }
}

impl TextFormat {
    fn known(name: &str) -> Option<TextFormat> {
        match name {
            "date-time" => Some(TextFormat::Time),
            "ip" => Some(TextFormat::Ip),
            "byte" => Some(TextFormat::Bytes),
            "password" => Some(TextFormat::Hidden),
            _ => None,
        }
    }
}

fn bound(schema: &Value, key: &str, otherwise: usize) -> usize {
    schema
        .get(key)
        .and_then(Value::as_u64)
        .and_then(|bound| usize::try_from(bound).ok())
        .unwrap_or(otherwise)
}

fn strings(schema: &Value, key: &str) -> Vec<String> {
    schema
        .get(key)
        .and_then(Value::as_array)
        .map_or_else(Vec::new, |entries| {
            entries.iter().filter_map(Value::as_str).map(str::to_owned).collect()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects the paths of unvalidated values, and of patterns without a description.
    fn gaps(shape: &Shape, schema: &Value, path: &str, found: &mut Vec<String>) {
        match shape {
            Shape::Object(fields) => {
                for (name, field) in fields {
                    gaps(
                        &field.shape,
                        &schema["properties"][name],
                        &format!("{path}.{name}"),
                        found,
                    );
                }
            }
            Shape::Map { values, .. } => gaps(values, &schema["additionalProperties"], &format!("{path}[*]"), found),
            Shape::List(list) => gaps(&list.entries, &schema["items"], &format!("{path}[]"), found),
            Shape::Text(text) if text.pattern.is_none() && schema.get("pattern").is_some() => {
                found.push(format!("{path} pattern"));
            }
            Shape::Any => found.push(path.to_owned()),
            Shape::Text(_) | Shape::Integer { .. } | Shape::Boolean | Shape::IntegerOrText => {}
        }
    }

    #[test]
    fn everything_except_field_sets_is_validated() {
        for kind in Kind::all() {
            let mut found = Vec::new();
            gaps(Shape::of(kind), &inlined(kind), "", &mut found);
            assert_eq!(found, [".metadata.managedFields[].fieldsV1"], "{kind:?}");
        }
    }
}
