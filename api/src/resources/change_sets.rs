//! `ChangeSet` of `guideway.dev/v1alpha1`: applies several objects atomically. Create-only and not stored.

pub(super) mod commit;
mod leftovers;
mod services;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use axum::body::Body;
use axum::http::Response;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey, duration};
use guideway_state::command::Part;
use guideway_state::{Command, Proposal, State};
use serde::Deserialize;
use serde_json::Value;

use self::commit::{Commit, Purpose, Written};
use crate::auth::authorization;
use crate::catalog::{Resource, Source, Verb};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::metrics;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::ownership::Takeover;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::change_set::{AppliedObject, ApplyResult, ChangeSetSpec, ChangeSetStatus, OBJECT_NAMES};
use crate::resources::types::{RawObject, from_json};
use crate::rest::apply::Request;
use crate::rest::decode;
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::write::stored;

/// Maximum objects in a set; more get 422. Every node applies them while other writes wait.
const MAX_OBJECTS: usize = 15_000;

/// Maximum deletions in a set: as many as a rollback can restore.
const MAX_DELETIONS: usize = MAX_OBJECTS;

/// A longer name in [`OBJECT_NAMES`] is cut, because every warning of its object repeats it.
const MAX_NAME_BYTES: usize = 1024;

const CONFIRM_WITHIN_MS: RangeInclusive<u64> = 1000..=24 * 3600 * 1000;

/// One object that is to be applied or deleted.
struct Item {
    /// Its path in the request, such as `spec.objects[2]`, or its entry in [`OBJECT_NAMES`].
    path: String,
    target: Target,
    kind: Kind,
    /// `None` for a deletion.
    manifest: Option<Value>,
    /// Whether the item before it deletes the same object.
    is_recreated: bool,
    origin: Origin,
}

/// Where an item comes from, which decides its field manager and its authorization.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A manifest of the caller.
    Manifest,
    /// An ExposedService. The caller needs the permission only for the objects that change.
    Service,
    /// A request that was authorized as a whole.
    Authorized,
}

/// The planned write for one item.
struct Write {
    command: Command,
    /// The result reported to the client.
    result: ApplyResult,
    warnings: Vec<String>,
}

/// Handles `POST`. The response's status has each object's result.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut received = Received::read::<ChangeSetSpec>(target, parameters, payload)?;
    // The response has the resulting objects instead of the spec.
    let spec = received.body.as_object_mut().and_then(|body| body.shift_remove("spec"));
    let mut spec: ChangeSetSpec = from_json(&spec.unwrap_or_default());
    let names = object_names(&received.body).map_err(|cause| received.invalid(vec![cause]))?;
    let expansion = services::expand(server, target, &mut spec, names).await?;
    let mut set = Set::read(target, spec).map_err(|cause| received.invalid(vec![expansion.locate(cause)]))?;
    expansion.relabel(&mut set.items);
    let (status, warnings) = submit(server, target, parameters, &set).await?;
    received.warnings.extend(warnings);
    Ok(received.respond(status))
}

/// The entries of the annotation [`OBJECT_NAMES`].
fn object_names(body: &Value) -> Result<Vec<String>, Cause> {
    let Some(annotation) = body["metadata"]["annotations"].get(OBJECT_NAMES) else {
        return Ok(Vec::new());
    };
    let parsed = serde_json::from_str::<Vec<String>>(annotation.as_str().unwrap_or_default());
    let mut names = parsed.map_err(|_| Cause {
        field: format!("metadata.annotations[{OBJECT_NAMES}]"),
        reason: CauseReason::FieldValueInvalid,
        message: "must be a string with a JSON list of names; correct it, or omit it".to_owned(),
    })?;
    names.truncate(MAX_OBJECTS);
    for name in &mut names {
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
    }
    Ok(names)
}

/// A valid `spec`.
pub(super) struct Set {
    items: Vec<Item>,
    takeover: Takeover,
    confirm_within_ms: Option<u64>,
    /// Whether a dry run of it warns of its impact.
    pub(super) estimates_impact: bool,
}

impl Set {
    pub(super) fn read(target: &Target, spec: ChangeSetSpec) -> Result<Set, Cause> {
        let takeover = takeover(&spec)?;
        let (items, confirm_within_ms) = read(target, spec)?;
        Ok(Set {
            items,
            takeover,
            confirm_within_ms,
            estimates_impact: true,
        })
    }

    /// Names each object in messages by its kind, for a caller who has not seen the set.
    pub(super) fn named_by_kind(mut self) -> Set {
        (self.items.iter_mut()).for_each(|item| item.target.resource.name.clone_into(&mut item.path));
        self
    }

    /// Marks the objects as those of an ExposedService.
    pub(super) fn of_service(mut self) -> Set {
        (self.items.iter_mut()).for_each(|item| item.origin = Origin::Service);
        self
    }

    /// Skips the authorization of the objects, because the request that they stand for has had its own.
    pub(super) fn already_authorized(mut self) -> Set {
        (self.items.iter_mut()).for_each(|item| item.origin = Origin::Authorized);
        self
    }
}

/// Authorizes and applies a set. Returns the status and the warnings.
pub(super) async fn submit(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    set: &Set,
) -> Result<(ChangeSetStatus, Vec<String>), Status> {
    let (items, confirm_within_ms) = (&set.items, set.confirm_within_ms);
    let parameters = WriteParameters {
        field_manager: Some(parameters.field_manager.clone().unwrap_or(parameters.writer.clone())),
        ..parameters.clone()
    };
    // A service has one field manager, whether it comes from a file, a flag or a form. A file takes over from its long form.
    let of_services = WriteParameters {
        field_manager: Some(guideway_expose::MANAGER.to_owned()),
        ..parameters.clone()
    };
    let mut requests = Vec::with_capacity(items.len());
    for item in items {
        let own = if item.origin == Origin::Service {
            &of_services
        } else {
            &parameters
        };
        let mut request = (item.request(server, own)).map_err(|status| status.within(&item.path))?;
        if let Some(request) = &mut request {
            request.takeover.clone_from(&set.takeover);
            request.is_authorized = item.origin == Origin::Authorized;
            if own.field_manager != parameters.field_manager {
                request.takeover.force_managers.extend(parameters.field_manager.clone());
            }
        }
        requests.push(request);
    }
    let commit = Commit {
        caller: &target.caller,
        dry_run: parameters.dry_run,
        estimates_impact: set.estimates_impact,
        purpose: Purpose::Change { confirm_within_ms },
    };
    apply(server, items, &requests, commit).await
}

fn takeover(spec: &ChangeSetSpec) -> Result<Takeover, Cause> {
    let invalid = |field: &str, message: &str| Cause {
        field: format!("spec.{field}"),
        reason: CauseReason::FieldValueInvalid,
        message: message.to_owned(),
    };
    let replace =
        Option::<bool>::deserialize(&spec.replace).map_err(|_| invalid("replace", "must be true or false"))?;
    let names = Option::<Vec<String>>::deserialize(&spec.force_managers).map(Option::unwrap_or_default);
    let is_bounded = |names: &Vec<String>| names.len() <= 64 && names.iter().all(|name| name.len() <= 128);
    let rule = "must be a list of at most 64 names of field managers";
    Ok(Takeover {
        replace: replace.unwrap_or(false),
        force_managers: (names.ok().filter(is_bounded)).ok_or_else(|| invalid("forceManagers", rule))?,
    })
}

/// Returns the items, deletions last, and `confirmWithin` in milliseconds.
fn read(set: &Target, spec: ChangeSetSpec) -> Result<(Vec<Item>, Option<u64>), Cause> {
    let error = |field: &str, reason, message: &str| Cause {
        field: format!("spec.{field}"),
        reason,
        message: message.to_owned(),
    };
    let mut items = Vec::new();
    for (field, list, limit) in [
        ("objects", spec.objects, MAX_OBJECTS),
        ("deletions", spec.deletions, MAX_DELETIONS),
    ] {
        let manifests = match list {
            Value::Array(manifests) => manifests,
            Value::Null => continue,
            _ => {
                return Err(error(
                    field,
                    CauseReason::FieldValueTypeInvalid,
                    "must be a list of manifests",
                ));
            }
        };
        if manifests.len() > limit {
            metrics::refused(metrics::Bound::ChangeSet);
            let found = manifests.len();
            let message = format!("has {found} objects, and the limit is {limit}; split them into several change sets");
            return Err(error(field, CauseReason::FieldValueTooMany, &message));
        }
        for (number, manifest) in manifests.into_iter().enumerate() {
            items.push(Item::read(
                set,
                format!("spec.{field}[{number}]"),
                manifest,
                field == "deletions",
            )?);
        }
    }
    if items.is_empty() {
        return Err(error(
            "objects",
            CauseReason::FieldValueRequired,
            "must contain at least one manifest",
        ));
    }
    check_unique(&items)?;
    let items = with_recreations(items);
    let within = spec.confirm_within.as_str().and_then(duration::parse);
    let within_ms = within.and_then(|within| u64::try_from(within.as_millis()).ok());
    match within_ms.filter(|ms| CONFIRM_WITHIN_MS.contains(ms)) {
        None if !spec.confirm_within.is_null() => {
            let message = format!(
                "{}: must be a duration from 1s to 24h, such as \"2m\"",
                spec.confirm_within
            );
            Err(error("confirmWithin", CauseReason::FieldValueInvalid, &message))
        }
        within_ms => Ok((items, within_ms)),
    }
}

/// Rejects duplicate objects, whose meaning would be ambiguous.
fn check_unique(items: &[Item]) -> Result<(), Cause> {
    let mut seen = BTreeSet::new();
    let duplicate = items
        .iter()
        .find(|item| !seen.insert((item.key(), item.manifest.is_some())));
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

/// Moves the deletion of an object that is also applied to just before that, so that the object is created anew.
fn with_recreations(items: Vec<Item>) -> Vec<Item> {
    let (applied, mut deletions): (Vec<Item>, Vec<Item>) = items.into_iter().partition(|item| item.manifest.is_some());
    let keys = BTreeSet::from_iter(applied.iter().map(Item::key));
    let early = deletions.extract_if(.., |item| keys.contains(&item.key()));
    let mut early = BTreeMap::from_iter(early.map(|item| (item.key(), item)));
    let mut items = Vec::new();
    for item in applied {
        let deletion = early.remove(&item.key());
        let is_recreated = deletion.is_some();
        items.extend(deletion.into_iter().chain([Item { is_recreated, ..item }]));
    }
    items.append(&mut deletions);
    items
}

impl Item {
    fn key(&self) -> ObjectKey {
        self.target.key(self.kind)
    }

    /// Identifies a manifest's object. The namespace defaults to the set's.
    fn read(set: &Target, path: String, manifest: Value, deletes: bool) -> Result<Item, Cause> {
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
                message: "is required".to_owned(),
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
            drain: false,
            view: set.view,
            current: set.current.clone(),
            caller: set.caller.clone(),
        };
        Ok(Item {
            path,
            target,
            kind,
            manifest: (!deletes).then_some(manifest),
            is_recreated: false,
            origin: Origin::Manifest,
        })
    }

    /// Authorizes the item and parses it as an apply request; `None` for a deletion.
    fn request<'a>(&'a self, server: &Server, parameters: &'a WriteParameters) -> Result<Option<Request<'a>>, Status> {
        let verb = match (self.origin, &self.manifest) {
            (Origin::Authorized, _) => None,
            (_, None) => Some(Verb::Delete),
            (Origin::Manifest, Some(_)) => Some(Verb::Patch),
            (Origin::Service, Some(_)) => Some(Verb::Get),
        };
        if let Some(verb) = verb {
            authorization::check_verb(server, &self.target, verb.as_str(), self.target.name())?;
        }
        let Some(manifest) = self.manifest.clone() else {
            return Ok(None);
        };
        Request::read(&self.target, self.kind, parameters, (manifest, Vec::new())).map(Some)
    }

    /// Plans the item's command against a state, and checks for privilege escalation.
    fn write(&self, server: &Server, state: &State, request: Option<&Request<'_>>) -> Result<Write, Status> {
        let Some(request) = request else {
            let key = self.target.key(self.kind);
            let uid = Some(stored(state, &self.target, &key)?.meta().uid.clone());
            return Ok(Write {
                command: Command::Delete {
                    key,
                    expected: None,
                    uid,
                },
                result: ApplyResult::Deleted,
                warnings: Vec::new(),
            });
        };
        let prefixed = |warnings: &[String]| warnings.iter().map(|text| format!("{}: {text}", self.path)).collect();
        let without = self.is_recreated.then(|| {
            let (key, expected, uid) = (self.key(), None, None);
            applied(state, Command::Delete { key, expected, uid })
        });
        let Some(mut planned) = request.planned(server, without.as_ref().unwrap_or(state))? else {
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
        if self.origin == Origin::Service {
            authorization::check_in(state, &self.target, Verb::Patch.as_str(), self.target.name())?;
        }
        if let Command::Create { object, .. } | Command::Replace { object, .. } = &planned.command {
            authorization::check_grant(state, &self.target, object)?;
        }
        authorization::restrict_endpoints(state, &self.target, &mut planned.command)?;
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

/// A copy of the state after a command. If it is refused, the commit reports that.
fn applied(state: &State, command: Command) -> State {
    let (mut after, time) = (state.clone(), state.time());
    after.apply(Proposal { time, command });
    after
}

/// Admission warnings for each object, given the state and the rest of the set.
fn admission_warnings(state: &State, items: &[Item], writes: &[Write]) -> Vec<String> {
    let objects = writes.iter().filter_map(|write| match &write.command {
        Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
        _ => None,
    });
    let objects: Vec<&Object> = objects.collect();
    let of_item = |(item, warnings): (&Item, Vec<String>)| -> Vec<String> {
        warnings
            .into_iter()
            .map(|text| format!("{}: {text}", item.path))
            .collect()
    };
    let applied = items.iter().filter(|item| item.manifest.is_some());
    applied
        .zip(state.warnings_for_all(&objects))
        .flat_map(of_item)
        .collect()
}

/// Applies the items, retrying on conflicts. Returns the status and the warnings.
async fn apply(
    server: &Server,
    items: &[Item],
    requests: &[Option<Request<'_>>],
    commit: Commit<'_>,
) -> Result<(ChangeSetStatus, Vec<String>), Status> {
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
            let write = item.write(server, &state, request.as_ref());
            write.map_err(|status| status.within(&item.path))
        });
        let mut writes = match writes.collect::<Result<Vec<Write>, Status>>() {
            Err(status) if !is_first => return Err(status),
            Ok(writes) if !is_first || writes.iter().any(|write| write.result != ApplyResult::Unchanged) => writes,
            Ok(_) | Err(_) => continue,
        };
        let (leftovers, kept) = leftovers::find(&state, items, &writes);
        for item in &leftovers {
            writes.push(item.write(server, &state, None)?);
        }
        let all = || items.iter().chain(&leftovers);
        let results: Vec<ApplyResult> = writes.iter().map(|write| write.result).collect();
        let mut warnings: Vec<String> = writes
            .iter_mut()
            .flat_map(|write| std::mem::take(&mut write.warnings))
            .collect();
        warnings.extend(kept.into_iter().chain(admission_warnings(&state, items, &writes)));
        let mut written = if results.iter().all(|result| *result == ApplyResult::Unchanged) {
            unchanged(&state, items)?
        } else {
            let commands = writes.into_iter().map(|write| write.command).collect();
            let targets: Vec<(&str, &Target)> = all().map(|item| (item.path.as_str(), &item.target)).collect();
            match commit.submit(server, &state, &targets, commands).await {
                Err(status) if status.is_conflict() || status.is_already_exists() => continue,
                result => result?,
            }
        };
        // Losses come first, because a response has room for only a few warnings.
        warnings.splice(..0, written.warnings.drain(..));
        let to_result = |((item, result), object): ((&Item, ApplyResult), &Object)| {
            let object = match result {
                // The permission to delete is not one to read.
                ApplyResult::Deleted => status::reference(object, item.target.version),
                _ => server.decrypted(object)?.encode(item.target.version),
            };
            Ok(AppliedObject {
                result,
                object: RawObject(object),
            })
        };
        let each = all().zip(results).zip(&written.objects);
        let objects = each.map(to_result).collect::<Result<_, Status>>()?;
        let is_replacement = requests.iter().flatten().any(|request| request.takeover.replace);
        let status = status::of(server, &state, (commit, is_replacement), written, objects).await;
        return Ok((status, warnings));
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
        ..Written::default()
    })
}
