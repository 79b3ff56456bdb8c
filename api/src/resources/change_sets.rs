//! `ChangeSet` of `guideway.dev/v1alpha1`: applies several objects atomically. Create-only and not stored.

mod replacements;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use guideway_resources::meta::Uid;
use guideway_resources::object::FieldValidation;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::command::Part;
use guideway_state::history::Action;
use guideway_state::{Command, Proposal, State};
use serde::Deserialize;
use serde_json::Value;

use crate::auth::authorization;
use crate::catalog::{Resource, Source, Verb};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::metrics;
use crate::http::query::{Freshness, ServiceOptions, WriteParameters, confirm_within_ms};
use crate::http::status::Status;
use crate::ownership::Takeover;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::change_set::{AppliedObject, ApplyResult, ChangeSetSpec, ChangeSetStatus, OBJECT_NAMES};
use crate::resources::types::{RawObject, from_json};
use crate::rest::apply::Request;
use crate::rest::commit::{Commit, Done, MAX_OBJECTS, Purpose, Role, Written, status};
use crate::rest::decode;
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::services::check_readable;
use crate::rest::write::stored;

/// Maximum deletions in a set: as many as a rollback can restore.
const MAX_DELETIONS: usize = MAX_OBJECTS;

/// A longer name in [`OBJECT_NAMES`] is cut, because every warning of its object repeats it.
const MAX_NAME_BYTES: usize = 1024;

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
    /// Whether it stands for another request, which was authorized as a whole.
    is_authorized: bool,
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
    let spec: ChangeSetSpec = from_json(&spec.unwrap_or_default());
    let names = object_names(&received.body).map_err(|cause| received.invalid(vec![cause]))?;
    let set = Set::read_named(target, spec, names).map_err(|cause| received.invalid(vec![cause]))?;
    services::check_size(&set.items)?;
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
}

impl Set {
    pub(super) fn read(target: &Target, spec: ChangeSetSpec) -> Result<Set, Cause> {
        Set::read_named(target, spec, Vec::new())
    }

    /// `names` are what the caller calls the first objects.
    fn read_named(target: &Target, spec: ChangeSetSpec, names: Vec<String>) -> Result<Set, Cause> {
        let takeover = takeover(&spec)?;
        let (items, confirm_within_ms) = read(target, spec, names)?;
        Ok(Set {
            items,
            takeover,
            confirm_within_ms,
        })
    }

    /// Names each object in messages by its kind, for a caller who has not seen the set.
    pub(super) fn named_by_kind(mut self) -> Set {
        (self.items.iter_mut()).for_each(|item| item.target.resource.name.clone_into(&mut item.path));
        self
    }

    /// Skips the authorization of the objects, because the request that they stand for has had its own.
    pub(super) fn already_authorized(mut self) -> Set {
        (self.items.iter_mut()).for_each(|item| item.is_authorized = true);
        self
    }
}

/// Authorizes and applies a set, retrying on conflicts. Returns the status and the warnings.
pub(super) async fn submit(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    set: &Set,
) -> Result<(ChangeSetStatus, Vec<String>), Status> {
    let parameters = WriteParameters {
        field_manager: Some(parameters.field_manager.clone().unwrap_or(parameters.writer.clone())),
        ..parameters.clone()
    };
    let mut requests = Vec::with_capacity(set.items.len());
    for item in &set.items {
        item.authorize(server).map_err(|status| status.within(&item.path))?;
        // A service is parsed only once it is known to differ.
        let request = match item.is_service() {
            true => None,
            false => item
                .request(&parameters, &set.takeover)
                .map_err(|status| status.within(&item.path))?,
        };
        requests.push(request);
    }
    let commit = Commit {
        caller: &target.caller,
        dry_run: parameters.dry_run,
        purpose: Purpose::Change {
            confirm_within_ms: set.confirm_within_ms,
        },
        service: ServiceOptions {
            ignores_problems: parameters.service.ignores_problems,
            ..ServiceOptions::default()
        },
        unchanged: &[],
    };
    for attempt in 0..MAX_ATTEMPTS {
        // Writes have version preconditions, so the first attempt can use the local state. A rejection or a no-op needs a
        // linearizable read, and so does a service or a part, since other objects depend on it.
        let is_local = attempt == 0 && !set.items.iter().any(Item::may_concern_service);
        let freshness = if is_local {
            Freshness::Local
        } else {
            Freshness::Linearizable
        };
        let state = server.state(freshness).await?;
        let writes = set.items.iter().zip(&requests).map(|(item, request)| {
            let write = match item.is_service() {
                true => item.write_service(server, &state, &parameters, &set.takeover),
                false => item.write(server, &state, request.as_ref()),
            };
            write.map_err(|status| status.within(&item.path))
        });
        let writes = match writes.collect::<Result<Vec<Write>, Status>>() {
            Err(status) if !is_local => return Err(status),
            Ok(writes) if !is_local || writes.iter().any(|write| write.result != ApplyResult::Unchanged) => writes,
            Ok(_) | Err(_) => continue,
        };
        replacements::check(&state, &set.items, &writes)?;
        match apply(server, &state, set, writes, commit).await {
            Err(status) if status.is_conflict() || status.is_already_exists() => {}
            result => return result,
        }
    }
    Err(Status::too_many_requests(format!(
        "some of these objects were modified concurrently {MAX_ATTEMPTS} times during the apply; nothing was written, try \
         again"
    )))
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
fn read(set: &Target, spec: ChangeSetSpec, names: Vec<String>) -> Result<(Vec<Item>, Option<u64>), Cause> {
    let error = |field: &str, reason, message: &str| Cause {
        field: format!("spec.{field}"),
        reason,
        message: message.to_owned(),
    };
    let mut items = Vec::new();
    let mut names = names.into_iter();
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
            let deletes = field == "deletions";
            let name = if deletes { None } else { names.next() };
            let path = name.unwrap_or_else(|| format!("spec.{field}[{number}]"));
            items.push(Item::read(set, path, manifest, deletes)?);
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
    let within_ms = confirm_within_ms(&spec.confirm_within);
    let within_ms = within_ms.map_err(|rule| error("confirmWithin", CauseReason::FieldValueInvalid, &rule))?;
    Ok((with_recreations(items), within_ms))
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
            is_authorized: false,
        })
    }

    fn is_service(&self) -> bool {
        self.kind == Kind::ExposedService
    }

    fn may_concern_service(&self) -> bool {
        let has_label = |manifest: &Value| manifest["metadata"]["labels"].get(parts::LABEL).is_some();
        self.is_service() || (parts::KINDS.contains(&self.kind) && self.manifest.as_ref().is_none_or(has_label))
    }

    /// A service needs the permission to change it only if it changes.
    fn authorize(&self, server: &Server) -> Result<(), Status> {
        let verb = match &self.manifest {
            _ if self.is_authorized => return Ok(()),
            None => Verb::Delete,
            Some(_) if self.is_service() => {
                let may =
                    |verb: Verb| authorization::check_verb(server, &self.target, verb.as_str(), self.target.name());
                return may(Verb::Get).or_else(|_| may(Verb::Patch));
            }
            Some(_) => Verb::Patch,
        };
        authorization::check_verb(server, &self.target, verb.as_str(), self.target.name())
    }

    /// Parses the item as an apply request; `None` for a deletion.
    fn request<'a>(
        &'a self,
        parameters: &'a WriteParameters,
        takeover: &Takeover,
    ) -> Result<Option<Request<'a>>, Status> {
        let Some(manifest) = self.manifest.clone() else {
            return Ok(None);
        };
        let mut request = Request::read(&self.target, self.kind, parameters, (manifest, Vec::new()))?;
        request.takeover.clone_from(takeover);
        request.is_authorized = self.is_authorized;
        Ok(Some(request))
    }

    /// Like [`Item::write`] for a service. It is complete in a file, so it replaces the `spec` that any other way has written.
    fn write_service(
        &self,
        server: &Server,
        state: &State,
        parameters: &WriteParameters,
        takeover: &Takeover,
    ) -> Result<Write, Status> {
        let key = self.key();
        let before = state.get(&key).filter(|_| !self.is_recreated);
        if self.manifest.is_some() || !authorization::is_granted_on_service(state, &self.target, &[Verb::Delete]) {
            before.map_or(Ok(()), |before| check_readable(state, &self.target, before))?;
        }
        if let (Some(manifest), Some(before)) = (&self.manifest, before)
            && services::is_stored(manifest, before)
        {
            return Ok(Write::unchanged(before));
        }
        let strict = WriteParameters {
            fields: FieldValidation::Strict,
            force: true,
            ..parameters.clone()
        };
        let write = self.write(server, state, self.request(&strict, takeover)?.as_ref())?;
        if let (Command::Replace { object, .. }, Some(before)) = (&write.command, before) {
            if Action::between(Some(before), Some(object)).is_none() {
                return Ok(Write::unchanged(before));
            }
            authorization::check_in(state, &self.target, Verb::Patch.as_str(), self.target.name())?;
        }
        Ok(write)
    }

    /// Plans the item's command against a state, and checks for privilege escalation.
    fn write(&self, server: &Server, state: &State, request: Option<&Request<'_>>) -> Result<Write, Status> {
        let Some(request) = request else {
            let key = self.target.key(self.kind);
            let uid = Some(stored(state, &self.target, &key)?.meta().uid.clone());
            return Ok(Write::deletion(key, uid));
        };
        let prefixed = |warnings: &[String]| warnings.iter().map(|text| format!("{}: {text}", self.path)).collect();
        let without = self.is_recreated.then(|| {
            let (key, expected, uid) = (self.key(), None, None);
            applied(state, Command::Delete { key, expected, uid })
        });
        let Some(mut planned) = request.planned(server, without.as_ref().unwrap_or(state))? else {
            let object = stored(state, &self.target, &self.target.key(self.kind))?;
            return Ok(Write {
                warnings: prefixed(&request.warnings),
                ..Write::unchanged(object)
            });
        };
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

impl Write {
    /// A no-op replace keeps the object's version as a precondition of the set, without changing it.
    fn unchanged(stored: &Object) -> Write {
        let meta = stored.meta();
        Write {
            command: Command::Replace {
                part: Part::Main,
                expected: Some(meta.resource_version),
                uid: Some(meta.uid.clone()),
                object: stored.clone(),
            },
            result: ApplyResult::Unchanged,
            warnings: Vec::new(),
        }
    }

    fn deletion(key: ObjectKey, uid: Option<Uid>) -> Write {
        Write {
            command: Command::Delete {
                key,
                expected: None,
                uid,
            },
            result: ApplyResult::Deleted,
            warnings: Vec::new(),
        }
    }
}

/// A copy of the state after a command. If it is refused, the commit reports that.
fn applied(state: &State, command: Command) -> State {
    let (mut after, time) = (state.clone(), state.time());
    after.apply(Proposal { time, command });
    after
}

/// Admission warnings for each object that the caller has written, given the state and the rest of the set.
fn admission_warnings(state: &State, items: &[Item], written: &Written) -> Vec<String> {
    let kept = Vec::from_iter(written.done.iter().filter(|done| done.result != ApplyResult::Deleted));
    let objects = Vec::from_iter(kept.iter().map(|done| &done.object));
    let paths = BTreeMap::from_iter(items.iter().map(|item| (item.key(), &item.path)));
    let mut warnings = Vec::new();
    for (object, texts) in objects.iter().zip(state.warnings_for_all(&objects)) {
        if let Some(path) = paths.get(&object.key()) {
            warnings.extend(texts.into_iter().map(|text| format!("{path}: {text}")));
        }
    }
    warnings
}

/// Commits the writes of a set's items. Returns the status and the warnings.
async fn apply(
    server: &Server,
    state: &Arc<State>,
    set: &Set,
    writes: Vec<Write>,
    commit: Commit<'_>,
) -> Result<(ChangeSetStatus, Vec<String>), Status> {
    let is_unchanged = writes.iter().all(|write| write.result == ApplyResult::Unchanged);
    let (mut targets, mut commands, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    // The result of each item that is not committed. An unchanged service enters the log only with its version.
    let (mut skipped, mut unchanged) = (Vec::new(), Vec::new());
    for (item, mut write) in set.items.iter().zip(writes) {
        warnings.append(&mut write.warnings);
        match write.command {
            Command::Replace { object, .. }
                if is_unchanged || (item.is_service() && write.result == ApplyResult::Unchanged) =>
            {
                unchanged.push((object.key(), object.meta().resource_version));
                skipped.push(Some(Done {
                    role: Role::Requested,
                    result: ApplyResult::Unchanged,
                    object,
                }));
            }
            command => {
                skipped.push(None);
                targets.push((item.path.as_str(), &item.target));
                commands.push(command);
            }
        }
    }
    let commit = Commit {
        unchanged: &unchanged,
        ..commit
    };
    let mut written = match is_unchanged {
        true => Written::default(),
        false => commit.submit(server, state, &targets, commands).await?,
    };
    let (requested, derived): (Vec<Done>, Vec<Done>) =
        written.done.into_iter().partition(|done| done.role == Role::Requested);
    let mut requested = requested.into_iter();
    written.done = skipped
        .into_iter()
        .filter_map(|done| done.or_else(|| requested.next()))
        .collect();
    written.done.extend(derived);
    warnings.extend(admission_warnings(state, &set.items, &written));
    // Losses come first, because a response has room for only a few warnings.
    warnings.splice(..0, written.warnings.drain(..));
    let objects = applied_objects(server, &set.items, &written)?;
    let status = status::of(server, state, commit, &written, objects).await;
    Ok((status, warnings))
}

/// The results of the items, and then those of the objects that go with a deleted service. A service stands for its parts.
fn applied_objects(server: &Server, items: &[Item], written: &Written) -> Result<Vec<AppliedObject>, Status> {
    let mut versions = items.iter().map(|item| item.target.version);
    let shown = written
        .done
        .iter()
        .filter(|done| matches!(done.role, Role::Requested | Role::Leftover));
    let applied = shown.map(|done| {
        let version = versions.next().unwrap_or(done.object.kind().info().version);
        let object = match done.result {
            ApplyResult::Deleted => done.encode(version),
            _ => server.decrypted(&done.object)?.encode(version),
        };
        Ok(AppliedObject {
            result: done.result,
            object: RawObject(object),
        })
    });
    applied.collect()
}
