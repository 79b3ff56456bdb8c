//! Builds manifests, and prints them as YAML.

mod compact;

use std::sync::Arc;

use guideway_resources::Object;
use guideway_system::text::percent::encoded;
use guideway_system::text::terminal;
use guideway_wire::object_head::ObjectHead;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

pub(super) use self::compact::compact_yaml;

/// A value could not be written as YAML.
#[derive(Debug, thiserror::Error)]
#[error("cannot encode the output as YAML: {0}")]
pub(super) struct YamlError(String);

/// One YAML document for each object.
pub(super) fn yaml(objects: &[Value]) -> Result<String, YamlError> {
    let documents = Vec::from_iter(objects.iter().map(Printable));
    serde_saphyr::to_string_multiple(&documents).map_err(|error| YamlError(error.to_string()))
}

/// The message for YAML that cannot be read, with the usual cause.
pub(super) fn explain(error: &serde_saphyr::Error) -> String {
    let line = error.location().map_or(0, |location| location.line());
    match error.without_snippet() {
        serde_saphyr::Error::UnknownAnchor { .. } => {
            format!("line {line}: a value that begins with * needs quotes, as in \"*.example.com\"")
        }
        serde_saphyr::Error::DuplicateMappingKey { key: Some(key), .. } if key == "apiVersion" || key == "kind" => {
            format!("line {line}: {key} appears twice; put a line with --- between two objects")
        }
        serde_saphyr::Error::DuplicateMappingKey { key, .. } => {
            format!(
                "line {line}: the field {:?} appears twice; remove one",
                key.as_deref().unwrap_or_default()
            )
        }
        _ => error.to_string(),
    }
}

/// Puts the strings whose characters are escaped on standard output in double quotes, where YAML reads the escapes back.
struct Printable<'a>(&'a Value);

impl Serialize for Printable<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::String(text) if terminal::lines(text) != text.as_str() => {
                serde_saphyr::DoubleQuoted(text).serialize(serializer)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(Printable)),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, Printable(value))))
            }
            other => other.serialize(serializer),
        }
    }
}

/// The manifest of an object of a stored kind.
pub(super) fn of<T>(object: T) -> Value
where
    Arc<T>: Into<Object>,
{
    let object: Object = Arc::new(object).into();
    object.encode(object.kind().info().version)
}

pub(super) fn object(api_version: &str, kind: &str, metadata: &Value, spec: &Value) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec })
}

/// Identifies the object with this metadata, for a deletion.
pub(super) fn reference(api_version: &str, kind: &str, metadata: &Value) -> Value {
    let mut names = json!({ "name": metadata["name"] });
    if let Some(namespace) = metadata.get("namespace") {
        names["namespace"] = namespace.clone();
    }
    json!({ "apiVersion": api_version, "kind": kind, "metadata": names })
}

/// The API path of an object whose kind has a regular plural.
pub(super) fn path(object: &Value) -> String {
    let head = ObjectHead::of(object);
    let kind = head.kind.to_lowercase().replace("policy", "policie");
    let (version, name) = (&head.api_version, encoded(&head.metadata.name));
    let root = if head.group().is_empty() { "api" } else { "apis" };
    match head.metadata.namespace.as_str() {
        "" => format!("/{root}/{version}/{kind}s/{name}"),
        namespace => format!("/{root}/{version}/namespaces/{namespace}/{kind}s/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_round_trips() {
        let strings = [
            "no",
            "123",
            "1e3",
            "null",
            "",
            "*.example",
            "::1",
            "a: b # c",
            "a, [b]",
            "10.0.0.1:80",
            "two\nlines\n",
            "a\u{202e}b",
            "two\n\u{2066}lines \\u202e\u{2028}\u{9b}\n",
        ];
        let metadata = json!({ "name": "db", "labels": { "a": "true" } });
        let objects = [json!(strings), json!({"ip": "::1", "passive": {}})]
            .map(|spec| object("v1", "ExposedService", &metadata, &spec));
        for print in [yaml, compact_yaml] {
            let text = terminal::lines(&print(&objects).expect("YAML")).into_owned();
            let read: Vec<Value> = serde_saphyr::from_multiple(&text).expect(&text);
            assert_eq!(read, objects, "{text}");
        }
    }
}
