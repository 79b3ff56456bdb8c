//! `guideway token revoke`: deletes tokens and their bindings.

use std::collections::BTreeSet;

use guideway_client::change_set::delete_all;
use guideway_client::{self as client, Client, RequestError};
use hyper::StatusCode;
use serde_json::{Value, json};

use super::binding;
use crate::manifest;

/// The IDs that were revoked, and those that do not exist.
type Revoked = (Vec<String>, Vec<String>);

/// Revokes tokens in one write if possible. A binding that the user may not delete must not keep a token valid.
pub(super) async fn revoke(client: &Client, mut ids: Vec<String>) -> Result<Revoked, RequestError> {
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(id.clone()));
    match together(client, &ids).await {
        Err(RequestError::Refused { .. }) => one_by_one(client, ids).await,
        result => result,
    }
}

async fn together(client: &Client, ids: &[String]) -> Result<Revoked, RequestError> {
    let (mut revoked, mut missing, mut references) = (Vec::new(), Vec::new(), Vec::new());
    for id in ids {
        if !client.has(&manifest::path(&token(id))).await? {
            missing.push(id.clone());
            continue;
        }
        references.push(token(id));
        references.extend(binding::of_token(client, id).await?);
        revoked.push(id.clone());
    }
    if !references.is_empty() {
        client::warn(&delete_all(client, &references, "").await?);
    }
    Ok((revoked, missing))
}

async fn one_by_one(client: &Client, ids: Vec<String>) -> Result<Revoked, RequestError> {
    let (mut revoked, mut missing) = (Vec::new(), Vec::new());
    for id in ids {
        match client.delete(&manifest::path(&token(&id))).await {
            Ok(_) => {
                // Without its token the binding grants nothing, so a failure here must not stop further revocations.
                if let Err(error) = delete_bindings(client, &id).await {
                    client::warn(&[format!("the role binding of {id} was not deleted: {}", error.message())]);
                }
                revoked.push(id);
            }
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => missing.push(id),
            Err(error) => {
                if !revoked.is_empty() {
                    client::warn(&[format!("only these tokens were revoked: {}", revoked.join(", "))]);
                }
                return Err(error);
            }
        }
    }
    Ok((revoked, missing))
}

async fn delete_bindings(client: &Client, id: &str) -> Result<(), RequestError> {
    for binding in binding::of_token(client, id).await? {
        client.delete(&manifest::path(&binding)).await?;
    }
    Ok(())
}

fn token(id: &str) -> Value {
    manifest::reference("guideway.dev/v1alpha1", "ApiToken", &json!({ "name": id }))
}
