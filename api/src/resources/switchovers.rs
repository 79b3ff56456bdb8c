//! `Switchover` of `guideway.dev/v1alpha1`: one step of a planned change of a Backend's writer. Create-only, and not stored.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::command::SwitchoverStep;
use guideway_state::{Command, Outcome, Proposal, Refusal, State};

use crate::audit::{Event, Record};
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::errors::{not_committed, refused};
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::switchover::{SwitchoverResult, SwitchoverSpec};
use crate::resources::types::{from_json, to_json};

/// The name is stored in the Backend's status.
const MAX_NAME_BYTES: usize = 63;

/// Handles `POST`.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let received = Received::read_strictly::<SwitchoverSpec>(target, payload)?;
    let parsed = parse(&received.name, &from_json(&received.body["spec"]));
    let (backend, step) = parsed.map_err(|cause| received.invalid(vec![cause]))?;
    let command = Command::Switchover {
        backend: ObjectKey {
            kind: Kind::Backend,
            namespace: target.namespace.clone().unwrap_or_default(),
            name: backend.clone(),
        },
        name: received.name.clone(),
        step,
    };
    let object = if parameters.dry_run {
        target.caller.set_audited();
        let mut state = State::clone(&*server.state(Freshness::Linearizable).await?);
        let time = server.cluster.time();
        object_of(target, &received.name, state.apply(Proposal { time, command }))?
    } else {
        commit(server, target, (&received.name, &backend), command).await?
    };
    let writer = match object {
        Some(Object::Backend(backend)) => backend.status.writer.clone(),
        _ => None,
    };
    Ok(received.respond(SwitchoverResult { writer }))
}

fn parse(name: &str, spec: &SwitchoverSpec) -> Result<(String, SwitchoverStep), Cause> {
    let invalid = |field: &str, value: &dyn std::fmt::Display, rule: &str| Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueInvalid,
        message: format!("Invalid value: {value}: {rule}"),
    };
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        let rule = "must be 1 to 63 visible ASCII characters, and the same for all steps";
        return Err(invalid("metadata.name", &to_json(name), rule));
    }
    let backend = spec.backend.as_str().filter(|backend| !backend.is_empty());
    let backend = backend.ok_or_else(|| invalid("spec.backend", &spec.backend, "must be the name of a Backend"))?;
    let to = spec.to.as_str().and_then(|to| to.parse().ok());
    let step = match spec.step.as_str() {
        Some("Start") if to.is_some() || spec.to.is_null() => SwitchoverStep::Start { to },
        _ if !spec.to.is_null() => {
            return Err(invalid(
                "spec.to",
                &spec.to,
                "must be ADDRESS:PORT, and set only with the step Start",
            ));
        }
        Some("Fence") => SwitchoverStep::Fence,
        Some("Finish") => SwitchoverStep::Finish,
        Some("Cancel") => SwitchoverStep::Cancel,
        _ => {
            return Err(invalid(
                "spec.step",
                &spec.step,
                "must be Start, Fence, Finish or Cancel",
            ));
        }
    };
    Ok((backend.to_owned(), step))
}

async fn commit(
    server: &Server,
    target: &Target,
    (name, backend): (&str, &str),
    command: Command,
) -> Result<Option<Object>, Status> {
    let record = || (Record::of(Event::Write, &target.caller).on_target(Verb::Create, target)).named(backend);
    let mut slot = server.admit_audited(&target.caller).await?;
    slot.begin(&target.caller, [record()]);
    let result = match server.cluster.propose(command).await {
        Ok(committed) => object_of(target, name, committed.outcome).map(|object| (object, committed.index)),
        Err(failure) => Err(not_committed(&failure)),
    };
    let line = match &result {
        Ok((_, index)) => record().at(*index).done(StatusCode::CREATED),
        Err(status) => record().with_error(status),
    };
    slot.write_all([line]);
    target.caller.set_audited();
    result.map(|(object, _)| object)
}

fn object_of(target: &Target, name: &str, outcome: Outcome) -> Result<Option<Object>, Status> {
    match outcome {
        Outcome::Object(object) => Ok(Some(*object)),
        Outcome::Refused(Refusal::Forbidden { key, message }) => {
            Err(Status::conflict(&target.resource, name, &format!("{key}: {message}")))
        }
        Outcome::Refused(Refusal::Invalid { causes, .. }) => Err(Status::invalid(&target.resource, name, causes)),
        Outcome::Refused(refusal) => Err(refused(refusal)),
        Outcome::Done | Outcome::NodeId(_) | Outcome::Together(_) => Ok(None),
    }
}
