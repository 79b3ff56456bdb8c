//! `/openapi/v2`, converted from the version 3 documents.
//!
//! kubectl needs it for a `List` and for kinds that version 3 does not describe, and then validates on the client. The
//! definitions therefore have only names and types. Required fields are left to the server, which tolerates values that
//! are already stored.

mod protobuf;

use std::sync::LazyLock;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, HeaderValue, Response};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::DOCUMENTS;
use crate::http::response;

/// Clients request this with `@` before the version, which is not valid in a response's `Content-Type`.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// The Kubernetes provider of OpenTofu and Terraform looks up every object's metadata under this name.
const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The document as JSON and as protobuf.
static ENCODED: LazyLock<(Bytes, Bytes)> = LazyLock::new(|| {
    let document = build();
    (document.to_string().into(), protobuf::document(&document).into())
});

/// `GET /openapi/v2`
pub(crate) fn document(headers: &HeaderMap) -> Response<Body> {
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let (body, content_type) = if accepted.any(|value| value.replace('@', ".").contains(PROTOBUF)) {
        (&ENCODED.1, PROTOBUF)
    } else {
        (&ENCODED.0, "application/json")
    };
    let mut response = response::stream(Body::from(body.clone()));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

fn build() -> Value {
    let (mut paths, mut definitions) = (Map::new(), Map::new());
    for document in DOCUMENTS.values() {
        let document: Value = serde_json::from_slice(&document.bytes).unwrap_or_default();
        paths.extend(map(&document["paths"], path_item));
        definitions.extend(map(&document["components"]["schemas"], schema));
    }
    if let Some(metadata) = definitions.get("io.k8s.api.core.v1.ObjectMeta").cloned() {
        definitions.insert(OBJECT_META.to_owned(), metadata);
    }
    json!({
        "swagger": "2.0",
        "info": { "title": "Guideway", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "definitions": definitions,
    })
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn map(object: &Value, convert: impl Fn(&Value) -> Value) -> Map<String, Value> {
    entries(object)
        .map(|(name, value)| (name.clone(), convert(value)))
        .collect()
}

/// Copies the fields that both versions share: `names` and Kubernetes extensions.
fn kept(object: &Value, names: &[&str]) -> Value {
    let kept = entries(object).filter(|(name, _)| names.contains(&name.as_str()) || name.starts_with("x-kubernetes-"));
    Value::Object(kept.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn schema(v3: &Value) -> Value {
    let mut v2 = kept(v3, &["description", "type", "format"]);
    if let Some(reference) = v3["$ref"].as_str().or(v3["allOf"][0]["$ref"].as_str()) {
        v2["$ref"] = reference.replace("/components/schemas/", "/definitions/").into();
    }
    if v3["format"] == "int-or-string" {
        v2["type"] = "string".into();
    }
    if v3["properties"].is_object() {
        v2["properties"] = map(&v3["properties"], schema).into();
    }
    for name in ["items", "additionalProperties"] {
        if v3[name].is_object() {
            v2[name] = schema(&v3[name]);
        }
    }
    v2
}

fn path_item(v3: &Value) -> Value {
    let converted = |value: &Value| match value {
        Value::Array(list) => list.iter().map(parameter).collect(),
        _ => operation(value),
    };
    map(v3, converted).into()
}

fn parameter(v3: &Value) -> Value {
    let mut v2 = kept(v3, &["name", "in", "required", "description"]);
    v2["type"] = v3["schema"]["type"].as_str().unwrap_or("string").into();
    v2
}

fn operation(v3: &Value) -> Value {
    let mut v2 = kept(v3, &["tags"]);
    let mut parameters: Vec<Value> = items(&v3["parameters"]).map(parameter).collect();
    let content = &v3["requestBody"]["content"];
    if let Some((_, body)) = entries(content).next() {
        v2["consumes"] = entries(content).map(|(media_type, _)| media_type.as_str()).collect();
        parameters.push(json!({ "name": "body", "in": "body", "schema": schema(&body["schema"]) }));
    }
    v2["parameters"] = parameters.into();
    let response = |v3: &Value| json!({ "description": v3["description"], "schema": schema(&v3["content"]["application/json"]["schema"]) });
    v2["responses"] = map(&v3["responses"], response).into();
    v2
}
