//! `Rollback` of `guideway.dev/v1alpha1`: restores the configuration of an earlier revision. Create-only, and not
//! stored.
//!
//! A rollback consists of ordinary creates, replaces and deletes, which are authorized, audited and committed like
//! those of a `ChangeSet`.

mod plan;
mod services;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use guideway_resources::Object;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_state::{Command, State};
use serde_json::Value;

use self::plan::{Plan, Request, Step};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::query::{Freshness, ServiceOptions, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::from_json;
use crate::resources::types::revision::{RollbackSpec, RollbackStatus};
use crate::rest::commit::{Commit, Purpose};
use crate::rest::patch::MAX_ATTEMPTS;

/// Handles `POST`.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut received = Received::read_strictly::<RollbackSpec>(target, payload)?;
    let request = read(&received.body["spec"]).map_err(|cause| received.invalid(vec![cause]))?;
    for _ in 0..MAX_ATTEMPTS {
        let state = server.state(Freshness::Linearizable).await?;
        let planned = {
            let (state, target, name) = (Arc::clone(&state), target.clone(), received.name.clone());
            let cluster = Arc::clone(&server.cluster);
            blocking(move || {
                plan::plan(
                    &state,
                    (&target, name.as_str()),
                    request,
                    (cluster.sealer(), cluster.time()),
                )
            })
        };
        let Plan { steps, status } = planned.await??;
        let keeps_later = request.only.is_some_and(|only| only != status.from_revision);
        let commit = Commit {
            caller: &target.caller,
            dry_run: parameters.dry_run,
            purpose: Purpose::Rollback((!keeps_later).then_some(status.to_revision)),
            service: ServiceOptions::default(),
            unchanged: &[],
        };
        received.warnings = match execute(server, &state, target, steps, (&status, commit)).await {
            Err(status) if status.is_conflict() || status.is_already_exists() => continue,
            result => result?,
        };
        return Ok(received.respond(status));
    }
    Err(Status::too_many_requests(format!(
        "some of the objects were modified concurrently {MAX_ATTEMPTS} times during the rollback; nothing was written, try again"
    )))
}

fn read(sent: &Value) -> Result<Request, Cause> {
    let spec: RollbackSpec = from_json(sent);
    let request = Request {
        to: revision_number(sent, "spec.toRevision", &spec.to_revision)?,
        from: revision_number(sent, "spec.fromRevision", &spec.from_revision)?,
        only: revision_number(sent, "spec.revision", &spec.revision)?,
    };
    if request.to.and(request.only).is_some() {
        return Err(Cause {
            field: "spec.revision".to_owned(),
            reason: CauseReason::FieldValueForbidden,
            message: "must not be combined with spec.toRevision; remove one of them".to_owned(),
        });
    }
    Ok(request)
}

/// Parses the value of an optional field of `spec`.
pub(super) fn revision_number(spec: &Value, field: &str, value: &Value) -> Result<Option<u64>, Cause> {
    let wrong_type = |field: &str, message: String| Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueTypeInvalid,
        message,
    };
    match value.as_u64() {
        _ if !(spec.is_object() || spec.is_null()) => Err(wrong_type("spec", "must be an object".to_owned())),
        None if !value.is_null() => Err(wrong_type(field, format!("{value}: must be a revision number"))),
        number => Ok(number),
    }
}

/// Authorizes the steps, then commits or dry-runs them. Returns the warnings.
async fn execute(
    server: &Server,
    state: &Arc<State>,
    rollback: &Target,
    steps: Vec<Step>,
    (status, commit): (&RollbackStatus, Commit<'_>),
) -> Result<Vec<String>, Status> {
    if steps.is_empty() {
        if commit.dry_run {
            rollback.caller.set_audited();
        }
        return Ok(Vec::new());
    }
    let mut authorized = Vec::with_capacity(steps.len());
    for Step { key, mut command } in steps {
        let target = rollback.of(&key);
        authorize(server, state, &target, &command)?;
        authorization::restrict_endpoints(state, &target, &mut command)?;
        let command = server.encrypted(command, state)?;
        authorized.push(Step { key, command });
    }
    let state_for_warnings = Arc::clone(state);
    let (mut warnings, steps) =
        blocking(move || (admission_warnings(&state_for_warnings, &authorized), authorized)).await?;
    let label = format!("rollback to revision {}", status.to_revision);
    let targets: Vec<Target> = steps.iter().map(|step| rollback.of(&step.key)).collect();
    let items: Vec<(&str, &Target)> = targets.iter().map(|target| (label.as_str(), target)).collect();
    let commands = steps.into_iter().map(|step| step.command).collect();
    let written = commit.submit(server, state, &items, commands).await?;
    warnings.extend(written.warnings);
    Ok(warnings)
}

/// The warnings that applying the restored objects would give.
fn admission_warnings(state: &State, steps: &[Step]) -> Vec<String> {
    let objects = steps.iter().filter_map(|step| match &step.command {
        Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
        _ => None,
    });
    let objects: Vec<&Object> = objects.collect();
    let mut warnings = Vec::new();
    for (object, texts) in objects.iter().zip(state.warnings_for_all(&objects)) {
        warnings.extend(texts.into_iter().map(|text| format!("{}: {text}", object.key())));
    }
    warnings
}

fn authorize(server: &Server, state: &State, target: &Target, command: &Command) -> Result<(), Status> {
    let (verb, name, object) = match command {
        Command::Create { object, .. } => (Verb::Create, "", Some(object)),
        Command::Replace { object, .. } => (Verb::Update, target.name(), Some(object)),
        _ => (Verb::Delete, target.name(), None),
    };
    authorization::check_verb(server, target, verb.as_str(), name)?;
    object.map_or(Ok(()), |object| authorization::check_grant(state, target, object))
}
