//! `PoolReview` of `guideway.dev/v1alpha1`: predicts an object's effect on each endpoint's share. Create-only and not
//! stored.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use guideway_plan::plan::Plan;
use guideway_resources::Object;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_state::State;
use guideway_state::impact::moved_rows;
use guideway_state::plan;

use super::{decode, not_applied};
use crate::auth::authorization;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::pools::{RoutePool, Share, route_pools, shares};
use crate::resources::types::pool::{EndpointChange, PoolChange, PoolReviewSpec, PoolReviewStatus};
use crate::resources::types::{RawObject, from_json};

/// Handles `POST`: returns the review with its status.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let received = Received::read::<PoolReviewSpec>(target, parameters, payload)?;
    let invalid = |causes| received.invalid(causes);
    let spec: PoolReviewSpec = from_json(&received.body["spec"]);
    let Some(RawObject(manifest)) = spec.with_object.filter(|manifest| manifest.0.is_object()) else {
        return Err(invalid(vec![Cause {
            field: "spec.withObject".to_owned(),
            reason: CauseReason::FieldValueRequired,
            message: "must be the manifest to evaluate".to_owned(),
        }]));
    };
    let namespace = target.namespace.clone().unwrap_or_default();
    let object = decode(&manifest, &namespace).map_err(invalid)?;
    // Simulating a write reveals existing state, so it needs the same permission.
    authorization::check_embedded(server, target, object.kind(), &object)?;
    let _guard = server.lock_dry_run(&target.caller).await;
    let state = server.state(Freshness::Linearizable).await?;
    let running = server.cluster.plan();
    let status = blocking(move || evaluate(&state, running.as_deref(), object, &namespace)).await?;
    let status = status.map_err(|cause| invalid(vec![cause]))?;
    Ok(received.respond(status))
}

/// `status`: the pools of a namespace that the object would change.
fn evaluate(state: &State, running: Option<&Plan>, object: Object, namespace: &str) -> Result<PoolReviewStatus, Cause> {
    let before = plan::compile(state, running);
    let after_state = state.foresee_object(object).map_err(not_applied)?;
    let after = plan::compile(&after_state, Some(&before));
    let own = |entry: &RoutePool| entry.namespace == namespace;
    let old_pools = by_name(route_pools(state, &before).into_iter().filter(own));
    let new_pools = by_name(route_pools(&after_state, &after).into_iter().filter(own));
    let mut pools = Vec::new();
    for name in old_pools
        .keys()
        .chain(new_pools.keys().filter(|name| !old_pools.contains_key(*name)))
    {
        let (old, new) = (old_pools.get(name), new_pools.get(name));
        // An unchanged pool is shared between the plans.
        if old.zip(new).is_some_and(|(old, new)| Arc::ptr_eq(&old.pool, &new.pool)) {
            continue;
        }
        let Some(change) = Change::between(old, new) else {
            continue;
        };
        let route = old.or(new).map(RoutePool::route_name).unwrap_or_default();
        let moved = old.zip(new).map(|(old, new)| moved_rows(&old.pool, &new.pool));
        pools.push(PoolChange {
            pool: name.clone(),
            route,
            rows: change.rows,
            moved_rows: moved.unwrap_or(change.rows),
            endpoints: change.endpoints(),
        });
    }
    Ok(PoolReviewStatus {
        pools,
        resource_version: state.revision().to_string(),
    })
}

fn by_name(all: impl Iterator<Item = RoutePool>) -> BTreeMap<String, RoutePool> {
    all.map(|entry| (entry.name(), entry)).collect()
}

/// Rows before and after, by endpoint.
struct Change {
    rows: u64,
    endpoints: BTreeMap<SocketAddr, [Share; 2]>,
}

impl Change {
    /// `None` if every endpoint keeps as many rows as it has.
    fn between(old: Option<&RoutePool>, new: Option<&RoutePool>) -> Option<Change> {
        let [old, new] = [old, new].map(|entry| entry.map(|entry| shares(&entry.pool)));
        let rows = new.as_ref().or(old.as_ref()).map(|shares| shares.rows)?;
        let mut endpoints: BTreeMap<SocketAddr, [Share; 2]> = BTreeMap::new();
        for (side, shares) in [old, new].into_iter().enumerate() {
            for (address, share) in shares.into_iter().flat_map(|shares| shares.endpoints) {
                endpoints.entry(address).or_default()[side] = share;
            }
        }
        let change = Change { rows, endpoints };
        let differs = change.endpoints.values().any(|[old, new]| old.next != new.next);
        differs.then_some(change)
    }

    fn endpoints(&self) -> Vec<EndpointChange> {
        let endpoints = self.endpoints.iter();
        endpoints
            .map(|(address, [old, new])| {
                let origin = if new.origin.is_empty() {
                    &old.origin
                } else {
                    &new.origin
                };
                EndpointChange {
                    endpoint: *address,
                    origin: origin.clone(),
                    rows_before: old.next,
                    rows_after: new.next,
                }
            })
            .collect()
    }
}
