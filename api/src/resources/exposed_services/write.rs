//! Creates, changes and deletes a service, each as one ChangeSet with the caller's permissions.

use axum::body::Body;
use axum::http::{HeaderMap, Response, StatusCode};
use guideway_expose::{APPLY_MANAGER, DASHBOARD_MANAGER, Error, MANAGER, Naming, Plan, Spec};
use guideway_resources::object::FieldValidation;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_status::condition::enumerate;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{encode, encoded, foreign_objects, status, stored_objects};
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::query::{Freshness, Parameters, WriteParameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::change_sets::{self, Set};
use crate::resources::create_only::Received;
use crate::resources::types::RawObject;
use crate::resources::types::change_set::{ApplyResult, ChangeSetSpec, ChangeSetStatus};
use crate::resources::types::exposed_service::ServiceStatus;
use crate::rest::delete::DeleteOptions;
use crate::rest::patch::{APPLY_PATCH, MAX_ATTEMPTS, MERGE_PATCH};

/// A request's target and options.
struct Writer<'a> {
    server: &'a Server,
    target: &'a Target,
    name: &'a str,
    parameters: WriteParameters,
    confirm_within: Option<&'a str>,
    naming: Naming,
}

/// Handles `POST`, which needs a new name, and `PATCH`, which creates or changes.
pub(super) async fn write(
    server: &Server,
    target: &Target,
    (parameters, headers): (&Parameters, &HeaderMap),
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut received = receive(target, payload)?;
    let writer = Writer::new(server, target, &received.name, parameters, headers)?;
    let key = ObjectKey {
        name: received.name.clone(),
        ..target.key(Kind::Gateway)
    };
    let _guard = server.lock_object(&key).await;
    for _ in 0..MAX_ATTEMPTS {
        let state = server.state(Freshness::Linearizable).await?;
        let mut stored = stored_objects(&state, target, writer.name)?;
        let is_new = guideway_expose::describe(writer.name, &stored).is_none();
        if !is_new && target.name.is_none() {
            return Err(Status::already_exists(&target.resource, writer.name));
        }
        let plan = writer.plan(&state, &received, stored.clone()).await?;
        check_address_pool(&state, &key, &plan).map_err(|cause| received.invalid(vec![cause]))?;
        let (change, warnings) = match writer.apply(&plan, &stored).await {
            Err(status) if status.is_conflict() && !status.is_field_conflict() => continue,
            result => result?.map_err(Status::collision)?,
        };
        stored.retain(|object| !plan.deletions.contains(&guideway_expose::identity(object)));
        for written in written_objects(&change) {
            stored.retain(|object| object.key() != written.key());
            stored.push(written);
        }
        let status = writer.status(plan, change, &stored);
        let service = encode(target, writer.name, &stored, status).unwrap_or_default();
        received.warnings.extend(warnings);
        let code = if is_new { StatusCode::CREATED } else { StatusCode::OK };
        return Ok(respond(target, code, service, &received.warnings));
    }
    Err(Status::too_many_requests(format!(
        "the service was modified concurrently {MAX_ATTEMPTS} times; nothing was written, try again"
    )))
}

/// Handles `DELETE`.
pub(super) async fn delete(
    server: &Server,
    target: &Target,
    (parameters, headers): (&Parameters, &HeaderMap),
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let options = DeleteOptions::read(parameters, payload)?;
    if options.preconditions.version.is_some() || options.preconditions.uid.is_some() {
        return Err(Status::bad_request(
            "preconditions: an ExposedService is not stored; omit them",
        ));
    }
    let mut writer = Writer::new(server, target, target.name(), parameters, headers)?;
    writer.parameters.dry_run = options.dry_run;
    let state = server.state(Freshness::Linearizable).await?;
    let stored = stored_objects(&state, target, writer.name)?;
    if stored.is_empty() {
        return Err(Status::not_found(&target.resource, writer.name));
    }
    let spec = ChangeSetSpec {
        deletions: stored.iter().map(encoded).collect(),
        ..ChangeSetSpec::default()
    };
    let (change, warnings) = writer.submit(spec, options.dry_run).await?;
    let status = ServiceStatus {
        change: Some(change),
        ..ServiceStatus::default()
    };
    // A service whose Gateway is gone has no settings to show.
    let service =
        encode(target, writer.name, &stored, status).unwrap_or_else(|| json!({"metadata": {"name": writer.name}}));
    Ok(respond(target, StatusCode::OK, service, &warnings))
}

/// Refuses to pick among address pools by their names: one may be public, and the other private.
pub(in crate::resources) fn check_address_pool(state: &State, gateway: &ObjectKey, plan: &Plan) -> Result<(), Cause> {
    let takes_any = match (&plan.addresses, state.get(gateway)) {
        (Some(addresses), Some(Object::Gateway(stored))) => addresses.is_empty() && !stored.spec.addresses.is_empty(),
        (Some(addresses), _) => addresses.is_empty(),
        (None, stored) => stored.is_none(),
    };
    match state.tied_address_pools(gateway) {
        Some(pools) if takes_any => Err(Cause {
            field: "spec.addresses".to_owned(),
            reason: CauseReason::FieldValueRequired,
            message: format!(
                "is required, because the IPAddressPools {} have the same priority; name one of them, or give one a priority",
                enumerate(&pools, ", ")
            ),
        }),
        _ => Ok(()),
    }
}

/// A misspelt field is an error, because the service would lack its setting.
fn receive<'a>(target: &'a Target, payload: &Payload) -> Result<Received<'a>, Status> {
    let strict = FieldValidation::Strict;
    let body = match payload.media_type() {
        MERGE_PATCH => payload.patch(strict, &mut Vec::new())?,
        APPLY_PATCH => payload.applied(strict, &mut Vec::new())?,
        _ => payload.object(strict, &mut Vec::new())?,
    };
    let mut received = Received::of::<Spec>(target, strict, body, Vec::new())?;
    for field in ["labels", "annotations", "resourceVersion"] {
        if received.body["metadata"].get(field).is_some() {
            (received.warnings).push(format!(
                "metadata.{field}: has no effect, because an ExposedService is not stored"
            ));
        }
    }
    Ok(received)
}

fn written_objects(change: &ChangeSetStatus) -> Vec<Object> {
    let written = (change.objects.iter()).filter(|applied| applied.result != ApplyResult::Deleted);
    written
        .filter_map(|applied| Object::deserialize(&applied.object.0).ok())
        .collect()
}

fn respond(target: &Target, code: StatusCode, service: Value, warnings: &[String]) -> Response<Body> {
    let mut response = response::json(code, &target.view.one(target, service));
    response::warn(&mut response, warnings);
    response
}

impl<'a> Writer<'a> {
    fn new(
        server: &'a Server,
        target: &'a Target,
        name: &'a str,
        parameters: &'a Parameters,
        headers: &HeaderMap,
    ) -> Result<Writer<'a>, Status> {
        Ok(Writer {
            server,
            target,
            name,
            confirm_within: parameters.get("confirmWithin"),
            naming: match parameters.flag("nameFlags")? {
                true => Naming::Flags,
                false => Naming::Fields,
            },
            parameters: WriteParameters {
                // Every client has this manager, so that each can update what another has created.
                field_manager: Some(MANAGER.to_owned()),
                fields: FieldValidation::Strict,
                ..parameters.write(headers)?
            },
        })
    }

    /// Plans a request against the service's objects, and those of other owners whose names it may need.
    async fn plan(&self, state: &State, received: &Received<'_>, mut stored: Vec<Object>) -> Result<Plan, Status> {
        let (namespace, name) = (self.target.namespace.clone().unwrap_or_default(), self.name.to_owned());
        stored.extend(foreign_objects(state, &namespace, &name));
        let spec = received.body["spec"].clone();
        let naming = self.naming;
        let plan = blocking(move || guideway_expose::plan(&namespace, &name, &spec, &stored, naming)).await?;
        plan.map_err(|error| match error {
            Error::Invalid { field, rule } => received.invalid(vec![Cause {
                field,
                reason: CauseReason::FieldValueInvalid,
                message: rule,
            }]),
            other => Status::collision(other.to_string()),
        })
    }

    /// Tries a plan, and applies it unless the cluster would not serve its objects. The inner error says why it would not.
    async fn apply(
        &self,
        plan: &Plan,
        stored: &[Object],
    ) -> Result<Result<(ChangeSetStatus, Vec<String>), String>, Status> {
        let mut objects = json!(plan.objects);
        // The plan has the stored endpoints, so it must not undo a change that another node has made to them since.
        if let Some(backend) = stored
            .iter()
            .find(|one| one.kind() == Kind::Backend && one.meta().name == self.name)
            && objects[0]["kind"] == "Backend"
        {
            objects[0]["metadata"]["resourceVersion"] = backend.meta().resource_version.to_string().into();
        }
        let spec = || ChangeSetSpec {
            objects: objects.clone(),
            deletions: json!(plan.deletions),
            force_managers: json!(Vec::from_iter(
                plan.is_exported
                    .then_some(APPLY_MANAGER)
                    .into_iter()
                    .chain([DASHBOARD_MANAGER])
            )),
            ..ChangeSetSpec::default()
        };
        let tried = self.submit(spec(), true).await;
        if !self.parameters.dry_run {
            self.target.caller.clear_audited();
        }
        let (change, warnings) = tried?;
        Ok(match guideway_expose::rejection(&written_objects(&change)) {
            Some(problem) => Err(problem),
            None if self.parameters.dry_run => Ok((change, warnings)),
            None => Ok(self.submit(spec(), false).await?),
        })
    }

    async fn submit(&self, mut spec: ChangeSetSpec, dry_run: bool) -> Result<(ChangeSetStatus, Vec<String>), Status> {
        spec.confirm_within = json!(self.confirm_within);
        let mut set = Set::read(self.target, spec).map_err(|cause| {
            Status::bad_request(format!(
                "{}: {}",
                cause.field.trim_start_matches("spec."),
                cause.message
            ))
        })?;
        // Nobody reads the warnings of the trial that precedes a write.
        set.estimates_impact = self.parameters.dry_run;
        let parameters = WriteParameters {
            dry_run,
            ..self.parameters.clone()
        };
        change_sets::submit(self.server, self.target, &parameters, &set.named_by_kind().of_service()).await
    }

    fn status(&self, plan: Plan, change: ChangeSetStatus, objects: &[Object]) -> ServiceStatus {
        let current = match self.parameters.dry_run {
            true => ServiceStatus {
                manifests: plan.objects.into_iter().map(RawObject).collect(),
                ..ServiceStatus::default()
            },
            false => {
                let state = self.server.cluster.watch().borrow().state.clone();
                status(&state, self.target, self.name, objects)
            }
        };
        ServiceStatus {
            change: Some(change),
            removed_endpoints: plan.removed_endpoints,
            advice: plan.advice,
            ..current
        }
    }
}
