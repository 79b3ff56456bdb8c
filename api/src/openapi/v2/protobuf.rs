//! The version 2 document in the protobuf form that client-go reads. Field numbers are those of gnostic's
//! `OpenAPIv2.proto`.
//!
//! It includes only what clients use: definitions, and each operation's media types, query parameters and extensions.

use serde_json::Value;

use super::{entries, items};

/// A message whose fields are all length-delimited.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn bytes(mut self, number: usize, bytes: &[u8]) -> Message {
        for mut varint in [number << 3 | 2, bytes.len()] {
            while varint >= 0x80 {
                self.0.push(varint.to_le_bytes()[0] | 0x80);
                varint >>= 7;
            }
            self.0.push(varint.to_le_bytes()[0]);
        }
        self.0.extend_from_slice(bytes);
        self
    }

    fn text(self, number: usize, text: &Value) -> Message {
        match text.as_str() {
            Some(text) => self.bytes(number, text.as_bytes()),
            None => self,
        }
    }

    fn messages(self, number: usize, messages: impl IntoIterator<Item = Message>) -> Message {
        messages
            .into_iter()
            .fold(self, |all, message| all.bytes(number, &message.0))
    }

    /// Values are YAML, which is a superset of JSON.
    fn extensions(self, number: usize, object: &Value) -> Message {
        let extensions = entries(object).filter(|(name, _)| name.starts_with("x-"));
        let any = |value: &Value| Message::default().bytes(2, value.to_string().as_bytes());
        self.messages(number, extensions.map(|(name, value)| named(name, any(value))))
    }
}

fn wrapped(number: usize, inner: Message) -> Message {
    Message::default().messages(number, [inner])
}

fn named(name: &str, value: Message) -> Message {
    Message::default().bytes(1, name.as_bytes()).messages(2, [value])
}

pub(super) fn document(json: &Value) -> Vec<u8> {
    let info = Message::default()
        .text(1, &json["info"]["title"])
        .text(2, &json["info"]["version"]);
    let paths = entries(&json["paths"]).map(|(path, item)| named(path, path_item(item)));
    let document = Message::default()
        .text(1, &json["swagger"])
        .messages(2, [info])
        .messages(8, [Message::default().messages(2, paths)])
        .messages(9, [schemas(&json["definitions"])]);
    document.0
}

fn schemas(json: &Value) -> Message {
    Message::default().messages(1, entries(json).map(|(name, json)| named(name, schema(json))))
}

fn schema(json: &Value) -> Message {
    let inner = |name: &str| json.get(name).map(|inner| wrapped(1, schema(inner)));
    Message::default()
        .text(1, &json["$ref"])
        .text(2, &json["format"])
        .text(4, &json["description"])
        .messages(21, inner("additionalProperties"))
        .messages(22, json.get("type").map(|name| Message::default().text(1, name)))
        .messages(23, inner("items"))
        .messages(25, json.get("properties").map(schemas))
        .extensions(31, json)
}

fn path_item(json: &Value) -> Message {
    let methods = [(2, "get"), (3, "put"), (4, "post"), (5, "delete"), (8, "patch")];
    methods.into_iter().fold(Message::default(), |item, (number, method)| {
        item.messages(number, json.get(method).map(operation))
    })
}

fn operation(json: &Value) -> Message {
    let query = items(&json["parameters"]).filter(|parameter| parameter["in"] == "query");
    let parameters = query.map(|parameter| {
        let query = Message::default()
            .text(2, &parameter["in"])
            .text(4, &parameter["name"])
            .text(6, &parameter["type"]);
        wrapped(1, wrapped(2, wrapped(3, query)))
    });
    items(&json["consumes"])
        .fold(Message::default(), |operation, media_type| {
            operation.text(7, media_type)
        })
        .messages(8, parameters)
        .extensions(13, json)
}
