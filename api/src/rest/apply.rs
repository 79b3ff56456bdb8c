//! `PATCH` of type `application/apply-patch+yaml`: server-side apply. The client sends the fields that it wants and
//! owns.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::meta::Uid;
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::command::Part;
use guideway_state::{Command, State};
use serde_json::Value;
use uuid::Uuid;

use crate::auth::authorization;
use crate::catalog::{Verb, api_version};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::clock::now;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::ownership::{self, Apply, Config, Manager, Managers, Takeover};
use crate::request::target::Target;
use crate::rest::decode::{self, Preconditions};
use crate::rest::managed_fields::{layout, set, take_managed_fields, too_large};
use crate::rest::patch::{MAX_ATTEMPTS, without_status};
use crate::rest::services;
use crate::rest::write::{object_response, stored, submit, write_response};

/// A validated apply request for one object.
pub(crate) struct Request<'a> {
    target: &'a Target,
    kind: Kind,
    part: Part,
    manager: &'a str,
    config: Value,
    preconditions: Preconditions,
    pub(crate) takeover: Takeover,
    force: bool,
    /// Whether it stands for another request, which was authorized as a whole.
    pub(crate) is_authorized: bool,
    /// Warnings to return even if nothing changes.
    pub(crate) warnings: Vec<String>,
}

/// The write that an apply resolves to.
pub(crate) struct Planned {
    pub(crate) command: Command,
    code: StatusCode,
    pub(crate) warnings: Vec<String>,
}

/// Handles an apply to an object or its status. Creates the object if it does not exist.
pub(crate) async fn apply(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut warnings = Vec::new();
    let body = payload.applied(parameters.fields, &mut warnings)?;
    let request = Request::read(target, kind, parameters, (body, warnings))?;
    let key = target.key(kind);
    let _guard = server.lock_object(&key).await;
    for _ in 0..MAX_ATTEMPTS {
        let state = services::state(server, target, Freshness::Linearizable).await?;
        let Some(planned) = request.planned(server, &state)? else {
            let before = server.decrypted(stored(&state, target, &key)?)?;
            return Ok(object_response(target, StatusCode::OK, &before, &request.warnings));
        };
        match submit(server, target, planned.command, parameters.dry_run, parameters.service).await {
            Err(status) if status.is_conflict() || status.is_already_exists() => {}
            result => return Ok(write_response(target, planned.code, &result?, planned.warnings)),
        }
    }
    Err(Status::too_many_requests(format!(
        "{} {:?} was modified concurrently {MAX_ATTEMPTS} times during this apply; nothing was written, try again",
        target.resource.qualified(),
        key.name
    )))
}

impl<'a> Request<'a> {
    /// Parses an apply body for `target`, keeping any earlier warnings.
    pub(crate) fn read(
        target: &'a Target,
        kind: Kind,
        parameters: &'a WriteParameters,
        (mut body, mut warnings): (Value, Vec<String>),
    ) -> Result<Request<'a>, Status> {
        let Some(manager) = parameters.field_manager.as_deref() else {
            return Err(Status::invalid_patch_options(
                "fieldManager",
                "Required value: is required for apply patch",
            ));
        };
        decode::fill_from_path(target, &mut body)?;
        services::check_body(target, &mut body)?;
        let sent = take_managed_fields(&mut body);
        if sent.is_some_and(|sent| sent.as_array().is_some_and(|entries| !entries.is_empty())) {
            return Err(Status::bad_request(
                "metadata.managedFields must be nil in an apply patch",
            ));
        }
        let preconditions = decode::preconditions(&body)?;
        let part = target.part();
        if let Some(Value::Object(metadata)) = body.get_mut("metadata") {
            for set_by_server in ["resourceVersion", "uid", "creationTimestamp", "generation", "selfLink"] {
                metadata.shift_remove(set_by_server);
            }
        }
        let config = Config::read(body, layout(kind), part).map_err(|error| {
            Status::bad_request(format!(
                "the apply patch for {} {:?} cannot be merged: {error}",
                target.resource.qualified(),
                target.name()
            ))
        })?;
        check_unknown_fields(target, config.unknown, parameters.fields, &mut warnings)?;
        Ok(Request {
            target,
            kind,
            part,
            manager,
            config: config.value,
            preconditions,
            takeover: Takeover::default(),
            force: parameters.force,
            is_authorized: false,
            warnings,
        })
    }

    /// Plans the write against a state; `None` if nothing changes.
    pub(crate) fn planned(&self, server: &Server, state: &State) -> Result<Option<Planned>, Status> {
        let key = self.target.key(self.kind);
        match state.get(&key) {
            None => {
                if !self.is_authorized {
                    authorization::check_verb(server, self.target, Verb::Create.as_str(), "")?;
                }
                self.creation(state, &key).map(Some)
            }
            Some(before) => {
                let before = server.decrypted(before)?;
                self.change(&before)
            }
        }
    }

    fn creation(&self, state: &State, key: &ObjectKey) -> Result<Planned, Status> {
        if self.part == Part::Status || self.preconditions.version.is_some() {
            // Fails with 404.
            stored(state, self.target, key)?;
        }
        if self.preconditions.uid.is_some() {
            return Err(Status::conflict(
                &self.target.resource,
                self.target.name(),
                "Precondition failed: a UID was specified, but the object does not exist",
            ));
        }
        let mut warnings = self.warnings.clone();
        let nothing = Value::Object(serde_json::Map::new());
        let (value, managers) = self.merge(&nothing, &self.config, Managers::default(), self.force)?;
        let mut object = self.decode(value, &mut warnings)?;
        set(&mut object, &managers);
        let command = Command::Create {
            object,
            uid: Uid(Uuid::new_v4().to_string()),
        };
        Ok(Planned {
            command,
            code: StatusCode::CREATED,
            warnings,
        })
    }

    /// Plans the update of an existing object; `None` if nothing changes.
    fn change(&self, before: &Object) -> Result<Option<Planned>, Status> {
        let meta = before.meta();
        decode::check_preconditions(self.target, &self.preconditions, meta)?;
        let mut warnings = self.warnings.clone();
        let live = before.encode(self.target.version);
        let earlier = Managers::decode(&meta.managed_fields).unwrap_or_default();
        let (value, managers) = match self.merge(&live, &self.config, earlier.clone(), self.force) {
            Err(conflict) if conflict.code() == StatusCode::CONFLICT => {
                let config = self
                    .config_with_stored_defaults(before, &live, &earlier)
                    .ok_or(conflict)?;
                self.merge(&live, &config, earlier.clone(), self.force)?
            }
            merged => merged?,
        };
        services::check_restrictions_stay(before, &value, |_| false)?;
        let mut object = match self.part {
            Part::Main => decode::decode_update(self.target, before, value, FieldValidation::Ignore, &mut warnings)?,
            Part::Status => {
                let fields = FieldValidation::Ignore;
                decode::decode_status(self.target, before, value, fields, &mut warnings)?
            }
        };
        // Ignore `managedFields` timestamps when detecting a no-op.
        if managers.same_ownership(&earlier) {
            object.meta_mut().managed_fields.clone_from(&meta.managed_fields);
        } else {
            set(&mut object, &managers);
        }
        let written = object.encode(self.target.version);
        let unchanged = match self.part {
            Part::Main => without_status(written) == without_status(live),
            Part::Status => written == live,
        };
        if unchanged {
            return Ok(None);
        }
        set(&mut object, &managers);
        let command = Command::Replace {
            object,
            part: self.part,
            expected: Some(meta.resource_version),
            uid: Some(meta.uid.clone()),
        };
        Ok(Some(Planned {
            command,
            code: StatusCode::OK,
            warnings,
        }))
    }

    /// The configuration with the stored form of each atomic value that it would only get its defaults again. Some of those depend on
    /// other fields, such as the `apiGroup` of a binding's subject, so only decoding shows them.
    fn config_with_stored_defaults(&self, before: &Object, live: &Value, managers: &Managers) -> Option<Value> {
        let (forced, _) = self.merge(live, &self.config, managers.clone(), true).ok()?;
        let defaulted = before.decode_update(forced, FieldValidation::Ignore).ok()?.object;
        let mut config = self.config.clone();
        let defaulted = defaulted.encode(self.target.version);
        ownership::keep_equivalent_values(&mut config, (live, &defaulted), layout(self.kind));
        Some(config)
    }

    fn merge(
        &self,
        live: &Value,
        config: &Value,
        managers: Managers,
        force: bool,
    ) -> Result<(Value, Managers), Status> {
        let apply = Apply {
            manager: Manager::applier(self.manager, self.part),
            api_version: &api_version(self.target.resource.group, self.target.version),
            part: self.part,
            force,
            takeover: &self.takeover,
            now: now(),
        };
        let applied = ownership::apply(live, config, managers, layout(self.kind), &apply)
            .map_err(|conflicts| Status::apply_conflict(&conflicts))?;
        let managers = applied.managers.bounded().map_err(too_large)?;
        Ok((applied.object, managers))
    }

    fn decode(&self, value: Value, warnings: &mut Vec<String>) -> Result<Object, Status> {
        // The configuration's unknown fields were already handled, and the live object has none.
        decode::decode(self.target, self.kind, value, FieldValidation::Ignore, warnings)
    }
}

fn check_unknown_fields(
    target: &Target,
    unknown: Vec<String>,
    fields: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<(), Status> {
    if unknown.is_empty() {
        return Ok(());
    }
    match fields {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => {
            warnings.extend(unknown.iter().map(|path| format!("unknown field {path:?}")));
        }
        FieldValidation::Strict => return Err(decode::unknown_fields(target, &unknown)),
    }
    Ok(())
}
