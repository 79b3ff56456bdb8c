//! Create and update, and the commit of a request that writes one object.

mod service;

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::meta::Uid;
use guideway_resources::resource::Rebalance;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::command::Part;
use guideway_state::{Command, Refusal, State};
use guideway_wire::change_set::ApplyResult;
use guideway_wire::exposed_service::ServiceStatus;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::errors::refused;
use crate::http::query::{Freshness, ServiceOptions, WriteParameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::commit::{self, Commit, Purpose, Role, key_of};
use crate::rest::decode::{self, Preconditions, metadata_text};
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::{managed_fields, services};

/// Number of random characters appended to `generateName`.
const SUFFIX_LENGTH: usize = 5;
/// Longest prefix taken from `generateName`, so that the name stays a DNS label.
const PREFIX_LENGTH: usize = 63 - SUFFIX_LENGTH;
/// Omits vowels and look-alikes, so that suffixes cannot spell words.
const SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Names tried before `generateName` gives up.
const NAME_TRIES: usize = 8;

/// Handles `POST` on a collection.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut warnings = Vec::new();
    let (mut body, sent) = decode::received(target, parameters, payload, &mut warnings)?;
    services::prepare_new(target, parameters, &mut body)?;
    create_from(server, target, kind, parameters, (body, sent), warnings).await
}

/// Creates the object of a body, which has the fields of the path. The second value has the `managedFields` that came with it.
pub(crate) async fn create_from(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &WriteParameters,
    (mut body, sent): (Value, Option<Value>),
    mut warnings: Vec<String>,
) -> Result<Response<Body>, Status> {
    let prefix = generate_prefix(&body);
    if let Some(prefix) = &prefix {
        body["metadata"]["name"] = Value::from(generated_name(prefix));
    }
    let mut object = decode::decode(target, kind, body, parameters.fields, &mut warnings)?;
    if object.meta().resource_version != 0 {
        return Err(Status::bad_request(
            "resourceVersion should not be set on objects to be created",
        ));
    }
    let writer = (parameters.writer.as_str(), Part::Main);
    managed_fields::attribute(target, None, &mut object, sent, writer)?;
    let mut tries = 1;
    let created = loop {
        let command = Command::Create {
            object: object.clone(),
            uid: Uid(Uuid::new_v4().to_string()),
        };
        match (
            submit(server, target, command, parameters.dry_run, parameters.service).await,
            &prefix,
        ) {
            (Err(status), Some(prefix)) if status.is_already_exists() && tries < NAME_TRIES => {
                tries += 1;
                object.meta_mut().name = generated_name(prefix);
            }
            (result, _) => break result?,
        }
    };
    Ok(write_response(target, StatusCode::CREATED, &created, warnings))
}

/// Handles `PUT` on an object or its status.
pub(crate) async fn update(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut body_warnings = Vec::new();
    let (body, sent) = decode::received(target, parameters, payload, &mut body_warnings)?;
    let preconditions = decode::preconditions(&body)?;
    let part = target.part();
    let key = target.key(kind);
    let _guard = server.lock_object(&key).await;
    for _ in 0..MAX_ATTEMPTS {
        let mut warnings = body_warnings.clone();
        let (body, sent) = (body.clone(), sent.clone());
        let state = state_for_update(server, target, &key, &preconditions).await?;
        let stored = &*server.decrypted(stored(&state, target, &key)?)?;
        services::check_restrictions_stay(stored, &body, |_| false)?;
        let mut object = match part {
            Part::Status => decode::decode_status(target, stored, body, parameters.fields, &mut warnings)?,
            Part::Main => decode::decode_update(target, stored, body, parameters.fields, &mut warnings)?,
        };
        decode::check_preconditions(target, &preconditions, stored.meta())?;
        managed_fields::attribute(target, Some(stored), &mut object, sent, (&parameters.writer, part))?;
        let command = Command::Replace {
            object,
            part,
            expected: Some(stored.meta().resource_version),
            uid: Some(stored.meta().uid.clone()),
        };
        match submit(server, target, command, parameters.dry_run, parameters.service).await {
            // Field ownership was computed from a stale version, so retry.
            Err(status) if status.is_conflict() && preconditions.version.is_none() => {}
            result => return Ok(write_response(target, StatusCode::OK, &result?, warnings)),
        }
    }
    Err(Status::too_many_requests(format!(
        "{} {:?} was modified concurrently {MAX_ATTEMPTS} times during this update; nothing was written, try again",
        target.resource.qualified(),
        key.name
    )))
}

/// The local state if it has the expected version of the object, otherwise a linearizable read.
async fn state_for_update(
    server: &Server,
    target: &Target,
    key: &ObjectKey,
    seen: &Preconditions,
) -> Result<Arc<State>, Status> {
    if let Some(version) = seen.version {
        let local = services::state(server, target, Freshness::Local).await?;
        let has = |object: &Object| object.meta().resource_version == version;
        if local.get(key).is_some_and(has) {
            return Ok(local);
        }
    }
    services::state(server, target, Freshness::Linearizable).await
}

/// The result of a write.
pub(crate) struct Written {
    /// The object after the write.
    pub(crate) object: Object,
    /// Admission warnings and the losses; for a dry run, the whole effect on traffic.
    pub(crate) warnings: Vec<String>,
    /// The status of an ExposedService, with the result of the write.
    status: Option<ServiceStatus>,
}

/// Commits a command and audits its outcome, or dry-runs it on a copy of the state.
pub(crate) async fn submit(
    server: &Server,
    target: &Target,
    mut command: Command,
    dry_run: bool,
    options: ServiceOptions,
) -> Result<Written, Status> {
    let local = server.state(Freshness::Local).await?;
    written_object(&command).map_or(Ok(()), |object| authorization::check_grant(&local, target, object))?;
    authorization::restrict_endpoints(&local, target, &mut command)?;
    // Some faults of a Secret are found only while it is encrypted.
    let command = server.encrypted(command, &local)?;
    let mut warnings = written_object(&command).map_or(Vec::new(), |object| local.warnings_for(object, &[]));
    let commit = Commit {
        caller: &target.caller,
        dry_run,
        purpose: Purpose::Change {
            confirm_within_ms: options.confirm_within_ms,
        },
        service: options,
        unchanged: &[],
    };
    let (state, mut committed) = Box::pin(commit_one(server, target, commit, &command, local)).await?;
    let mut all_warnings = std::mem::take(&mut committed.warnings);
    all_warnings.append(&mut warnings);
    let Some(done) = committed.done.iter().find(|done| done.role == Role::Requested) else {
        return Err(refused(Refusal::NotFound(key_of(&command))));
    };
    let mut object = match done.result {
        ApplyResult::Deleted => server.decrypted_or_redacted(done.object.clone()),
        _ => server.decrypted(&done.object)?.into_owned(),
    };
    let mut status = None;
    match &mut object {
        Object::ExposedService(service) => {
            status = Some(Box::pin(service::status(server, &state, commit, service, &committed)).await);
        }
        Object::Rebalance(rebalance) if dry_run && done.result == ApplyResult::Created => {
            let _guard = server.lock_dry_run(&target.caller).await;
            let preview = server.cluster.preview_rebalance(Rebalance::clone(rebalance)).await;
            Arc::make_mut(rebalance).status = preview;
        }
        _ => {}
    }
    Ok(Written {
        object,
        warnings: all_warnings,
        status,
    })
}

/// Plans again for as long as other writes come first. Returns the state on which the commit was planned, and its result.
async fn commit_one(
    server: &Server,
    target: &Target,
    commit: Commit<'_>,
    command: &Command,
    local: Arc<State>,
) -> Result<(Arc<State>, commit::Written), Status> {
    let key = key_of(command);
    // Other objects follow from a service. And an object that this node does not have yet may be a part.
    let may_be_part = matches!(command, Command::Delete { .. }) && parts::KINDS.contains(&key.kind);
    let needs_current = key.kind == Kind::ExposedService || (may_be_part && local.get(&key).is_none());
    let mut first = (!needs_current).then_some(local);
    for _ in 0..MAX_ATTEMPTS {
        let is_current = first.is_none();
        let state = match first.take() {
            Some(local) => local,
            None => server.state(Freshness::Linearizable).await?,
        };
        if is_current {
            check_preconditions(&state, target, command)?;
        }
        match commit
            .submit(server, &state, &[("", target)], vec![command.clone()])
            .await
        {
            Err(status) if status.is_conflict() || (is_current && status.is_already_exists()) => {}
            result => return Ok((state, result?)),
        }
    }
    Err(Status::too_many_requests(format!(
        "{key} was modified concurrently {MAX_ATTEMPTS} times; nothing was written, try again"
    )))
}

/// Checks the command's own preconditions, which no retry can meet.
fn check_preconditions(state: &State, target: &Target, command: &Command) -> Result<(), Status> {
    let key = key_of(command);
    let (expected, uid) = match command {
        Command::Replace { expected, uid, .. } | Command::Delete { expected, uid, .. } => (*expected, uid.as_ref()),
        _ if state.get(&key).is_some() => return Err(refused(Refusal::AlreadyExists(key))),
        _ => return Ok(()),
    };
    let Some(stored) = state.get(&key) else {
        return Err(refused(Refusal::NotFound(key)));
    };
    let deletes = matches!(command, Command::Delete { .. });
    if !(deletes && authorization::is_granted_on_service(state, target, &[Verb::Delete])) {
        services::check_readable(state, target, stored)?;
    }
    let actual = stored.meta().resource_version;
    if expected.is_some_and(|expected| expected != actual) || uid.is_some_and(|uid| *uid != stored.meta().uid) {
        return Err(refused(Refusal::Conflict { key, expected, actual }));
    }
    Ok(())
}

fn written_object(command: &Command) -> Option<&Object> {
    match command {
        Command::Create { object, .. }
        | Command::Replace {
            object,
            part: Part::Main,
            ..
        } => Some(object),
        _ => None,
    }
}

/// A stored object, or 404.
pub(crate) fn stored<'a>(state: &'a State, target: &Target, key: &ObjectKey) -> Result<&'a Object, Status> {
    state
        .get(key)
        .ok_or_else(|| Status::not_found(&target.resource, &key.name))
}

/// The response to a write, with earlier `warnings` first.
pub(crate) fn write_response(
    target: &Target,
    code: StatusCode,
    written: &Written,
    mut warnings: Vec<String>,
) -> Response<Body> {
    warnings.extend_from_slice(&written.warnings);
    let mut object = written.object.encode(target.version);
    if let Some(status) = &written.status {
        object["status"] = json!(status);
    }
    json_response(target, code, object, &warnings)
}

/// A response with one object and warnings.
pub(crate) fn object_response(
    target: &Target,
    code: StatusCode,
    object: &Object,
    warnings: &[String],
) -> Response<Body> {
    json_response(target, code, object.encode(target.version), warnings)
}

fn json_response(target: &Target, code: StatusCode, object: Value, warnings: &[String]) -> Response<Body> {
    let mut response = response::json(code, &target.view.one(target, object));
    response::warn(&mut response, warnings);
    response
}

/// The `generateName` prefix; `None` if the body has a name or no prefix.
fn generate_prefix(body: &Value) -> Option<String> {
    let prefix = metadata_text(body, "generateName");
    let wanted = metadata_text(body, "name").is_empty() && !prefix.is_empty();
    wanted.then(|| prefix.chars().take(PREFIX_LENGTH).collect())
}

fn generated_name(prefix: &str) -> String {
    let random = Uuid::new_v4().into_bytes();
    let suffix = random
        .iter()
        .take(SUFFIX_LENGTH)
        .map(|byte| char::from(SUFFIX_ALPHABET[usize::from(*byte) % SUFFIX_ALPHABET.len()]));
    prefix.chars().chain(suffix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_are_prefix_and_suffix() {
        let one = generated_name("web-");
        assert_eq!(one.len(), "web-".len() + SUFFIX_LENGTH);
        assert!(one.starts_with("web-"));
        assert_ne!(one, generated_name("web-"));
        let body = serde_json::json!({"metadata": {"generateName": "x".repeat(200)}});
        let prefix = generate_prefix(&body).expect("a prefix");
        assert_eq!(generated_name(&prefix).len(), 63);
        let named = serde_json::json!({"metadata": {"generateName": "x", "name": "y"}});
        assert_eq!(generate_prefix(&named), None);
    }
}
