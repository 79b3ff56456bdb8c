//! `Revision` of `guideway.dev/v1alpha1`: the configuration history, newest first.

pub(super) mod visibility;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use guideway_resources::meta::Timestamp;
use guideway_resources::sealing::{self, Sealer};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::history::{Action, ObjectChange, Revision, comparable_manifests, is_recorded, originals};
use serde_json::Value;

use self::visibility::Visibility;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::clock::now;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::types::revision::{ChangedObject, RevisionBody, RevisionSpec, RevisionStatus};
use crate::resources::types::{self, Metadata, RawObject};
use crate::rest::list::list_metadata;

/// Fields that revisions can be selected by.
const FIELDS: &[&str] = &["metadata.name", "spec.author", "status.phase"];

/// Prefix of a `continue` token; the number of the next revision follows.
const TOKEN_PREFIX: &str = "revision.";

/// Handles `GET` on the collection. The changes have no manifests.
pub(crate) async fn list(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let first = match selection.continue_token.as_deref() {
        None => u64::MAX,
        Some(token) => decode_token(token)?,
    };
    let state = server.state(selection.freshness).await?;
    let target = target.clone();
    let list = blocking(move || {
        let mut visibility = Visibility::new(&state, &target.caller.user);
        let (mut items, mut token) = (Vec::new(), None);
        for revision in state.history().with_pending().rev() {
            let values = |field: &str| match field {
                "metadata.name" => vec![revision.number.to_string()],
                "status.phase" => vec![status(&state, revision).phase.into_owned()],
                _ => vec![revision.author.user.clone()],
            };
            if revision.number > first || !selection.matches(values) {
                continue;
            }
            let changes = visibility.changes(revision);
            if changes.is_empty() {
                continue;
            }
            if items.len() == selection.limit {
                token = Some(format!("{TOKEN_PREFIX}{}", revision.number));
                break;
            }
            items.push(encode(&state, &target, revision, summaries(&changes)));
        }
        let metadata = list_metadata(state.revision(), token.as_deref());
        target.view.list(&target, metadata, items).to_string()
    });
    Ok(response::stream(Body::from(list.await?)))
}

/// Handles `GET` on one revision, with the manifests before and after it.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let since = parameters.get("since").map(|text| {
        let parsed = text.parse::<u64>();
        parsed.map_err(|_| Status::bad_request(format!("since={text:?}: must be a revision number")))
    });
    let since = since.transpose()?;
    let state = server.state(parameters.freshness()?).await?;
    let (target, cluster) = (target.clone(), Arc::clone(&server.cluster));
    let text = blocking(move || {
        let object = detail(&state, &target, since, cluster.sealer());
        object.map(|object| target.view.one(&target, object).to_string())
    });
    Ok(response::stream(Body::from(text.await??)))
}

fn detail(state: &State, target: &Target, since: Option<u64>, sealer: &dyn Sealer) -> Result<Value, Status> {
    let history = state.history();
    let not_found = || Status::not_found(&target.resource, target.name());
    let number: u64 = target.name().parse().map_err(|_| not_found())?;
    let revision = history.get(number).ok_or_else(not_found)?;
    let mut visibility = Visibility::new(state, &target.caller.user);
    let own = visibility.changes(revision);
    if own.is_empty() {
        return Err(not_found());
    }
    if revision.truncated && since.is_none() {
        return Ok(encode(state, target, revision, summaries(&own)));
    }
    let (since, oldest) = (since.unwrap_or(number - 1), *history.restorable().start());
    if !(oldest..=number).contains(&since) {
        return Err(Status::bad_request(format!(
            "cannot compare revision {since} with {number}: the first must be between {oldest} and {number}"
        )));
    }
    let mut visible = Vec::new();
    for covered in history.after(since).take_while(|covered| covered.number <= number) {
        visible.extend(visibility.changes(covered));
    }
    // A service stands for its parts, whose earlier versions the history need not have.
    visible.retain(|change| change.part_of.is_none());
    let later = history.after(number).flat_map(|later| later.changes.iter());
    let later = originals(later.filter(|change| change.before.is_some() || change.action == Action::Created));
    let changes = originals(visible.into_iter()).into_iter().filter_map(|(key, before)| {
        let current = || state.get(key).filter(|object| is_recorded(object));
        let after = later.get(key).copied().unwrap_or_else(current);
        let [before, after] = [before, after].map(|object| object.map(|object| decrypted_if_possible(object, sealer)));
        difference(key, before.as_ref(), after.as_ref())
    });
    let mut changes = Vec::from_iter(changes);
    without_parts(&mut changes);
    Ok(encode(state, target, revision, changes))
}

/// Removes the changes to the parts of services whose own change is listed.
pub(super) fn without_parts(changes: &mut Vec<ChangedObject>) {
    let kind = Kind::ExposedService.info().name;
    let services = changes.iter().filter(|change| change.kind == kind);
    let services = BTreeSet::from_iter(services.map(|change| (change.namespace.clone(), change.name.clone())));
    changes.retain(|change| {
        let is_owned = |version: &RawObject| {
            let mut owners = version.0["metadata"]["ownerReferences"]
                .as_array()
                .into_iter()
                .flatten();
            let owner = owners
                .find(|owner| owner["kind"] == kind)
                .and_then(|owner| owner["name"].as_str());
            owner.is_some_and(|name| services.contains(&(change.namespace.clone(), name.to_owned())))
        };
        !change.before.iter().chain(&change.after).all(is_owned)
    });
}

/// The changes without their manifests. A service stands for its parts.
fn summaries(changes: &[&ObjectChange]) -> Vec<ChangedObject> {
    let own = changes.iter().filter(|change| change.part_of.is_none());
    own.map(|change| summary(&change.key, change.action)).collect()
}

/// The change between two decrypted versions of an object; `None` if they have the same configuration.
pub(super) fn difference(key: &ObjectKey, before: Option<&Object>, after: Option<&Object>) -> Option<ChangedObject> {
    let action = Action::between(before, after)?;
    let manifest = |object: &Object| {
        let mut manifest = object.encode(key.kind.info().version);
        if let Some(fields) = manifest.as_object_mut() {
            // Left in a Secret that cannot be decrypted.
            fields.shift_remove("sealed");
        }
        manifest
    };
    let (before, after) = comparable_manifests(before.map(manifest), after.map(manifest));
    Some(ChangedObject {
        before: before.map(RawObject),
        after: after.map(RawObject),
        ..summary(key, action)
    })
}

/// The object, decrypted if it is a Secret whose key this node has.
pub(super) fn decrypted_if_possible(object: &Object, sealer: &dyn Sealer) -> Object {
    match object {
        Object::Secret(secret) => match sealing::open(secret, sealer) {
            Ok(plaintext) => Object::Secret(Arc::new(plaintext)),
            Err(_) => object.clone(),
        },
        _ => object.clone(),
    }
}

fn summary(key: &ObjectKey, action: Action) -> ChangedObject {
    let info = key.kind.info();
    ChangedObject {
        api_version: info.api_version(),
        kind: info.name.into(),
        namespace: info.namespaced.then(|| key.namespace.clone()),
        name: key.name.clone(),
        action,
        before: None,
        after: None,
    }
}

fn status(state: &State, revision: &Revision) -> RevisionStatus {
    let pending = state.history().unconfirmed().get(revision.number);
    let confirm_by = pending.map(|pending| Timestamp::from(pending.deadline));
    RevisionStatus {
        phase: pending.map_or("Committed", |_| "AwaitingConfirmation").into(),
        confirm_by,
        remaining_seconds: confirm_by.map(|deadline| (deadline.unix_seconds - now().unix_seconds).max(0)),
        message: pending.and_then(|pending| pending.failure.clone()),
    }
}

fn encode(state: &State, target: &Target, revision: &Revision, changes: Vec<ChangedObject>) -> Value {
    let metadata = Metadata {
        name: revision.number.to_string(),
        uid: format!("revision-{}", revision.number),
        creation_timestamp: Some(Timestamp::from(revision.time).to_string()),
        ..Metadata::default()
    };
    let spec = RevisionSpec {
        number: revision.number,
        author: revision.author.user.clone(),
        impersonated_by: revision.author.impersonator.clone(),
        rollback_to: revision.rollback_to,
        truncated: revision.truncated,
        changes,
    };
    types::object(
        target,
        metadata,
        RevisionBody {
            spec,
            status: status(state, revision),
        },
    )
}

fn decode_token(token: &str) -> Result<u64, Status> {
    let number = token.strip_prefix(TOKEN_PREFIX).and_then(|number| number.parse().ok());
    number.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of revisions; restart the list without it",
        )
    })
}
