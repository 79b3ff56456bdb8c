//! `Confirmation` of `guideway.dev/v1alpha1`: keeps a change that awaits confirmation. Create-only, and not stored.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::ObjectKey;
use guideway_state::{Command, Outcome, Refusal, State, serving};

use crate::audit::{Event, Record};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::clock::now;
use crate::http::errors::{not_committed, refused};
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::rollbacks::revision_number;
use crate::resources::types::from_json;
use crate::resources::types::revision::{ConfirmationSpec, ConfirmationStatus};

/// Handles `POST`.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let received = Received::read_strictly::<ConfirmationSpec>(target, payload)?;
    let spec: ConfirmationSpec = from_json(&received.body["spec"]);
    let wanted = revision_number(&received.body["spec"], "spec.revision", &spec.revision);
    let wanted = wanted.map_err(|cause| received.invalid(vec![cause]))?;
    let state = server.state(Freshness::Linearizable).await?;
    let mut selected = awaiting(&state);
    selected.retain(|number, _| wanted.map_or_else(|| is_author(&state, target, *number), |wanted| wanted == *number));
    if selected.is_empty() {
        return Err(not_pending(target, &received.name, wanted));
    }
    for (number, keys) in selected
        .iter()
        .filter(|(number, _)| !is_author(&state, target, **number))
    {
        let check =
            |key: &&ObjectKey| authorization::check_verb(server, &target.of(key), Verb::Update.as_str(), &key.name);
        // The error of the check would name an object that the caller may not see.
        keys.iter().try_for_each(check).map_err(|_| {
            Status::forbidden(format!(
                "revision {number} can be confirmed only by its author, or by a user who may update all its objects"
            ))
        })?;
    }
    let revisions: Vec<u64> = selected.into_keys().collect();
    if parameters.dry_run {
        target.caller.set_audited();
    } else {
        commit(server, target, &received.name, &revisions).await?;
    }
    Ok(received.respond(ConfirmationStatus { revisions }))
}

/// The revisions that await confirmation, each with the objects concerned.
fn awaiting(state: &State) -> BTreeMap<u64, Vec<&ObjectKey>> {
    let mut all: BTreeMap<u64, Vec<&ObjectKey>> = BTreeMap::new();
    for revision in state.history().unconfirmed().pending().map(|pending| &pending.revision) {
        all.insert(
            revision.number,
            revision.changes.iter().map(|change| &change.key).collect(),
        );
    }
    for removed in serving::removed_frontends(state, now().into()) {
        all.entry(removed.revision).or_default().push(&removed.route);
    }
    all
}

fn is_author(state: &State, target: &Target, number: u64) -> bool {
    let mut revisions = state.history().with_pending().rev();
    revisions.any(|revision| revision.number == number && revision.author.user == target.caller.user.name)
}

async fn commit(server: &Server, target: &Target, name: &str, revisions: &[u64]) -> Result<(), Status> {
    let records = || {
        let record = || Record::of(Event::Write, &target.caller).on_target(Verb::Create, target);
        revisions.iter().map(move |number| record().named(&number.to_string()))
    };
    let mut slot = server.admit_audited(&target.caller).await?;
    slot.begin(&target.caller, records());
    let command = Command::Confirm {
        revisions: revisions.to_vec(),
    };
    let result = match server
        .cluster
        .propose(command)
        .await
        .map(|committed| (committed.outcome, committed.index))
    {
        Ok((Outcome::Refused(Refusal::NotPending(number)), _)) => Err(not_pending(target, name, Some(number))),
        Ok((Outcome::Refused(refusal), _)) => Err(refused(refusal)),
        Ok((_, index)) => Ok(index),
        Err(failure) => Err(not_committed(&failure)),
    };
    slot.write_all(records().map(|record| match &result {
        Ok(index) => record.at(*index).done(StatusCode::CREATED),
        Err(status) => record.with_error(status),
    }));
    target.caller.set_audited();
    result.map(drop)
}

fn not_pending(target: &Target, name: &str, number: Option<u64>) -> Status {
    let problem = match number {
        Some(number) => format!("revision {number} does not await confirmation"),
        None => "none of your changes awaits confirmation".to_owned(),
    };
    let reason = format!("{problem}; `guideway history` shows whether the cluster has rolled it back");
    Status::conflict(&target.resource, name, &reason)
}
