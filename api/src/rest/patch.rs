//! `PATCH`: read-modify-write, retried on conflict.

mod json;
mod merge_keys;
mod strategic;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::{Kind, Object};
use guideway_state::Command;
use guideway_state::command::Part;
use serde_json::Value;

use crate::catalog::Resource;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::apply::apply;
use crate::rest::write::{create_from, object_response, stored, submit, write_response};
use crate::rest::{decode, managed_fields, services};

pub(crate) use self::merge_keys::{Field, Merging, fields_of};

const JSON_PATCH: &str = "application/json-patch+json";
pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";
/// Stands for a merge patch of an ExposedService.
pub(crate) const PLAIN_JSON: &str = "application/json";
const STRATEGIC_MERGE_PATCH: &str = "application/strategic-merge-patch+json";
pub(crate) const APPLY_PATCH: &str = "application/apply-patch+yaml";

/// Maximum attempts before the client gets 429. Patches through one node are serialized, so conflicts come only from
/// other nodes and from status updates.
pub(crate) const MAX_ATTEMPTS: usize = 32;

/// A parsed patch.
#[derive(Debug)]
enum Patch {
    /// RFC 6902
    Json(json::JsonPatch),
    /// RFC 7386
    Merge(Value),
    /// A Kubernetes strategic merge patch, with the kind's merge keys.
    Strategic(Value, &'static [Field]),
}

/// Content types that a resource's patches may have.
pub(crate) fn content_types(resource: &Resource) -> &'static [&'static str] {
    if resource.supports_strategic_merge() {
        &[JSON_PATCH, MERGE_PATCH, STRATEGIC_MERGE_PATCH, APPLY_PATCH]
    } else {
        &[JSON_PATCH, MERGE_PATCH, APPLY_PATCH]
    }
}

/// Handles `PATCH` on an object or its status.
pub(crate) async fn patch(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    if payload.media_type() == APPLY_PATCH {
        return apply(server, target, kind, parameters, payload).await;
    }
    if parameters.force && !target.resource.is_service() {
        return Err(Status::invalid_patch_options(
            "force",
            "Forbidden: may not be specified for non-apply patch",
        ));
    }
    let mut patch_warnings = Vec::new();
    let patch = Patch::read(&target.resource, payload, parameters, &mut patch_warnings)?;
    let key = target.key(kind);
    let _guard = server.lock_object(&key).await;
    for _ in 0..MAX_ATTEMPTS {
        let mut warnings = patch_warnings.clone();
        let state = services::state(server, target, Freshness::Linearizable).await?;
        if let Patch::Merge(body) = &patch
            && target.resource.is_service()
            && state.get(&key).is_none()
        {
            services::check_absent(&state, &key)?;
            let body = services::created_by_patch(target, parameters, body)?;
            match create_from(server, target, kind, parameters, (body, None), warnings).await {
                Err(status) if status.is_already_exists() => continue,
                result => return result,
            }
        }
        let before = server.decrypted(stored(&state, target, &key)?)?;
        let object = match patch.patched(target, &before, parameters, &mut warnings)? {
            Some(object) => object,
            // The response has the rollout to verify, so that repeating a change that has failed does not report success.
            None if target.resource.is_service() => before.clone().into_owned(),
            None => return Ok(object_response(target, StatusCode::OK, &before, &warnings)),
        };
        let command = Command::Replace {
            object,
            part: target.part(),
            expected: Some(before.meta().resource_version),
            uid: Some(before.meta().uid.clone()),
        };
        match submit(server, target, command, parameters.dry_run, parameters.service).await {
            Err(status) if status.is_conflict() => {}
            result => return Ok(write_response(target, StatusCode::OK, &result?, warnings)),
        }
    }
    Err(Status::too_many_requests(format!(
        "{} {:?} was modified concurrently {MAX_ATTEMPTS} times during this patch; nothing was written, try again",
        target.resource.qualified(),
        key.name
    )))
}

impl Patch {
    fn read(
        resource: &Resource,
        payload: &Payload,
        parameters: &WriteParameters,
        warnings: &mut Vec<String>,
    ) -> Result<Patch, Status> {
        let media_type = match payload.media_type() {
            PLAIN_JSON | "" if resource.is_service() => MERGE_PATCH,
            other => other,
        };
        if !content_types(resource).contains(&media_type) {
            let hint = match media_type {
                STRATEGIC_MERGE_PATCH => "only core, discovery and rbac kinds have strategic merge keys",
                _ => "",
            };
            return Err(Status::unsupported_media_type(
                media_type,
                content_types(resource),
                hint,
            ));
        }
        let document = payload.patch(parameters.fields, warnings)?;
        if media_type == JSON_PATCH {
            return json::JsonPatch::read(document)
                .map(Patch::Json)
                .map_err(|error| Status::bad_request(error.to_string()));
        }
        if !document.is_object() {
            return Err(Status::bad_request("a merge patch must be an object"));
        }
        Ok(if media_type == MERGE_PATCH {
            Patch::Merge(document)
        } else {
            Patch::Strategic(document, fields_of(resource))
        })
    }

    /// `before` after this patch; `None` if nothing changes.
    fn patched(
        &self,
        target: &Target,
        before: &Object,
        parameters: &WriteParameters,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Object>, Status> {
        let unpatched = before.encode(target.version);
        let mut patched = match (self, before) {
            (Patch::Merge(patch), Object::ExposedService(stored)) => {
                services::merge(stored, unpatched.clone(), patch, parameters)?
            }
            _ => self.apply(target, unpatched.clone())?,
        };
        if let Patch::Json(patch) = self {
            services::check_restrictions_stay(before, &patched, |pointer| patch.removes(pointer))?;
        }
        if patched == unpatched {
            return Ok(None);
        }
        let seen_main = without_status(unpatched);
        decode::fill_from_path(target, &mut patched)?;
        let meta = before.meta();
        decode::check_preconditions(target, &decode::preconditions(&patched)?, meta)?;
        let sent = managed_fields::take_managed_fields(&mut patched);
        let part = target.part();
        let mut object = match part {
            Part::Status => decode::decode_status(target, before, patched, parameters.fields, warnings)?,
            Part::Main => decode::decode_update(target, before, patched, parameters.fields, warnings)?,
        };
        managed_fields::attribute(target, Some(before), &mut object, sent, (&parameters.writer, part))?;
        // kubectl sends whole lists without defaults, which often equal the stored ones after defaulting.
        if part == Part::Main && without_status(object.encode(target.version)) == seen_main {
            return Ok(None);
        }
        Ok(Some(object))
    }

    fn apply(&self, target: &Target, mut document: Value) -> Result<Value, Status> {
        match self {
            Patch::Json(patch) => patch
                .apply(&mut document)
                .map_err(|error| Status::patch_does_not_apply(&target.resource, target.name(), &error.to_string()))?,
            Patch::Merge(patch) => json_patch::merge(&mut document, patch),
            Patch::Strategic(patch, fields) => strategic::merge(&mut document, patch, fields)
                .map_err(|error| Status::bad_request(error.to_string()))?,
        }
        Ok(document)
    }
}

/// Removes `status` from an object.
pub(crate) fn without_status(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.shift_remove("status");
    }
    object
}
