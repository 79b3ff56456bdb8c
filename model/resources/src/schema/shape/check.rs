//! Validates JSON against its shape, reporting every error.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;

use serde_json::{Map, Value};

use super::{Field, List, Shape, Text, TextFormat};
use crate::resource::Blob;
use crate::validation::FieldErrors;
use crate::{duration, format};

/// Paths of fields that the type does not have; those beyond [`MAX_UNKNOWN_FIELDS`] are not listed.
pub(crate) type Unknown = Vec<String>;

/// Maximum unknown fields to report; each becomes a cause or a `Warning:` header.
const MAX_UNKNOWN_FIELDS: usize = 100;

impl Shape {
    /// Checks `value`, found at `path`, and drops its `null` fields and the fields that the shape does not have.
    pub(crate) fn check(&self, value: &mut Value, path: &mut String, errors: &mut FieldErrors, unknown: &mut Unknown) {
        match (self, value) {
            (Shape::Object(fields), Value::Object(map)) => check_object(fields, map, path, errors, unknown),
            (Shape::Map { values, max }, Value::Object(map)) => {
                if map.len() > *max {
                    errors.too_many(path.as_str(), map.len(), *max);
                }
                for (key, value) in map {
                    if value.is_null() && matches!(**values, Shape::Text(_)) {
                        *value = Value::from("");
                    }
                    within(path, |path| {
                        join(path, key);
                        values.check(value, path, errors, unknown);
                    });
                }
            }
            (Shape::List(list), Value::Array(entries)) => check_list(list, entries, path, errors, unknown),
            (Shape::Text(text), Value::String(found)) => {
                text.normalize(found);
                text.check(found, path, errors);
            }
            (Shape::Text(text), value @ Value::Number(_)) if text.pattern == Some(format::DURATION_INPUT) => {
                errors.invalid(
                    path.as_str(),
                    value,
                    format_args!("must have a unit, such as {value}s or {value}ms"),
                );
            }
            (Shape::Integer { min, max }, value @ Value::Number(_)) => {
                check_integer(*min, *max, value, path, errors);
            }
            (Shape::Boolean, Value::Bool(_)) | (Shape::IntegerOrText, Value::String(_)) | (Shape::Any, _) => {}
            (Shape::IntegerOrText, value @ Value::Number(_)) => {
                check_integer(i64::from(i32::MIN), i64::from(i32::MAX), value, path, errors);
            }
            (shape, value) if shape.is_hidden() => errors.wrong_type_hidden(path.as_str(), shape.type_name(), value),
            (shape, value) => errors.wrong_type(path.as_str(), shape.type_name(), value),
        }
    }

    /// Whether errors must redact the value, because it is or should contain a sensitive string.
    fn is_hidden(&self) -> bool {
        match self {
            Shape::Text(text) => text.is_hidden(),
            Shape::Map { values, .. } => values.is_hidden(),
            Shape::List(list) => list.entries.is_hidden(),
            Shape::Object(_) | Shape::Integer { .. } | Shape::Boolean | Shape::IntegerOrText | Shape::Any => false,
        }
    }

    fn type_name(&self) -> &'static str {
        match self {
            Shape::Object(_) | Shape::Map { .. } => "object",
            Shape::List(_) => "array",
            Shape::Text(_) => "string",
            Shape::Integer { .. } => "integer",
            Shape::Boolean => "boolean",
            Shape::IntegerOrText => "integer or string",
            Shape::Any => "anything",
        }
    }
}

fn check_object(
    fields: &BTreeMap<String, Field>,
    map: &mut Map<String, Value>,
    path: &mut String,
    errors: &mut FieldErrors,
    unknown: &mut Unknown,
) {
    map.retain(|name, value| {
        if !fields.contains_key(name) {
            if unknown.len() < MAX_UNKNOWN_FIELDS {
                within(path, |path| {
                    join(path, name);
                    unknown.push(path.clone());
                });
            }
            return false;
        }
        !value.is_null()
    });
    for (name, field) in fields {
        within(path, |path| {
            join(path, name);
            match map.get_mut(name) {
                Some(value) => field.shape.check(value, path, errors, unknown),
                None if field.required => errors.required(path.as_str(), "must be set"),
                None => {}
            }
        });
    }
}

fn check_list(list: &List, entries: &mut [Value], path: &mut String, errors: &mut FieldErrors, unknown: &mut Unknown) {
    if entries.len() < list.min {
        errors.required(
            path.as_str(),
            format_args!("{} entries: must be at least {}", entries.len(), list.min),
        );
    }
    if entries.len() > list.max {
        // Entries beyond the limit are skipped, so an oversized list costs no more than a full one.
        errors.too_many(path.as_str(), entries.len(), list.max);
    }
    for (index, entry) in entries.iter_mut().take(list.max).enumerate() {
        within(path, |path| {
            join_index(path, index);
            list.entries.check(entry, path, errors, unknown);
        });
    }
    if !list.keys.is_empty() {
        check_keys(list, entries, path, errors);
    }
}

/// Entries of a keyed list must differ in their keys; an absent key counts with its default.
fn check_keys(list: &List, entries: &[Value], path: &mut String, errors: &mut FieldErrors) {
    let Shape::Object(fields) = &*list.entries else { return };
    let mut seen = BTreeMap::new();
    for (index, entry) in entries.iter().take(list.max).enumerate() {
        let key: Vec<String> = list
            .keys
            .iter()
            .map(|key| {
                let value = entry
                    .get(key)
                    .or_else(|| fields.get(key).and_then(|field| field.default.as_ref()));
                format!("{key} {}", value.unwrap_or(&Value::Null))
            })
            .collect();
        let key = key.join(", ");
        if let Some(first) = seen.get(&key) {
            within(path, |path| {
                let text = format!("{key} is that of {path}[{first}] too");
                join_index(path, index);
                errors.duplicate(path.as_str(), text);
            });
        } else {
            seen.insert(key, index);
        }
    }
}

fn check_integer(min: i64, max: i64, value: &Value, path: &str, errors: &mut FieldErrors) {
    match value.as_i64() {
        Some(number) if (min..=max).contains(&number) => {}
        None if value.is_f64() => errors.wrong_type(path, "integer", value),
        // Beyond i64, or out of bounds.
        Some(_) | None if min == i64::MIN => errors.invalid(path, value, format_args!("must be at most {max}")),
        Some(_) | None if max == i64::MAX => errors.invalid(path, value, format_args!("must be at least {min}")),
        Some(_) | None => errors.invalid(path, value, format_args!("must be between {min} and {max}")),
    }
}

impl Text {
    /// Rewrites a duration, DNS name or address into the form that is stored, which every supported version can read.
    fn normalize(&self, found: &mut String) {
        let normal = match (self.pattern, self.format) {
            (Some(format::DURATION_INPUT), _) => duration::canonical(found),
            (Some(format::DNS_NAME_INPUT), _) if format::matches(format::DNS_NAME_INPUT, found) => {
                let name = found.trim();
                Some(name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase())
            }
            (_, Some(TextFormat::Ip)) => single_address(found).map(str::to_owned),
            _ => None,
        };
        if let Some(normal) = normal {
            *found = normal;
        }
    }

    fn check(&self, found: &str, path: &str, errors: &mut FieldErrors) {
        if !self.allowed_values.is_empty() {
            if !self.allowed_values.iter().any(|value| value == found) {
                errors.not_supported(path, found, &self.allowed_values);
            }
            return;
        }
        let length = found.chars().count();
        if length > self.max {
            errors.too_long(path, length, self.max, "characters");
        } else if length < self.min {
            // An empty string also fails most patterns, so report only this error.
            errors.invalid_text(path, found, format_args!("must have at least {} characters", self.min));
        } else if self.pattern == Some(format::DURATION_INPUT) && !format::matches(format::DURATION, found) {
            errors.invalid_text(path, found, duration::RULE);
        } else if let Some(pattern) = self.pattern {
            format::check(pattern, found, path, errors);
        } else {
            self.check_format(found, path, errors);
        }
    }

    fn check_format(&self, found: &str, path: &str, errors: &mut FieldErrors) {
        match self.format {
            Some(TextFormat::Time) if found.parse::<jiff::Timestamp>().is_err() => {
                errors.invalid_text(path, found, "must be an RFC 3339 time such as 2026-01-31T12:00:00Z");
            }
            Some(TextFormat::Ip) if found.parse::<IpAddr>().is_err() => errors.invalid_text(
                path,
                found,
                "must be an IPv4 or IPv6 address without port or prefix length",
            ),
            Some(TextFormat::Bytes) if Blob::from_base64(found).is_none() => {
                errors.invalid_hidden(path, "must be base64 with padding (RFC 4648)");
            }
            Some(TextFormat::Time | TextFormat::Ip | TextFormat::Bytes | TextFormat::Hidden) | None => {}
        }
    }

    fn is_hidden(&self) -> bool {
        matches!(self.format, Some(TextFormat::Bytes | TextFormat::Hidden))
    }
}

/// Strips optional brackets or a single-host prefix length from an address.
fn single_address(text: &str) -> Option<&str> {
    let text = text.trim();
    let text = text
        .strip_suffix(if text.contains(':') { "/128" } else { "/32" })
        .unwrap_or(text);
    let text = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(text);
    text.parse::<IpAddr>().is_ok().then_some(text)
}

/// Runs `step`, then restores the path.
fn within(path: &mut String, step: impl FnOnce(&mut String)) {
    let length = path.len();
    step(path);
    path.truncate(length);
}

/// Adds a field to a path; a name that is not a plain word goes in brackets, as a key of a map.
fn join(path: &mut String, name: &str) {
    if name.is_empty() || name.contains(['.', '[', ']', '/', ' ']) {
        path.push('[');
        path.push_str(name);
        path.push(']');
    } else {
        if !path.is_empty() {
            path.push('.');
        }
        path.push_str(name);
    }
}

fn join_index(path: &mut String, index: usize) {
    // Writing to a String does not fail.
    write!(path, "[{index}]").unwrap_or_default();
}
