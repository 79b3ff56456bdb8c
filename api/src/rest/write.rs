//! Create and update, and how every write reaches the cluster.

mod service;

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::resource::Rebalance;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::command::Part;
use guideway_state::history::{Author, Safeguards};
use guideway_state::{Command, State};
use guideway_wire::exposed_service::ServiceStatus;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::audit::{Event, Record};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::errors::{not_committed, object_of};
use crate::http::query::{Freshness, ServiceOptions, WriteParameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;
use crate::rest::decode::{self, Preconditions, metadata_text};
use crate::rest::dry_run::DryRun;
use crate::rest::patch::MAX_ATTEMPTS;
use crate::rest::{losses, managed_fields, services, shares, user_events};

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
    /// The status of an ExposedService, with the result for each of its parts.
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
    let state = server.state(Freshness::Local).await?;
    written_object(&command).map_or(Ok(()), |object| authorization::check_grant(&state, target, object))?;
    authorization::restrict_endpoints(&state, target, &mut command)?;
    shares::check_rebalances(server, &state, &target.caller, std::slice::from_ref(&command))?;
    // Some faults of a Secret are found only while it is encrypted.
    let command = server.encrypted(command, &state)?;
    let mut warnings = written_object(&command).map_or(Vec::new(), |object| state.warnings_for(object, &[]));
    if service::is_concerned(server, &state, &command).await? {
        let mut written = Box::pin(service::submit(server, target, command, dry_run, options)).await?;
        written.warnings.append(&mut warnings);
        return Ok(written);
    }
    if dry_run {
        return simulate(server, target, command, warnings).await;
    }
    let _turn = server.queue_write(&target.caller, &command).await;
    let prediction = losses::predict(server, &target.caller, &command).await?;
    warnings.splice(..0, prediction.warnings);
    let safeguards = Safeguards {
        confirm_within_ms: None,
        removed: prediction.effect.removed,
    };
    let mut slot = server.admit_audited(&target.caller).await?;
    let planned = Planned::of(&command, &server.cluster.watch().borrow().state);
    slot.begin(&target.caller, [planned.pending_record(target)]);
    let command = authored(&target.caller, command, None, safeguards);
    let committed = server.cluster.propose(command).await;
    let result = match committed {
        Ok(committed) => object_of(committed.outcome).map(|object| (object, committed.index)),
        Err(failure) => Err(not_committed(&failure)),
    };
    let record = match &result {
        Ok((object, index)) => planned.done(server, target, object, *index),
        Err(status) => planned.failed(target, status),
    };
    if matches!(&result, Err(status) if status.is_conflict()) {
        // The caller may retry a conflict, so do not audit it as a failure here.
        slot.cancel();
    } else {
        slot.write(record);
        target.caller.set_audited();
    }
    Ok(Written {
        object: match planned.verb {
            Verb::Delete => server.decrypted_or_redacted(result?.0),
            _ => server.decrypted(&result?.0)?.into_owned(),
        },
        warnings,
        status: None,
    })
}

async fn simulate(
    server: &Server,
    target: &Target,
    command: Command,
    mut warnings: Vec<String>,
) -> Result<Written, Status> {
    target.caller.set_audited();
    let mut simulation = DryRun::begin(server.state(Freshness::Linearizable).await?, server.cluster.time());
    let deletes = matches!(command, Command::Delete { .. });
    let creates = matches!(command, Command::Create { .. });
    let mut object = simulation.apply(command)?;
    if creates && let Object::Rebalance(rebalance) = &mut object {
        let _guard = server.lock_dry_run(&target.caller).await;
        let status = server.cluster.preview_rebalance(Rebalance::clone(rebalance)).await;
        Arc::make_mut(rebalance).status = status;
    }
    let object = if deletes {
        server.decrypted_or_redacted(object)
    } else {
        server.decrypted(&object)?.into_owned()
    };
    warnings.extend(simulation.warnings(server, &target.caller).await?);
    Ok(Written {
        object,
        warnings,
        status: None,
    })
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

/// A write with its author, so that it is recorded as a revision.
pub(crate) fn authored(caller: &Caller, command: Command, rollback_to: Option<u64>, safeguards: Safeguards) -> Command {
    let author = Author {
        user: caller.user.name.clone(),
        impersonator: caller.impersonator.clone(),
    };
    let command = Box::new(command);
    if safeguards.confirm_within_ms.is_some() || !safeguards.removed.is_empty() {
        Command::Provisional {
            author,
            safeguards,
            command,
        }
    } else {
        Command::Authored {
            author,
            rollback_to,
            command,
        }
    }
}

/// A pending write's details, for the audit log.
pub(crate) struct Planned {
    verb: Verb,
    name: String,
    /// The object's version before the write, according to this node.
    before: Option<u64>,
    /// The previous metadata, if the main part is replaced.
    replaced: Option<ObjectMeta>,
}

impl Planned {
    /// Describes a command. `state` must predate it.
    pub(crate) fn of(command: &Command, state: &State) -> Planned {
        let (verb, key, expected) = match command {
            Command::Create { object, .. } => (Verb::Create, object.key(), None),
            Command::Delete { key, expected, .. } => (Verb::Delete, key.clone(), *expected),
            Command::Replace { object, expected, .. } => (Verb::Update, object.key(), *expected),
            // Other commands have no target object.
            _ => return Planned::without_object(),
        };
        let stored = || Some(state.get(&key)?.meta().resource_version);
        let before = match verb {
            Verb::Create => None,
            _ => expected.or_else(stored),
        };
        let is_main = matches!(command, Command::Replace { part: Part::Main, .. });
        Planned {
            verb,
            replaced: state.get(&key).filter(|_| is_main).map(|stored| stored.meta().clone()),
            name: key.name,
            before,
        }
    }

    /// The audit record without an outcome.
    pub(crate) fn pending_record(&self, target: &Target) -> Record {
        self.record(target).versions(self.before, None)
    }

    /// The audit record for a write committed at `index`. Also records the user-action Event.
    pub(crate) fn done(&self, server: &Server, target: &Target, object: &Object, index: u64) -> Record {
        // For a delete, this is the version of the deletion.
        let after = Some(object.meta().resource_version);
        if self.before != after
            && !(self.replaced.as_ref()).is_some_and(|old| is_same_configuration(old, object.meta()))
        {
            let state = server.cluster.watch().borrow().state.clone();
            user_events::record_write(server, &state, &target.caller, (self.verb, object));
        }
        let code = match self.verb {
            Verb::Create => StatusCode::CREATED,
            _ => StatusCode::OK,
        };
        self.record(target).versions(self.before, after).at(index).done(code)
    }

    /// The audit record for a failure or an unknown outcome.
    pub(crate) fn failed(&self, target: &Target, status: &Status) -> Record {
        self.pending_record(target).with_error(status)
    }

    fn record(&self, target: &Target) -> Record {
        let record = Record::of(Event::Write, &target.caller).on_target(self.verb, target);
        record.named(&self.name)
    }

    fn without_object() -> Planned {
        Planned {
            verb: Verb::Update,
            name: String::new(),
            before: None,
            replaced: None,
        }
    }
}

/// Whether a write changed only status, managed fields or the last-applied annotation.
fn is_same_configuration(old: &ObjectMeta, new: &ObjectMeta) -> bool {
    fn annotations(meta: &ObjectMeta) -> impl Iterator<Item = (&String, &String)> {
        let all = meta.annotations.iter();
        all.filter(|(name, _)| *name != "kubectl.kubernetes.io/last-applied-configuration")
    }
    (old.generation, &old.labels, &old.finalizers, &old.owner_references)
        == (new.generation, &new.labels, &new.finalizers, &new.owner_references)
        && annotations(old).eq(annotations(new))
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
