//! Turns generated schemas into the dialect of OpenAPI v3 that Kubernetes' tools read.

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::{Transform, transform_subschemas};
use serde_json::{Map, Value, json};

/// The settings of a generator for this dialect. With `inline`, its schemas have no references.
pub(crate) fn settings(inline: bool) -> SchemaSettings {
    let mut settings = SchemaSettings::openapi3();
    settings.meta_schema = None;
    settings.inline_subschemas = inline;
    settings.transforms = vec![Box::new(Dialect)];
    settings
}

/// Absent fields are omitted and never `null`, enums are string lists, integers are `int32` or `int64`, and a reference
/// stands alone or in `allOf`.
#[derive(Clone, Debug)]
struct Dialect;

impl Transform for Dialect {
    fn transform(&mut self, schema: &mut Schema) {
        if let Some(fields) = schema.as_object_mut() {
            fields.remove("title");
            drop_null(fields);
            collapse_enum(fields);
            name_integers(fields);
            wrap_reference(fields);
        }
        transform_subschemas(self, schema);
    }
}

fn is_null(schema: &Value) -> bool {
    schema.get("type").is_some_and(|kind| kind == "null")
}

fn drop_null(fields: &mut Map<String, Value>) {
    if let Some(Value::Array(kinds)) = fields.get_mut("type") {
        kinds.retain(|kind| kind != "null");
        if let [kind] = kinds.as_slice() {
            let kind = kind.clone();
            fields.insert("type".to_owned(), kind);
        }
    }
    if let Some(Value::Array(values)) = fields.get_mut("enum") {
        values.retain(|word| !word.is_null());
    }
    if fields.get("default").is_some_and(Value::is_null) {
        fields.remove("default");
    }
    if let Some(Value::Array(mut choices)) = fields.remove("anyOf") {
        choices.retain(|choice| !is_null(choice));
        match choices.as_slice() {
            [Value::Object(only)] => {
                for (key, value) in only {
                    fields.entry(key.clone()).or_insert_with(|| value.clone());
                }
            }
            _ => {
                fields.insert("anyOf".to_owned(), Value::Array(choices));
            }
        }
    }
}

/// Collapses the per-variant constants of a documented enum into one `enum` list.
fn collapse_enum(fields: &mut Map<String, Value>) {
    let values = fields.get("oneOf").and_then(Value::as_array).and_then(|choices| {
        let mut values = Vec::new();
        for choice in choices {
            match (choice.get("const"), choice.get("enum").and_then(Value::as_array)) {
                (Some(value), _) => values.push(value.clone()),
                (None, Some(several)) => values.extend(several.iter().cloned()),
                (None, None) => return None,
            }
        }
        Some(values)
    });
    if let Some(values) = values {
        fields.remove("oneOf");
        fields.insert("type".to_owned(), json!("string"));
        fields.insert("enum".to_owned(), Value::Array(values));
    }
}

fn name_integers(fields: &mut Map<String, Value>) {
    let format = match fields.get("format").and_then(Value::as_str) {
        Some("uint8" | "uint16" | "uint32" | "int8" | "int16") => "int32",
        Some("uint64") => "int64",
        _ => return,
    };
    fields.insert("format".to_owned(), json!(format));
}

fn wrap_reference(fields: &mut Map<String, Value>) {
    if fields.len() > 1
        && let Some(target) = fields.remove("$ref")
    {
        fields.insert("allOf".to_owned(), json!([{ "$ref": target }]));
    }
}
