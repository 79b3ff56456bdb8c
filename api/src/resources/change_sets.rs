//! `ChangeSet` of `guideway.dev/v1alpha1`: several objects that are applied at one moment, all of them or none. Only ever
//! created, and never kept.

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
use crate::rest::patch::TRIES;
use crate::rest::write::{Planned, authored, stored};

/// Objects in one set; a longer one is refused with 422. Each is worked on by every node while other writes wait.
const OBJECTS: usize = 1000;

/// One object that is to be applied.
struct Item {
    /// Where it is in what was sent, such as `spec.objects[2]`.
    place: String,
    target: Target,
    kind: Kind,
    manifest: Value,
}

/// What is to be done about one item.
struct Write {
    command: Command,
    /// What the answer calls it.
    result: ApplyResult,
    /// What the client is told of it.
    warnings: Vec<String>,
}

/// What a set gave: its objects in their order.
pub(super) struct Written {
    objects: Vec<Object>,
    pub(super) warnings: Vec<String>,
}

/// Answers `POST`: what has become of each object is in the status.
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
    check_once(&items).map_err(invalid)?;
    let parameters = WriteParameters {
        field_manager: Some(parameters.field_manager.clone().unwrap_or(parameters.writer.clone())),
        ..parameters.clone()
    };
    let mut requests = Vec::with_capacity(items.len());
    for item in &items {
        requests.push(
            item.request(server, &parameters)
                .map_err(|status| status.within(&item.place))?,
        );
    }
    let (results, applied_warnings) = apply(server, &items, &requests, parameters.dry_run).await?;
    complete(&mut body, to_json(ChangeSetStatus { objects: results }));
    let mut response = response::json(StatusCode::CREATED, &target.view.one(target, body));
    response::warn(&mut response, &[warnings, applied_warnings].concat());
    Ok(response)
}

/// Takes the manifests out of what was sent: the answer has the objects as they have become.
fn manifests(body: &mut Value) -> Result<Vec<Value>, Cause> {
    let fault = |reason, message: String| Cause {
        field: "spec.objects".to_owned(),
        reason,
        message,
    };
    let spec = body.as_object_mut().and_then(|body| body.shift_remove("spec"));
    let spec: ChangeSetSpec = from_json(&spec.unwrap_or_default());
    match spec.objects {
        Value::Array(manifests) if manifests.len() > OBJECTS => {
            metrics::refused(metrics::Bound::ChangeSet);
            let found = manifests.len();
            let message =
                format!("has {found} objects, and the limit is {OBJECTS}; split them into several change sets");
            Err(fault(CauseReason::FieldValueTooMany, message))
        }
        Value::Array(manifests) if !manifests.is_empty() => Ok(manifests),
        Value::Array(_) | Value::Null => Err(fault(
            CauseReason::FieldValueRequired,
            "must contain at least one manifest".to_owned(),
        )),
        _ => Err(fault(
            CauseReason::FieldValueTypeInvalid,
            "must be a list of manifests".to_owned(),
        )),
    }
}

/// Each object is in a set once: what a second manifest of it would mean depends on who asks.
fn check_once(items: &[Item]) -> Result<(), Cause> {
    let mut seen: BTreeSet<ObjectKey> = BTreeSet::new();
    let twice = items.iter().find(|item| !seen.insert(item.target.key(item.kind)));
    twice.map_or(Ok(()), |item| {
        Err(Cause {
            field: item.place.clone(),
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
    /// Finds out which object a manifest is of; without a namespace it is of that of the set.
    fn read(set: &Target, number: usize, manifest: Value) -> Result<Item, Cause> {
        let place = format!("spec.objects[{number}]");
        let text = |field: &str| manifest[field].as_str().unwrap_or_default();
        let found = Resource::of_manifest(text("apiVersion"), text("kind"));
        let Some((resource, version, Source::Stored(kind))) = found.map(|(row, version)| (row, version, row.source))
        else {
            return Err(Cause {
                field: format!("{place}.kind"),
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
                field: format!("{place}.metadata.name"),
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
            place,
            target,
            kind,
            manifest,
        })
    }

    /// What is applied, if the caller may apply it.
    fn request<'a>(&'a self, server: &Server, parameters: &'a WriteParameters) -> Result<Request<'a>, Status> {
        authorization::check_verb(server, &self.target, Verb::Patch.as_str(), self.target.name())?;
        Request::read(&self.target, self.kind, parameters, (self.manifest.clone(), Vec::new()))
    }

    /// What the request means for a state, as it is proposed, if the caller may give what it gives.
    fn write(&self, server: &Server, state: &State, request: &Request<'_>) -> Result<Write, Status> {
        let told = |warnings: &[String]| warnings.iter().map(|text| format!("{}: {text}", self.place)).collect();
        let Some(planned) = request.planned(server, state)? else {
            let object = stored(state, &self.target, &self.target.key(self.kind))?;
            let meta = object.meta();
            // Written as it is, so that all of the set is true at one moment; it costs no version.
            let command = Command::Replace {
                part: Part::Main,
                expected: Some(meta.resource_version),
                uid: Some(meta.uid.clone()),
                object: object.clone(),
            };
            return Ok(Write {
                command,
                result: ApplyResult::Unchanged,
                warnings: told(&request.warnings),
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
            warnings: told(&planned.warnings),
            command: server.sealed(planned.command, state)?,
        })
    }
}

/// What the state, together with the other objects of the set, has against each of them.
fn warnings_of_state(state: &State, items: &[Item], writes: &[Write]) -> Vec<String> {
    let objects = writes.iter().filter_map(|write| match &write.command {
        Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
        _ => None,
    });
    let objects: Vec<&Object> = objects.collect();
    let of_item = |(item, object): (&Item, &&Object)| -> Vec<String> {
        let warnings = state.warnings_for(object, &objects).into_iter();
        warnings.map(|text| format!("{}: {text}", item.place)).collect()
    };
    items.iter().zip(&objects).flat_map(of_item).collect()
}

/// Applies the items; again, if another write came between. Gives what has become of each, and warnings.
async fn apply(
    server: &Server,
    items: &[Item],
    requests: &[Request<'_>],
    dry_run: bool,
) -> Result<(Vec<AppliedObject>, Vec<String>), Status> {
    for turn in 0..TRIES {
        // What is written is compared with what is there, so the first look may be at what this node has. It is not enough to
        // refuse something, or to leave everything as it is.
        let is_first = turn == 0;
        let freshness = if is_first {
            Freshness::Local
        } else {
            Freshness::Linearizable
        };
        let state = server.state(freshness).await?;
        let each = items.iter().zip(requests);
        let writes = each.map(|(item, request)| {
            let write = item.write(server, &state, request);
            write.map_err(|status| status.within(&item.place))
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
        warnings.extend(warnings_of_state(&state, items, &writes));
        let written = if results.iter().all(|result| *result == ApplyResult::Unchanged) {
            unchanged(&state, items)?
        } else {
            let commands = writes.into_iter().map(|write| write.command).collect();
            let targets: Vec<(&str, &Target)> = items.iter().map(|item| (item.place.as_str(), &item.target)).collect();
            match submit(server, &state, &targets, commands, dry_run, None).await {
                Err(status) if status.is_conflict() || status.is_already_exists() => continue,
                result => result?,
            }
        };
        warnings.extend(written.warnings);
        let answer = |((item, result), object): ((&Item, ApplyResult), &Object)| {
            let object = server.opened(object)?.encode(item.target.version);
            Ok(AppliedObject {
                result,
                object: RawObject(object),
            })
        };
        let each = items.iter().zip(results).zip(&written.objects);
        return Ok((each.map(answer).collect::<Result<_, Status>>()?, warnings));
    }
    Err(Status::too_many_requests(format!(
        "some of these objects were modified concurrently {TRIES} times during the apply; nothing was written, try \
         again"
    )))
}

/// The items as they are.
fn unchanged(state: &State, items: &[Item]) -> Result<Written, Status> {
    let objects = items
        .iter()
        .map(|item| stored(state, &item.target, &item.target.key(item.kind)).cloned());
    Ok(Written {
        objects: objects.collect::<Result<_, Status>>()?,
        warnings: Vec::new(),
    })
}

/// Has the cluster do all writes at one moment, or tries them on a copy of the present state. What comes of each is in the
/// audit log when this returns. `items` has each command's name in error messages, and its target.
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
        let mut rehearsal = DryRun::begin(server.state(Freshness::Linearizable).await?);
        let objects = objects_of(rehearsal.outcome(Command::Together(commands)), items)?;
        let warnings = match caller {
            Some(caller) => rehearsal.warnings(server, caller).await?,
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
        slot.begin(caller, lines.map(|(planned, (_, target))| planned.begun(target)));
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
        // A set that is tried again with newer versions has not failed.
        Err(status) if status.is_conflict() || status.is_already_exists() => slot.give_back(),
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
        Outcome::Refused(Refusal::Together { place, refusal }) => {
            let place = items.get(place).map_or("spec.objects", |(place, _)| *place);
            Err(refused(*refusal).within(place))
        }
        other => object_of(other).map(|object| vec![object]),
    }
}
