//! CustomResourceDefinitions: read-only descriptions of the stored kinds that Kubernetes does not have built in.
//!
//! kubectl lists them when it meets an unknown kind, and Gateway API tools read the installed version from them.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_model::resource::GATEWAY_GROUP;
use guideway_model::{Kind, schema};
use serde_json::{Value, json};

use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;

/// The release of the Gateway API that is served.
const BUNDLE_VERSION: &str = "v1.6.1";

/// Answers `GET` on one.
pub(crate) fn get(target: &Target) -> Result<Response<Body>, Status> {
    let kind = kinds().find(|kind| name(*kind) == target.name());
    let kind = kind.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    Ok(response::json(StatusCode::OK, &target.view.one(target, encode(kind))))
}

/// Those that are selected, in one page.
pub(crate) fn find(parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, &["metadata.name"], usize::MAX)?;
    let selected = kinds().filter(|kind| selection.matches(|_| vec![name(*kind)]));
    Ok(Listing {
        items: selected.map(encode).collect(),
        warnings: Vec::new(),
        next: None,
    })
}

fn kinds() -> impl Iterator<Item = Kind> {
    Kind::all().filter(|kind| [GATEWAY_GROUP, "guideway.dev"].contains(&kind.info().group))
}

fn name(kind: Kind) -> String {
    format!("{}.{}", kind.info().plural, kind.info().group)
}

fn encode(kind: Kind) -> Value {
    let info = kind.info();
    let names = json!({
        "kind": info.name,
        "listKind": format!("{}List", info.name),
        "plural": info.plural,
        "singular": info.singular,
        "shortNames": info.short_names,
    });
    let versions = std::iter::once(&info.version)
        .chain(info.accepted_versions)
        .map(|version| {
            json!({
                "name": version,
                "served": true,
                "storage": *version == info.version,
                "subresources": if info.has_status { json!({ "status": {} }) } else { json!({}) },
                "schema": { "openAPIV3Schema": schema::structural(kind) },
            })
        });
    let mut metadata = json!({ "name": name(kind), "uid": format!("crd-{}", name(kind)) });
    if info.group == GATEWAY_GROUP {
        metadata["annotations"] = json!({
            "gateway.networking.k8s.io/bundle-version": BUNDLE_VERSION,
            "gateway.networking.k8s.io/channel": "standard",
        });
    }
    let conditions =
        ["NamesAccepted", "Established"].map(|name| json!({ "type": name, "status": "True", "reason": "BuiltIn" }));
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": {
            "group": info.group,
            "names": names,
            "scope": if info.namespaced { "Namespaced" } else { "Cluster" },
            "versions": versions.collect::<Vec<Value>>(),
        },
        "status": { "acceptedNames": names, "conditions": conditions, "storedVersions": [info.version] },
    })
}
