//! Commits a write to one service, or to one of its parts, as a change of several objects.

use std::sync::Arc;

use guideway_resources::{Kind, Object, parts};
use guideway_state::command::Part;
use guideway_state::{Command, Refusal, State};
use guideway_wire::RawObject;
use guideway_wire::change_set::{AppliedObject, ApplyResult};
use guideway_wire::exposed_service::ServiceStatus;

use super::Written;
use crate::context::Server;
use crate::http::errors::refused;
use crate::http::query::{Freshness, ServiceOptions};
use crate::http::status::Status;
use crate::request::service_status;
use crate::request::target::Target;
use crate::rest::commit::{self, Commit, Purpose, Role, status};
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::services::{self, as_service};

/// Whether a command writes a service, or an object that is or may become a part of one.
pub(super) async fn is_concerned(server: &Server, local: &State, command: &Command) -> Result<bool, Status> {
    let (key, written) = match command {
        Command::Create { object, .. }
        | Command::Replace {
            object,
            part: Part::Main,
            ..
        } => (object.key(), Some(object)),
        Command::Delete { key, .. } => (key.clone(), None),
        _ => return Ok(false),
    };
    if !parts::KINDS.contains(&key.kind) {
        return Ok(key.kind == Kind::ExposedService);
    }
    let is_labelled = |object: &Object| parts::labelled_service(object).is_some();
    if written.is_none() && local.get(&key).is_none() {
        // This node may not have applied the object's creation yet.
        let current = server.state(Freshness::Linearizable).await?;
        return Ok(current.get(&key).is_some_and(is_labelled));
    }
    Ok(written.into_iter().chain(local.get(&key)).any(is_labelled))
}

/// Commits the command with all that follows from it.
pub(super) async fn submit(
    server: &Server,
    target: &Target,
    command: Command,
    dry_run: bool,
    options: ServiceOptions,
) -> Result<Written, Status> {
    let commit = Commit {
        caller: &target.caller,
        dry_run,
        purpose: Purpose::Change {
            confirm_within_ms: options.confirm_within_ms,
        },
        service: options,
    };
    for _ in 0..MAX_ATTEMPTS {
        let state = server.state(Freshness::Linearizable).await?;
        let before = check_preconditions(&state, target, &command)?;
        let written = match commit
            .submit(server, &state, &[("", target)], vec![command.clone()])
            .await
        {
            // The status of a part has changed, or another write has come first.
            Err(status) if status.is_conflict() || status.is_already_exists() => continue,
            result => result?,
        };
        return Ok(respond(server, &state, commit, before.as_ref(), written).await);
    }
    Err(Status::too_many_requests(format!(
        "the service was modified concurrently {MAX_ATTEMPTS} times; nothing was written, try again"
    )))
}

/// Checks the command's own preconditions, which no retry can meet. Returns the object before the write.
fn check_preconditions(state: &State, target: &Target, command: &Command) -> Result<Option<Object>, Status> {
    let (key, expected, uid) = match command {
        Command::Replace {
            object, expected, uid, ..
        } => (object.key(), *expected, uid.as_ref()),
        Command::Delete { key, expected, uid } => (key.clone(), *expected, uid.as_ref()),
        Command::Create { object, .. } if state.get(&object.key()).is_some() => {
            return Err(refused(Refusal::AlreadyExists(object.key())));
        }
        _ => return Ok(None),
    };
    let Some(before) = state.get(&key).cloned() else {
        return Err(refused(Refusal::NotFound(key)));
    };
    services::check_readable(state, target, &before)?;
    let actual = before.meta().resource_version;
    if expected.is_some_and(|expected| expected != actual) || uid.is_some_and(|uid| *uid != before.meta().uid) {
        return Err(refused(Refusal::Conflict { key, expected, actual }));
    }
    Ok(Some(before))
}

/// The parts that a service has after a write to it.
fn kept_parts(written: &commit::Written) -> Vec<&Object> {
    let done = written.done.iter();
    let kept = done.filter(|done| matches!(done.role, Role::Part(_)) && done.result != ApplyResult::Deleted);
    kept.map(|done| &done.object).collect()
}

async fn respond(
    server: &Server,
    state: &State,
    commit: Commit<'_>,
    before: Option<&Object>,
    mut written: commit::Written,
) -> Written {
    let warnings = std::mem::take(&mut written.warnings);
    let requested = written.done.iter().find(|done| done.role == Role::Requested);
    let first = written.done.iter().find(|done| done.role != Role::Leftover);
    let requested = requested.or(first).unwrap_or(&written.done[0]);
    let object = requested.object.clone();
    let Some(service) = as_service(&requested.object) else {
        return Written {
            object,
            warnings,
            status: None,
        };
    };
    let parts = kept_parts(&written);
    let mut status = ServiceStatus::default();
    if requested.result != ApplyResult::Deleted {
        if commit.dry_run {
            let expansion = guideway_expose::expand(service, commit.service.naming);
            let expanded = expansion.into_iter().flat_map(|expansion| expansion.parts);
            status.manifests = expanded.map(|part| RawObject(part.manifest)).collect();
        } else {
            let current = Arc::clone(&server.cluster.watch().borrow().state);
            status = service_status::of_parts(&current, &parts);
        }
        let before = before.and_then(as_service);
        if let Some(before) = before {
            status.removed_endpoints = guideway_expose::removed_endpoints(before, service);
        }
        status.advice = guideway_expose::advice(service, before.map(Arc::as_ref));
    }
    let others = Vec::from_iter(written.done.iter().filter(|done| done.role != Role::Requested));
    status.addresses = service_status::addresses(others.iter().map(|done| &done.object));
    let applied = others.iter().map(|done| AppliedObject {
        result: done.result,
        object: RawObject(done.encode(done.object.kind().info().version)),
    });
    status.change = Some(status::of(server, state, commit, &written, applied.collect()).await);
    Written {
        object,
        warnings,
        status: Some(status),
    }
}
