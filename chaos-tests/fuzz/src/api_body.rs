//! API request bodies in JSON, YAML and Kubernetes protobuf, through decoding and validation.

use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object, ObjectKey};

const MEDIA_TYPES: [&str; 3] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
];

/// An accepted object round-trips through its response encoding.
pub(crate) fn check(bytes: &[u8]) {
    for media_type in MEDIA_TYPES {
        let Ok(json) = guideway_api::read_body(media_type, bytes) else {
            continue;
        };
        for kind in kinds(&json) {
            let Ok(decoded) = Object::decode(kind, json.clone(), FieldValidation::Strict) else {
                continue;
            };
            let written = decoded.object.encode(kind.info().version);
            match Object::decode(kind, written, FieldValidation::Strict) {
                Ok(again) => assert_eq!(again.object, decoded.object),
                Err(causes) => panic!("{} is rejected after encoding: {causes:?}", key(&decoded.object)),
            }
        }
    }
}

/// The kind in the body, or a representative set if it has no known kind.
fn kinds(json: &serde_json::Value) -> Vec<Kind> {
    let named = json.get("kind").and_then(serde_json::Value::as_str);
    match named.and_then(|name| Kind::all().find(|kind| kind.info().name == name)) {
        Some(kind) => vec![kind],
        None => vec![Kind::Gateway, Kind::TcpRoute, Kind::Service, Kind::Secret],
    }
}

fn key(object: &Object) -> ObjectKey {
    object.key()
}
