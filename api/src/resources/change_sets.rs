//! `ChangeSet` of `guideway.dev/v1alpha1`: applies several objects atomically. Create-only and not stored.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_model::command::Part;
use guideway_model::object::ObjectKey;
use guideway_model::outcome::{Cause, CauseReason};
use guideway_model::{Command, Kind, Object, Outcome, Refusal, State};
use serde_json::Value;

use crate::auth::authorization;
use crate::catalog::{Resource, Source, Verb};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::errors::{not_committed, object_of, refused};
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::http::{metrics, response};
use crate::request::target::Target;
use crate::resources::reviews::{Received, complete, received};
use crate::resources::types::change_set::{AppliedObject, ApplyResult, ChangeSetSpec, ChangeSetStatus};
use crate::resources::types::{RawObject, field_names, from_json, to_json};
use crate::rest::apply::Request;
use crate::rest::decode;
use crate::rest::dry_run::DryRun;
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::write::{Planned, authored, stored};

/// Maximum objects in a set; more get 422. Every node applies them while other writes wait.
const MAX_OBJECTS: usize = 1000;

/// One object that is to be applied.
struct Item {
    /// Its path in the request, such as `spec.objects[2]`.
    path: String,
    target: Target,
    kind: Kind,
    manifest: Value,
}

/// The planned write for one item.
struct Write {
    command: Command,
    /// The result reported to the client.
    result: ApplyResult,
    warnings: Vec<String>,
}

/// The resulting objects, in request order.
pub(super) struct Written {
    objects: Vec<Object>,
    pub(super) warnings: Vec<String>,
}

/// Handles `POST`. The response's status has each object's result.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let Received {
        mut body,
        name,
        warnings,
    } = received(target, parameters, payload, &field_names::<ChangeSetSpec>())?;
    let invalid = |cause| Status::invalid(&target.resource, &name, vec![cause]);
    let manifests = manifests(&mut body).map_err(invalid)?;
    let items = manifests.into_iter().enumerate();
    let items = items.map(|(number, manifest)| Item::read(target, number, manifest));
    let items: Vec<Item> = items.collect::<Result<_, Cause>>().map_err(invalid)?;
    check_unique(&items).map_err(invalid)?;
    let parameters = WriteParameters {
        field_manager: Some(parameters.field_manager.clone().unwrap_or(parameters.writer.clone())),
        ..parameters.clone()
    };
    let mut requests = Vec::with_capacity(items.len());
    for item in &items {
        requests.push(
            item.request(server, &parameters)
                .map_err(|status| status.within(&item.path))?,
        );
    }
    let (results, applied_warnings) = apply(server, &items, &requests, parameters.dry_run).await?;
    complete(&mut body, to_json(ChangeSetStatus { objects: results }));
    let mut response = response::json(StatusCode::CREATED, &target.view.one(target, body));
    response::warn(&mut response, &[warnings, applied_warnings].concat());
    Ok(response)
}

/// Removes the manifests from the body, since the response has the resulting objects instead.
fn manifests(body: &mut Value) -> Result<Vec<Value>, Cause> {
    let error = |reason, message: String| Cause {
        field: "spec.objects".to_owned(),
        reason,
        message,
    };
    let spec = body.as_object_mut().and_then(|body| body.shift_remove("spec"));
    let spec: ChangeSetSpec = from_json(&spec.unwrap_or_default());
    match spec.objects {
        Value::Array(manifests) if manifests.len() > MAX_OBJECTS => {
            metrics::refused(metrics::Bound::ChangeSet);
            let found = manifests.len();
            let message =
                format!("has {found} objects, and the limit is {MAX_OBJECTS}; split them into several change sets");
            Err(error(CauseReason::FieldValueTooMany, message))
        }
        Value::Array(manifests) if !manifests.is_empty() => Ok(manifests),
        Value::Array(_) | Value::Null => Err(error(
            CauseReason::FieldValueRequired,
            "must contain at least one manifest".to_owned(),
        )),
        _ => Err(error(
            CauseReason::FieldValueTypeInvalid,
            "must be a list of manifests".to_owned(),
        )),
    }
}

/// Rejects duplicate objects, whose meaning would be ambiguous.
fn check_unique(items: &[Item]) -> Result<(), Cause> {
    let mut seen: BTreeSet<ObjectKey> = BTreeSet::new();
    let duplicate = items.iter().find(|item| !seen.insert(item.target.key(item.kind)));
    duplicate.map_or(Ok(()), |item| {
        Err(Cause {
            field: item.path.clone(),
            reason: CauseReason::FieldValueDuplicate,
            message: format!(
                "{} {:?} appears twice in the change set",
                item.target.resource.qualified(),
                item.target.name()
            ),
        })
    })
}

impl Item {
    /// Identifies a manifest's object. The namespace defaults to the set's.
    fn read(set: &Target, number: usize, manifest: Value) -> Result<Item, Cause> {
        let path = format!("spec.objects[{number}]");
        let text = |field: &str| manifest[field].as_str().unwrap_or_default();
        let found = Resource::of_manifest(text("apiVersion"), text("kind"));
        let Some((resource, version, Source::Stored(kind))) = found.map(|(row, version)| (row, version, row.source))
        else {
            return Err(Cause {
                field: format!("{path}.kind"),
                reason: CauseReason::FieldValueNotSupported,
                message: format!(
                    "kind {:?} of {:?} is not supported; remove it, or use `guideway apply --skip-unknown`",
                    text("kind"),
                    text("apiVersion")
                ),
            });
        };
        let name = decode::metadata_text(&manifest, "name");
        if name.is_empty() {
            return Err(Cause {
                field: format!("{path}.metadata.name"),
                reason: CauseReason::FieldValueRequired,
                message: "is required for server-side apply".to_owned(),
            });
        }
        let namespace = match decode::metadata_text(&manifest, "namespace") {
            "" => set.namespace.clone(),
            namespace => Some(namespace.to_owned()),
        };
        let target = Target {
            resource,
            version,
            namespace: namespace.filter(|_| resource.namespaced),
            name: Some(name.to_owned()),
            status: false,
            view: set.view,
            current: set.current.clone(),
            caller: set.caller.clone(),
        };
        Ok(Item {
            path,
            target,
            kind,
            manifest,
        })
    }

    /// Authorizes the item and parses it as an apply request.
    fn request<'a>(&'a self, server: &Server, parameters: &'a WriteParameters) -> Result<Request<'a>, Status> {
        authorization::check_verb(server, &self.target, Verb::Patch.as_str(), self.target.name())?;
        Request::read(&self.target, self.kind, parameters, (self.manifest.clone(), Vec::new()))
    }

    /// Plans the item's command against a state, and checks for privilege escalation.
    fn write(&self, server: &Server, state: &State, request: &Request<'_>) -> Result<Write, Status> {
        let prefixed = |warnings: &[String]| warnings.iter().map(|text| format!("{}: {text}", self.path)).collect();
        let Some(planned) = request.planned(server, state)? else {
            let object = stored(state, &self.target, &self.target.key(self.kind))?;
            let meta = object.meta();
            // A no-op replace keeps the object's version as a precondition of the set, without changing it.
            let command = Command::Replace {
                part: Part::Main,
                expected: Some(meta.resource_version),
                uid: Some(meta.uid.clone()),
                object: object.clone(),
            };
            return Ok(Write {
                command,
                result: ApplyResult::Unchanged,
                warnings: prefixed(&request.warnings),
            });
        };
        if let Command::Create { object, .. } | Command::Replace { object, .. } = &planned.command {
            authorization::check_grant(state, &self.target, object)?;
        }
        Ok(Write {
            result: match &planned.command {
                Command::Create { .. } => ApplyResult::Created,
                _ => ApplyResult::Configured,
            },
            warnings: prefixed(&planned.warnings),
            command: server.encrypted(planned.command, state)?,
        })
    }
}

/// Admission warnings for each object, given the state and the rest of the set.
fn admission_warnings(state: &State, items: &[Item], writes: &[Write]) -> Vec<String> {
    let objects = writes.iter().filter_map(|write| match &write.command {
        Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
        _ => None,
    });
    let objects: Vec<&Object> = objects.collect();
    let of_item = |(item, object): (&Item, &&Object)| -> Vec<String> {
        let warnings = state.warnings_for(object, &objects).into_iter();
        warnings.map(|text| format!("{}: {text}", item.path)).collect()
    };
    items.iter().zip(&objects).flat_map(of_item).collect()
}

/// Applies the items, retrying on conflicts. Returns each item's result, and warnings.
async fn apply(
    server: &Server,
    items: &[Item],
    requests: &[Request<'_>],
    dry_run: bool,
) -> Result<(Vec<AppliedObject>, Vec<String>), Status> {
    for attempt in 0..MAX_ATTEMPTS {
        // Writes have version preconditions, so the first attempt can use the local state. A rejection or a no-op needs
        // a linearizable read.
        let is_first = attempt == 0;
        let freshness = if is_first {
            Freshness::Local
        } else {
            Freshness::Linearizable
        };
        let state = server.state(freshness).await?;
        let each = items.iter().zip(requests);
        let writes = each.map(|(item, request)| {
            let write = item.write(server, &state, request);
            write.map_err(|status| status.within(&item.path))
        });
        let mut writes = match writes.collect::<Result<Vec<Write>, Status>>() {
            Err(status) if !is_first => return Err(status),
            Ok(writes) if !is_first || writes.iter().any(|write| write.result != ApplyResult::Unchanged) => writes,
            Ok(_) | Err(_) => continue,
        };
        let results: Vec<ApplyResult> = writes.iter().map(|write| write.result).collect();
        let mut warnings: Vec<String> = writes
            .iter_mut()
            .flat_map(|write| std::mem::take(&mut write.warnings))
            .collect();
        warnings.extend(admission_warnings(&state, items, &writes));
        let written = if results.iter().all(|result| *result == ApplyResult::Unchanged) {
            unchanged(&state, items)?
        } else {
            let commands = writes.into_iter().map(|write| write.command).collect();
            let targets: Vec<(&str, &Target)> = items.iter().map(|item| (item.path.as_str(), &item.target)).collect();
            match submit(server, &state, &targets, commands, dry_run, None).await {
                Err(status) if status.is_conflict() || status.is_already_exists() => continue,
                result => result?,
            }
        };
        warnings.extend(written.warnings);
        let to_result = |((item, result), object): ((&Item, ApplyResult), &Object)| {
            let object = server.decrypted(object)?.encode(item.target.version);
            Ok(AppliedObject {
                result,
                object: RawObject(object),
            })
        };
        let each = items.iter().zip(results).zip(&written.objects);
        return Ok((each.map(to_result).collect::<Result<_, Status>>()?, warnings));
    }
    Err(Status::too_many_requests(format!(
        "some of these objects were modified concurrently {MAX_ATTEMPTS} times during the apply; nothing was written, try \
         again"
    )))
}

/// The result when no item changes.
fn unchanged(state: &State, items: &[Item]) -> Result<Written, Status> {
    let objects = items
        .iter()
        .map(|item| stored(state, &item.target, &item.target.key(item.kind)).cloned());
    Ok(Written {
        objects: objects.collect::<Result<_, Status>>()?,
        warnings: Vec::new(),
    })
}

/// Commits the commands atomically and audits each, or dry-runs them. `items` has each command's name for error
/// messages, and its target.
pub(super) async fn submit(
    server: &Server,
    state: &State,
    items: &[(&str, &Target)],
    commands: Vec<Command>,
    dry_run: bool,
    rollback_to: Option<u64>,
) -> Result<Written, Status> {
    let caller = items.first().map(|(_, target)| &target.caller);
    let set_audited = || caller.into_iter().for_each(|caller| caller.set_audited());
    if dry_run {
        set_audited();
        let mut simulation = DryRun::begin(server.state(Freshness::Linearizable).await?);
        let objects = objects_of(simulation.outcome(Command::Together(commands)), items)?;
        let warnings = match caller {
            Some(caller) => simulation.warnings(server, caller).await?,
            None => Vec::new(),
        };
        return Ok(Written { objects, warnings });
    }
    let mut slot = server.audit.admit().await?;
    let planned: Vec<Planned> = commands.iter().map(|command| Planned::of(command, state)).collect();
    let mut command = Command::Together(commands);
    if let Some(caller) = caller {
        command = authored(server, caller, command, rollback_to);
        let lines = planned.iter().zip(items);
        slot.begin(
            caller,
            lines.map(|(planned, (_, target))| planned.pending_record(target)),
        );
    }
    let result = match server.cluster.propose(command).await {
        Ok(committed) => objects_of(committed.outcome, items).map(|objects| (objects, committed.index)),
        Err(failure) => Err(not_committed(&failure)),
    };
    let lines = planned.iter().zip(items);
    match &result {
        Ok((objects, index)) => {
            let lines = lines.zip(objects);
            slot.write_all(lines.map(|((planned, (_, target)), object)| planned.done(server, target, object, *index)));
            set_audited();
        }
        // The caller may retry a conflict, so do not audit it as a failure here.
        Err(status) if status.is_conflict() || status.is_already_exists() => slot.cancel(),
        Err(status) => {
            slot.write_all(lines.map(|(planned, (_, target))| planned.failed(target, status)));
            set_audited();
        }
    }
    Ok(Written {
        objects: result?.0,
        warnings: Vec::new(),
    })
}

/// The objects in an outcome; a refusal names the item that was refused.
fn objects_of(outcome: Outcome, items: &[(&str, &Target)]) -> Result<Vec<Object>, Status> {
    match outcome {
        Outcome::Together(outcomes) => outcomes.into_iter().map(object_of).collect(),
        Outcome::Refused(Refusal::Together { place: index, refusal }) => {
            let path = items.get(index).map_or("spec.objects", |(path, _)| *path);
            Err(refused(*refusal).within(path))
        }
        other => object_of(other).map(|object| vec![object]),
    }
}
