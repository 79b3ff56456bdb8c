//! Path elements of `FieldsV1`.

use std::fmt;

use serde_json::{Map, Value};

/// A path element. Its strings are canonical, so they can be compared directly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathElement {
    /// A field of an object or a key of a map: `f:name`.
    Field(String),
    /// The item of a list that has these values in its key fields: `k:{"port":80}`, as JSON with sorted names.
    Key(String),
    /// The item of a set that is this scalar: `v:"a"`, as JSON.
    Item(String),
    /// A list index, which this server never generates: `i:0`.
    Index(u64),
}

/// An invalid path element.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a path element of FieldsV1")]
pub(super) struct InvalidPathElement {
    text: String,
}

impl PathElement {
    /// The field of this name.
    pub(super) fn field(name: &str) -> PathElement {
        PathElement::Field(name.to_owned())
    }

    /// The item with these key fields.
    pub(super) fn key(mut keys: Map<String, Value>) -> PathElement {
        keys.sort_keys();
        PathElement::Key(Value::Object(keys).to_string())
    }

    /// The item that is this scalar.
    pub(super) fn item(scalar: &Value) -> PathElement {
        PathElement::Item(scalar.to_string())
    }

    /// Parses a `FieldsV1` key.
    pub(super) fn parse(text: &str) -> Result<PathElement, InvalidPathElement> {
        let error = || InvalidPathElement { text: text.to_owned() };
        match text.split_at_checked(2).ok_or_else(error)? {
            ("f:", name) => Ok(PathElement::field(name)),
            ("k:", keys) => match serde_json::from_str(keys) {
                Ok(Value::Object(keys)) => Ok(PathElement::key(keys)),
                _ => Err(error()),
            },
            ("v:", scalar) => serde_json::from_str(scalar)
                .map(|scalar: Value| PathElement::item(&scalar))
                .map_err(|_| error()),
            ("i:", index) => index.parse().map(PathElement::Index).map_err(|_| error()),
            _ => Err(error()),
        }
    }

    /// Encodes as a `FieldsV1` key.
    pub(super) fn encode(&self) -> String {
        match self {
            PathElement::Field(name) => format!("f:{name}"),
            PathElement::Key(keys) => format!("k:{keys}"),
            PathElement::Item(scalar) => format!("v:{scalar}"),
            PathElement::Index(index) => format!("i:{index}"),
        }
    }
}

/// The format for messages, such as `.ports` or `[port=80,protocol="TCP"]`.
impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PathElement::Field(name) => write!(f, ".{name}"),
            PathElement::Key(keys) => {
                let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
                let shown: Vec<String> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
                write!(f, "[{}]", shown.join(","))
            }
            PathElement::Item(scalar) => write!(f, "[={scalar}]"),
            PathElement::Index(index) => write!(f, "[{index}]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_elements_round_trip() {
        for (text, shown) in [
            ("f:spec", ".spec"),
            ("f:", "."),
            ("f:example.com/a", ".example.com/a"),
            (r#"k:{"port":80,"protocol":"TCP"}"#, r#"[port=80,protocol="TCP"]"#),
            (r#"v:"example.com/finalizer""#, r#"[="example.com/finalizer"]"#),
            ("v:7", "[=7]"),
            ("i:3", "[3]"),
        ] {
            let element = PathElement::parse(text).expect(text);
            assert_eq!((element.encode().as_str(), element.to_string().as_str()), (text, shown));
        }
        assert_eq!(
            PathElement::parse(r#"k:{"b":1, "a":2}"#),
            PathElement::parse(r#"k:{"a":2,"b":1}"#)
        );
    }

    #[test]
    fn invalid_path_elements_are_rejected() {
        for text in ["", ".", "f", "x:1", "k:[]", "k:{", "v:", "v:{", "i:-1", "i:x", "é:"] {
            assert_eq!(
                PathElement::parse(text),
                Err(InvalidPathElement { text: text.to_owned() }),
                "{text}"
            );
        }
    }
}
