//! How the values of a kind merge, compiled from its published schema: `x-kubernetes-list-type`,
//! `x-kubernetes-list-map-keys`, `x-kubernetes-map-type` and `default`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::path::PathElement;

/// How one value merges.
#[derive(Debug)]
pub(crate) enum Layout {
    /// A struct whose fields are owned separately.
    Struct(StructFields),
    /// A map whose entries are owned separately.
    Map(Box<Layout>),
    /// An associative list, whose items are identified by key fields.
    Keyed(Vec<Key>, Box<Layout>),
    /// A set of separately owned scalars.
    Set,
    /// A value that is replaced and owned as a whole.
    Atomic(Atomic),
}

/// A struct's fields by name.
pub(crate) type StructFields = BTreeMap<String, Field>;

/// A struct field.
#[derive(Debug)]
pub(crate) struct Field {
    pub(super) layout: Layout,
    /// The schema's default value.
    pub(super) default: Option<Value>,
}

/// A key field of a list's items.
#[derive(Debug)]
pub(crate) struct Key {
    pub(super) name: String,
    /// The schema's default value.
    pub(super) default: Option<Value>,
}

/// The shape of an atomic value, for validating input.
#[derive(Debug)]
pub(crate) enum Atomic {
    Scalar,
    /// An array, whose items are checked for unknown fields.
    List(Box<Layout>),
    /// An object, which is checked for unknown fields.
    Struct(StructFields),
    /// Not validated.
    Any,
}

static ATOMIC: Layout = Layout::Atomic(Atomic::Any);

/// Maximum schema depth. Real schemas are far shallower and not recursive.
const MAX_DEPTH: usize = 64;

impl Layout {
    /// Compiles component `root` of OpenAPI components.
    pub(crate) fn compile(components: &Value, root: &str) -> Layout {
        Compiler { components }.layout(&components[root], MAX_DEPTH)
    }

    /// The layout of a child. Unknown children are atomic.
    pub(super) fn child(&self, element: &PathElement) -> &Layout {
        match (self, element) {
            (Layout::Struct(fields), PathElement::Field(name)) => {
                fields.get(name).map_or(&ATOMIC, |field| &field.layout)
            }
            (Layout::Map(values), PathElement::Field(_)) => values,
            (Layout::Keyed(_, items), PathElement::Key(_)) => items,
            _ => &ATOMIC,
        }
    }

    /// Whether the path element is a declared struct field.
    pub(super) fn names(&self, element: &PathElement) -> bool {
        match (self, element) {
            (Layout::Struct(fields), PathElement::Field(name)) => fields.contains_key(name),
            _ => false,
        }
    }

    /// The path element of an item in an associative list or set. `None` if it has no key field, or is a non-scalar in
    /// a set.
    pub(super) fn item_element(&self, item: &Value) -> Option<PathElement> {
        match self {
            Layout::Keyed(keys, _) => {
                let item = item.as_object()?;
                let found: Map<String, Value> = keys
                    .iter()
                    .filter_map(|key| Some((key.name.clone(), item.get(&key.name).or(key.default.as_ref())?.clone())))
                    .collect();
                (!found.is_empty()).then(|| PathElement::key(found))
            }
            Layout::Set => (!item.is_object() && !item.is_array() && !item.is_null()).then(|| PathElement::item(item)),
            Layout::Struct(_) | Layout::Map(_) | Layout::Atomic(_) => None,
        }
    }

    /// Whether an empty value is equivalent to an absent one, because the API omits it.
    pub(super) fn omits_empty(&self) -> bool {
        match self {
            Layout::Map(_) | Layout::Keyed(..) | Layout::Set | Layout::Atomic(Atomic::List(_)) => true,
            Layout::Struct(_) | Layout::Atomic(Atomic::Scalar | Atomic::Struct(_) | Atomic::Any) => false,
        }
    }

    /// Whether values of this layout are atomic. Callers also treat empty values as atomic.
    pub(super) fn is_atomic(&self) -> bool {
        matches!(self, Layout::Atomic(_))
    }
}

/// Whether a value is null, an empty array or an empty object.
pub(super) fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

struct Compiler<'a> {
    components: &'a Value,
}

impl Compiler<'_> {
    fn layout(&self, schema: &Value, depth: usize) -> Layout {
        let Some(depth) = depth.checked_sub(1) else {
            return Layout::Atomic(Atomic::Any);
        };
        let referred = self.resolve(schema);
        let mark = |name: &str| schema.get(name).or_else(|| referred.get(name)).and_then(Value::as_str);
        match referred.get("type").and_then(Value::as_str) {
            Some("object") => {
                let atomic = mark("x-kubernetes-map-type") == Some("atomic");
                match (self.fields(referred, depth), referred.get("additionalProperties")) {
                    (Some(fields), _) if atomic => Layout::Atomic(Atomic::Struct(fields)),
                    (Some(fields), _) => Layout::Struct(fields),
                    (None, Some(values @ Value::Object(_))) if !atomic => {
                        Layout::Map(Box::new(self.layout(values, depth)))
                    }
                    (None, _) => Layout::Atomic(Atomic::Any),
                }
            }
            Some("array") => {
                let items = Box::new(self.layout(&referred["items"], depth));
                match mark("x-kubernetes-list-type") {
                    Some("map") => Layout::Keyed(self.keys(schema, referred), items),
                    Some("set") => Layout::Set,
                    _ => Layout::Atomic(Atomic::List(items)),
                }
            }
            Some(_) => Layout::Atomic(Atomic::Scalar),
            None => Layout::Atomic(Atomic::Any),
        }
    }

    fn fields(&self, schema: &Value, depth: usize) -> Option<StructFields> {
        let properties = schema.get("properties")?.as_object()?;
        let field = |(name, schema): (&String, &Value)| {
            let field = Field {
                layout: self.layout(schema, depth),
                default: schema.get("default").filter(|default| !default.is_null()).cloned(),
            };
            (name.clone(), field)
        };
        Some(properties.iter().map(field).collect())
    }

    fn keys(&self, schema: &Value, referred: &Value) -> Vec<Key> {
        let names = schema
            .get("x-kubernetes-list-map-keys")
            .or_else(|| referred.get("x-kubernetes-list-map-keys"));
        let item = self.resolve(&referred["items"]);
        let names = names.and_then(Value::as_array).into_iter().flatten();
        names
            .filter_map(Value::as_str)
            .map(|name| Key {
                name: name.to_owned(),
                default: item["properties"][name].get("default").cloned(),
            })
            .collect()
    }

    /// Follows `$ref`, alone or as the only part of `allOf`.
    fn resolve<'b>(&'b self, schema: &'b Value) -> &'b Value {
        let mut schema = schema;
        for _ in 0..MAX_DEPTH {
            let reference = schema
                .get("$ref")
                .or_else(|| schema.get("allOf")?.get(0)?.get("$ref"))
                .and_then(Value::as_str)
                .and_then(|target| target.rsplit('/').next());
            match reference {
                Some(name) => schema = &self.components[name],
                None => break,
            }
        }
        schema
    }
}
