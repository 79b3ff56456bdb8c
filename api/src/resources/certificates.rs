//! `Certificate` of `guideway.dev/v1alpha1`: the DNS names and expiry of each TLS Secret, for users who may not read
//! Secrets. The facts were recorded when the Secret was written, so nothing is decrypted.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::certificate::certificate_info;
use guideway_resources::certificate::not_before;
use guideway_resources::resource::Secret;
use guideway_resources::sealing::{self, Sealer};
use guideway_resources::{Kind, Object, ObjectKey};
use serde_json::Value;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::certificate::{CertificateBody, CertificateStatus};
use crate::resources::types::{self, Metadata};

const FIELDS: &[&str] = &["metadata.name", "metadata.namespace"];

/// Prefix of a `continue` token; `namespace/name` of the page's last object follows.
const TOKEN_PREFIX: &str = "certificates.";

/// Handles `GET` on one object.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let key = secret_key(target.namespace.as_deref().unwrap_or_default(), target.name());
    let secret = state.get(&key).and_then(tls_secret);
    let secret = secret.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    let object = encode(target, secret, server.cluster.sealer());
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// One page of the selected certificates, by namespace and name.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let state = server.state(selection.freshness).await?;
    let (target, cluster) = (target.clone(), std::sync::Arc::clone(&server.cluster));
    blocking(move || {
        let mut secrets: Vec<&Secret> = state
            .list(Kind::Secret, target.namespace.as_deref(), after.as_ref())
            .filter_map(tls_secret)
            .filter(|secret| selection.matches(|field| values(secret, field)))
            .take(selection.limit.saturating_add(1))
            .collect();
        let has_more = secrets.len() > selection.limit;
        secrets.truncate(selection.limit);
        let last = secrets.last().filter(|_| has_more);
        Listing {
            next: last.map(|last| format!("{TOKEN_PREFIX}{}/{}", last.metadata.namespace, last.metadata.name)),
            items: secrets
                .iter()
                .map(|secret| encode(&target, secret, cluster.sealer()))
                .collect(),
            warnings: Vec::new(),
        }
    })
    .await
}

fn secret_key(namespace: &str, name: &str) -> ObjectKey {
    ObjectKey {
        kind: Kind::Secret,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

fn tls_secret(object: &Object) -> Option<&Secret> {
    match object {
        Object::Secret(secret) if secret.secret_type == Secret::TLS => Some(secret.as_ref()),
        _ => None,
    }
}

fn values(secret: &Secret, field: &str) -> Vec<String> {
    match field {
        "metadata.name" => vec![secret.metadata.name.clone()],
        "metadata.namespace" => vec![secret.metadata.namespace.clone()],
        _ => Vec::new(),
    }
}

fn decode_token(text: &str) -> Result<ObjectKey, Status> {
    let position = text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('/'));
    let (namespace, name) = position.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of Certificates; restart the list without it",
        )
    })?;
    Ok(secret_key(namespace, name))
}

/// Copies no labels or annotations: kubectl keeps the Secret's data in one.
fn encode(target: &Target, secret: &Secret, sealer: &dyn Sealer) -> Value {
    let source = &secret.metadata;
    let uid = format!("certificate-{}", source.uid.0);
    let metadata = Metadata {
        creation_timestamp: source.creation_timestamp.as_ref().map(ToString::to_string),
        ..Metadata::namespaced(&source.namespace, source.name.clone(), uid)
    };
    let status = match certificate_info(secret) {
        Ok(facts) => CertificateStatus {
            dns_names: facts.dns_names,
            not_before: sealing::open(secret, sealer)
                .ok()
                .and_then(|plaintext| not_before(&plaintext)),
            not_after: facts.not_after,
            error: None,
        },
        Err(error) => CertificateStatus {
            error: Some(error),
            ..CertificateStatus::default()
        },
    };
    types::object(target, metadata, CertificateBody { status })
}
