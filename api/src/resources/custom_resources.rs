//! CustomResourceDefinitions: read-only descriptions of the stored kinds that Kubernetes does not have built in.
//!
//! kubectl lists them when it meets an unknown kind, and Gateway API tools read the installed version from them.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::resource::GATEWAY_GROUP;
use guideway_resources::{Kind, schema};
use serde_json::{Value, json};

use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::custom_resource::{
    DefinitionBody, DefinitionCondition, DefinitionNames, DefinitionSchema, DefinitionSpec, DefinitionStatus,
    DefinitionVersion,
};
use crate::resources::types::{self, Metadata, RawObject};

/// The release of the Gateway API that is served.
const BUNDLE_VERSION: &str = "v1.7.0";

/// Handles `GET` on one object.
pub(crate) fn get(target: &Target) -> Result<Response<Body>, Status> {
    let kind = kinds().find(|kind| name(*kind) == target.name());
    let kind = kind.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    Ok(response::json(StatusCode::OK, &target.view.one(target, encode(kind))))
}

/// Lists the selected definitions in one page.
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
    let names = DefinitionNames {
        kind: info.name.into(),
        list_kind: format!("{}List", info.name),
        plural: info.plural.into(),
        singular: info.singular.into(),
        short_names: info.short_names.iter().map(|name| (*name).into()).collect(),
    };
    let versions = std::iter::once(&info.version).chain(info.accepted_versions);
    let versions = versions.copied().map(|version| DefinitionVersion {
        name: version.into(),
        served: true,
        storage: version == info.version,
        subresources: RawObject(if info.has_status {
            json!({ "status": {} })
        } else {
            json!({})
        }),
        schema: DefinitionSchema {
            open_api: RawObject(schema::structural(kind)),
        },
    });
    let mut metadata = Metadata {
        name: name(kind),
        uid: format!("crd-{}", name(kind)),
        ..Metadata::default()
    };
    if info.group == GATEWAY_GROUP {
        metadata.annotations.extend(
            [
                ("gateway.networking.k8s.io/bundle-version", BUNDLE_VERSION),
                ("gateway.networking.k8s.io/channel", "standard"),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
    }
    let conditions = ["NamesAccepted", "Established"].map(|kind| DefinitionCondition {
        kind: kind.into(),
        status: "True".into(),
        reason: "BuiltIn".into(),
    });
    let body = DefinitionBody {
        spec: DefinitionSpec {
            group: info.group.into(),
            names: names.clone(),
            scope: if info.namespaced {
                "Namespaced".into()
            } else {
                "Cluster".into()
            },
            versions: versions.collect(),
        },
        status: DefinitionStatus {
            accepted_names: names,
            conditions: conditions.into(),
            stored_versions: vec![info.version.into()],
        },
    };
    types::object_of_kind("apiextensions.k8s.io/v1", "CustomResourceDefinition", metadata, body)
}
