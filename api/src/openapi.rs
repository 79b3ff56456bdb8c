//! `/openapi/v3`: an index and one document for each group and version.
//!
//! kubectl checks `PATCH` operations for `fieldValidation` before it relies on server-side validation, and their
//! content types before it sends a strategic merge patch. `kubectl explain` reads the schemas.

mod computed;
pub(crate) mod discovery;
mod operations;
mod schemas;
mod services;
pub(crate) mod v2;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::http::response;
use crate::http::status::Status;

/// A pre-serialized document.
struct Document {
    bytes: Bytes,
    hash: String,
}

/// By path below `/openapi/v3/`.
static DOCUMENTS: LazyLock<BTreeMap<String, Document>> = LazyLock::new(|| {
    let mut documents = BTreeMap::new();
    for group in discovery::groups() {
        for version in discovery::versions(group) {
            if discovery::resources(group, version).is_empty() {
                continue;
            }
            let bytes = Bytes::from(build(group, version).to_string());
            let hash = format!("{:08X}{:08X}", crc32fast::hash(&bytes), bytes.len());
            documents.insert(path_of(group, version), Document { bytes, hash });
        }
    }
    documents
});

/// `GET /openapi/v3`
pub(crate) fn index() -> Value {
    let paths: Map<String, Value> = DOCUMENTS
        .iter()
        .map(|(path, document)| {
            let url = format!("/openapi/v3/{path}?hash={}", document.hash);
            (path.clone(), json!({ "serverRelativeURL": url }))
        })
        .collect();
    json!({ "paths": paths })
}

/// `GET /openapi/v3/{path}`
pub(crate) fn document(path: &str, headers: &HeaderMap) -> Result<Response<Body>, Status> {
    let document = DOCUMENTS
        .get(path)
        .ok_or_else(|| Status::no_such_path(format!("there is no OpenAPI document for {path:?}; see /openapi/v3")))?;
    let tag = format!("\"{}\"", document.hash);
    let known = headers
        .get(IF_NONE_MATCH)
        .is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let mut response = if known {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        response::stream(Body::from(document.bytes.clone()))
    };
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        headers.insert(ETAG, tag);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    Ok(response)
}

/// All OpenAPI documents as one JSON object, keyed by path below `/openapi/v3/`. The dashboard's types are generated
/// from it.
pub fn openapi_documents() -> String {
    let documents = DOCUMENTS.iter();
    let documents = documents.map(|(path, document)| format!("{path:?}:{}", String::from_utf8_lossy(&document.bytes)));
    format!("{{{}}}\n", documents.collect::<Vec<String>>().join(",\n"))
}

fn path_of(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("api/{version}")
    } else {
        format!("apis/{group}/{version}")
    }
}

fn build(group: &str, version: &str) -> Value {
    let mut paths = Map::new();
    let mut schemas = Map::new();
    for resource in discovery::resources(group, version) {
        operations::add(&resource, version, &path_of(group, version), &mut paths);
        schemas::add(&resource, version, &mut schemas);
    }
    schemas.values_mut().for_each(schemas::rename_composite_defaults);
    json!({
        "openapi": "3.0.0",
        "info": { "title": "Guideway", "version": version },
        "paths": paths,
        "components": { "schemas": schemas },
    })
}

#[cfg(test)]
mod tests;
