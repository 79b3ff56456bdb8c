//! `RolloutReview` of `guideway.dev/v1alpha1`: reports whether every live node serves a change. Create-only, and not stored.
//!
//! It keeps no state, so a client can poll any node. Diagnosed problems take up to 20 s to appear and longer to clear, so a review
//! ignores them, and has the nodes observe the traffic from the moment at which all of them serve the change.

mod verdict;

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::Response;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, ObjectKey};
use guideway_state::serving;
use serde::Deserialize;
use serde_json::Value;

use crate::context::Server;
use crate::http::body::Payload;
use crate::http::names::node_name;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::ports::RolloutQuery;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::rollout::{RolloutPhase, RolloutSpec, RolloutStatus};
use crate::rest::commit::rollout::{MAX_OBJECTS, may_get};

/// Messages in a status; the rest are counted.
const MAX_MESSAGES: usize = 16;

/// Handles `POST`.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let received = Received::read::<RolloutSpec>(target, parameters, payload)?;
    let (spec, keys) = read(&received.body["spec"]).map_err(|problem| {
        let cause = Cause {
            field: "spec".to_owned(),
            reason: CauseReason::FieldValueInvalid,
            message: format!("{problem}; send status.rollout of a ChangeSet"),
        };
        received.invalid(vec![cause])
    })?;
    let state = server.state(Freshness::Local).await?;
    if let Some(key) = keys.iter().find(|key| !may_get(&state, &target.caller, key)) {
        return Err(Status::forbidden(format!(
            "user {:?} may not get {key}",
            target.caller.user.name
        )));
    }
    let _turn = server.queue_rollout(&target.caller).await;
    let (phase, mut messages) = review(server, &spec, &keys).await?;
    // The parts of one service may fail for the same reason.
    let mut seen = BTreeSet::new();
    messages.retain(|message| seen.insert(message.clone()));
    if messages.len() > MAX_MESSAGES {
        let more = messages.split_off(MAX_MESSAGES).len();
        messages.push(format!("and {more} more"));
    }
    Ok(received.respond(RolloutStatus { phase, messages }))
}

fn read(spec: &Value) -> Result<(RolloutSpec, Vec<ObjectKey>), String> {
    let spec = RolloutSpec::deserialize(spec).map_err(|error| error.to_string())?;
    if spec.objects.len() > MAX_OBJECTS {
        return Err(format!("it has more than {MAX_OBJECTS} objects"));
    }
    let keys = spec.objects.iter().map(|object| {
        let kind = Kind::all().find(|kind| kind.info().name == object.kind);
        Ok(ObjectKey {
            kind: kind.ok_or_else(|| format!("{:?} is not a stored kind", object.kind))?,
            namespace: object.namespace.clone(),
            name: object.name.clone(),
        })
    });
    let keys = keys.collect::<Result<_, String>>()?;
    Ok((spec, keys))
}

async fn review(
    server: &Server,
    spec: &RolloutSpec,
    keys: &[ObjectKey],
) -> Result<(RolloutPhase, Vec<String>), Status> {
    let query = |routes| RolloutQuery {
        index: spec.index,
        routes,
    };
    let mut found = server.cluster.rollout(query(Vec::new())).await;
    // Read after the nodes have answered, so that it has their reports.
    let mut state = server.state(Freshness::Linearizable).await?;
    let steps = keys.iter().filter_map(|key| {
        Some(format!(
            "{}: {}",
            state.subject_of(key),
            serving::pending_step(&state, key)?
        ))
    });
    let mut pending: Vec<String> = steps.collect();
    if found.behind.is_empty() && pending.is_empty() && !spec.skip_traffic {
        let routes = keys.iter().cloned().zip(spec.objects.iter().map(|object| object.probe));
        found = server.cluster.rollout(query(routes.collect())).await;
        state = server.state(Freshness::Linearizable).await?;
    }
    if !found.behind.is_empty() {
        let names: Vec<String> = found.behind.iter().map(|node| node_name(&state, *node)).collect();
        pending = vec![format!("waiting for {} to apply the change", names.join(", "))];
    }
    if !pending.is_empty() {
        return Ok((RolloutPhase::Progressing, pending));
    }
    let mut failures = Vec::new();
    for (position, (key, object)) in keys.iter().zip(&spec.objects).enumerate() {
        let observations = Vec::from_iter(found.nodes.iter().filter_map(|node| node.get(position)));
        match verdict::of_object(&state, key, object, &observations) {
            verdict::Verdict::Serving => {}
            verdict::Verdict::Pending(step) => pending.push(format!("{}: {step}", state.subject_of(key))),
            verdict::Verdict::Failed(cause) => failures.push(format!("{}: {cause}", state.subject_of(key))),
        }
    }
    Ok(match (failures.is_empty(), pending.is_empty()) {
        (false, _) => (RolloutPhase::Failed, failures),
        (true, false) => (RolloutPhase::Progressing, pending),
        (true, true) => (RolloutPhase::Complete, Vec::new()),
    })
}
