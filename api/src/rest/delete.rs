//! `DELETE` on an object and on a collection.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use futures_util::{StreamExt, TryStreamExt, stream};
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::Command;
use serde_json::{Value, json};

use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::{Freshness, Parameters, ServiceOptions};
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::commit::{Commit, Purpose, Role};
use crate::rest::decode::{Preconditions, check_preconditions, parse_version};
use crate::rest::dry_run::DryRun;
use crate::rest::list::list_metadata;
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::write::{submit, write_response};
use crate::rest::{losses, services};

/// Maximum deletes in flight for one `deletecollection`.
const CONCURRENT_DELETES: usize = 32;

/// The fields of Kubernetes' `DeleteOptions`.
const FIELDS: [&str; 8] = [
    "apiVersion",
    "dryRun",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "kind",
    "orphanDependents",
    "preconditions",
    "propagationPolicy",
];

/// `DeleteOptions`, from body and query.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DeleteOptions {
    pub(crate) preconditions: Preconditions,
    pub(crate) dry_run: bool,
    pub(crate) service: ServiceOptions,
}

impl DeleteOptions {
    /// Parses the options. There are no finalizers to wait for, and only an ExposedService has dependents to orphan.
    pub(crate) fn read(parameters: &Parameters, payload: &Payload) -> Result<DeleteOptions, Status> {
        let mut options = DeleteOptions {
            dry_run: parameters.dry_run()?,
            service: parameters.service_options()?,
            ..DeleteOptions::default()
        };
        options.service.orphans =
            orphans(parameters.get("propagationPolicy"))? || parameters.flag("orphanDependents")?;
        if payload.is_empty() {
            return Ok(options);
        }
        let body = payload.object(FieldValidation::Ignore, &mut Vec::new())?;
        if let Some(kind) = body["kind"]
            .as_str()
            .filter(|kind| !["", "DeleteOptions"].contains(kind))
        {
            return Err(Status::bad_request(format!(
                "the body of a delete must be a DeleteOptions, not a {kind}"
            )));
        }
        check_fields(&body)?;
        options.service.orphans |= orphans(body["propagationPolicy"].as_str())? || body["orphanDependents"] == true;
        for entry in body["dryRun"].as_array().into_iter().flatten() {
            if entry != "All" {
                return Err(Status::bad_request(format!(
                    "dryRun: {entry}: the only supported value is All"
                )));
            }
            options.dry_run = true;
        }
        let preconditions = &body["preconditions"];
        if let Some(version) = preconditions["resourceVersion"].as_str() {
            options.preconditions.version = Some(parse_version("preconditions.resourceVersion", version)?);
        }
        options.preconditions.uid = preconditions["uid"].as_str().map(|uid| Uid(uid.to_owned()));
        Ok(options)
    }

    /// Checks the preconditions against a computed object, which has a UID but no version.
    pub(crate) fn check_computed(&self, target: &Target, uid: &str) -> Result<(), Status> {
        let meta = ObjectMeta {
            uid: Uid(uid.to_owned()),
            ..ObjectMeta::default()
        };
        check_preconditions(target, &self.preconditions, &meta)
    }
}

/// A filter or a mistyped `dryRun` in the body would be ignored, and the request would delete more than was asked.
fn check_fields(body: &Value) -> Result<(), Status> {
    for (name, value) in body.as_object().into_iter().flatten() {
        match name.as_str() {
            "dryRun" if !value.is_array() && !value.is_null() => {
                return Err(Status::bad_request(
                    "dryRun: must be the list [\"All\"]; nothing was deleted",
                ));
            }
            name if FIELDS.contains(&name) => {}
            _ => {
                return Err(Status::bad_request(format!(
                    "DeleteOptions has no field {name:?}, and filters belong in the query; nothing was deleted"
                )));
            }
        }
    }
    Ok(())
}

/// Whether a `propagationPolicy` leaves the dependents.
fn orphans(policy: Option<&str>) -> Result<bool, Status> {
    match policy {
        Some("Orphan") => Ok(true),
        None | Some("" | "Background" | "Foreground") => Ok(false),
        Some(other) => Err(Status::bad_request(format!(
            "propagationPolicy: {other:?}: supported values are Orphan, Background and Foreground"
        ))),
    }
}

/// Handles `DELETE` on an object.
pub(crate) async fn delete(
    server: &Server,
    target: &Target,
    kind: Kind,
    options: DeleteOptions,
) -> Result<Response<Body>, Status> {
    let command = Command::Delete {
        key: target.key(kind),
        expected: options.preconditions.version,
        uid: options.preconditions.uid,
    };
    let deleted = submit(server, target, command, options.dry_run, options.service).await?;
    if target.resource.delete_returns_object() {
        return Ok(write_response(target, StatusCode::OK, &deleted, Vec::new()));
    }
    let mut response = response::json(StatusCode::OK, &success(target, &deleted.object));
    response::warn(&mut response, &deleted.warnings);
    Ok(response)
}

/// Handles `DELETE` on a collection: every selected object, each deleted unless it has been replaced meanwhile.
pub(crate) async fn delete_collection(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &Parameters,
    options: DeleteOptions,
) -> Result<Response<Body>, Status> {
    let selector = parameters.selector()?;
    let state = services::state(server, target, Freshness::Linearizable).await?;
    let selected: Vec<(ObjectKey, Uid)> = state
        .list(kind, target.namespace.as_deref(), None)
        .filter(|object| selector.matches(object.meta()))
        .map(|object| (object.key(), object.meta().uid.clone()))
        .take(parameters.limit()?.unwrap_or(usize::MAX))
        .collect();
    let warnings;
    let is_of_service =
        |(key, _): &(ObjectKey, Uid)| kind == Kind::ExposedService || state.get(key).and_then(parts::owner).is_some();
    let mut deleted: Vec<Object> = if selected.iter().any(is_of_service) {
        let (objects, found) = delete_together(server, target, selected, &options).await?;
        warnings = found;
        objects
    } else if options.dry_run {
        target.caller.set_audited();
        let mut simulation = DryRun::begin(Arc::clone(&state), server.cluster.time());
        let commands = selected.into_iter().map(|(key, uid)| delete_command(key, uid));
        let deleted = commands
            .map(|command| Ok(server.decrypted_or_redacted(simulation.apply(command)?)))
            .collect::<Result<_, Status>>()?;
        warnings = simulation.warnings(server, &target.caller).await?;
        deleted
    } else {
        // Each delete alone may stop nothing, as with the EndpointSlices of one Service.
        let all = selected.iter().cloned().map(|(key, uid)| delete_command(key, uid));
        let all = Command::Together(all.collect());
        warnings = losses::predict(server, &target.caller, &all).await?.warnings;
        stream::iter(selected.into_iter().map(|(key, uid)| async move {
            match submit(server, target, delete_command(key, uid), false, options.service).await {
                Ok(written) => Ok(Some(written.object)),
                Err(status) if status.is_conflict() || status.code() == StatusCode::NOT_FOUND => Ok(None),
                Err(status) => Err(status),
            }
        }))
        .buffer_unordered(CONCURRENT_DELETES)
        .try_filter_map(|deleted| async move { Ok(deleted) })
        .try_collect()
        .await?
    };
    deleted.sort_by_key(Object::key);
    let items = deleted.iter().map(|object| object.encode(target.version)).collect();
    let version = server.state(Freshness::Local).await?.revision();
    let list = target.view.list(target, list_metadata(version, None), items);
    let mut response = response::json(StatusCode::OK, &list);
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// Deletes services in one change, or refuses to delete their parts. Returns the objects and the warnings.
async fn delete_together(
    server: &Server,
    target: &Target,
    mut selected: Vec<(ObjectKey, Uid)>,
    options: &DeleteOptions,
) -> Result<(Vec<Object>, Vec<String>), Status> {
    let commit = Commit {
        caller: &target.caller,
        dry_run: options.dry_run,
        purpose: Purpose::Change {
            confirm_within_ms: options.service.confirm_within_ms,
        },
        service: options.service,
        unchanged: &[],
    };
    for _ in 0..MAX_ATTEMPTS {
        let state = server.state(Freshness::Linearizable).await?;
        selected.retain(|(key, uid)| state.get(key).is_some_and(|stored| stored.meta().uid == *uid));
        if selected.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        let targets = Vec::from_iter(selected.iter().map(|(key, _)| target.of(key)));
        let items = Vec::from_iter(targets.iter().map(|target| ("", target)));
        let commands = selected.iter().cloned().map(|(key, uid)| delete_command(key, uid));
        let written = match commit.submit(server, &state, &items, commands.collect()).await {
            Err(status) if status.is_conflict() || status.code() == StatusCode::NOT_FOUND => continue,
            result => result?,
        };
        let requested = written.done.into_iter().filter(|done| done.role == Role::Requested);
        return Ok((requested.map(|done| done.object).collect(), written.warnings));
    }
    Err(Status::too_many_requests(format!(
        "some of the services were modified concurrently {MAX_ATTEMPTS} times; nothing was deleted, try again"
    )))
}

fn delete_command(key: ObjectKey, uid: Uid) -> Command {
    Command::Delete {
        key,
        expected: None,
        uid: Some(uid),
    }
}

fn success(target: &Target, deleted: &Object) -> Value {
    let mut details = json!({
        "name": deleted.meta().name,
        "kind": target.resource.plural,
        "uid": deleted.meta().uid.0,
    });
    if !target.resource.group.is_empty() {
        details["group"] = Value::from(target.resource.group);
    }
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": details,
        "code": 200,
    })
}
