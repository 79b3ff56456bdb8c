//! The status in the response to a write of one service.

use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object};
use guideway_state::State;
use guideway_wire::RawObject;
use guideway_wire::change_set::{AppliedObject, ApplyResult};
use guideway_wire::exposed_service::ServiceStatus;

use crate::context::Server;
use crate::request::service_status;
use crate::rest::commit::{Commit, Done, Role, Written, status};
use crate::rest::services::as_service;

/// `before` is the state on which the write was planned.
pub(super) async fn status(
    server: &Server,
    before: &State,
    commit: Commit<'_>,
    service: &ExposedService,
    written: &Written,
) -> ServiceStatus {
    let key = Name::of(&service.metadata).key(Kind::ExposedService);
    let (parts, others): (Vec<&Done>, Vec<&Done>) =
        written.done.iter().partition(|done| matches!(done.role, Role::Part(_)));
    let is_deleted = |done: &&Done| done.result == ApplyResult::Deleted;
    let mut status = ServiceStatus::default();
    if !others.iter().any(is_deleted) {
        let kept = Vec::from_iter(parts.iter().filter(|done| !is_deleted(done)).map(|done| &done.object));
        if !commit.dry_run {
            let current = Arc::clone(&server.cluster.watch().borrow().state);
            status = service_status::of_parts(&current, &kept);
        } else if commit.service.is_of_kubectl {
            // `kubectl diff` prints every difference between this and the stored service.
            status = service_status::of(before, &key);
        } else {
            status.manifests = manifests(service, commit);
        }
        let stored = before.get(&key).and_then(as_service);
        if let Some(stored) = stored {
            status.removed_endpoints = guideway_expose::removed_endpoints(stored, service);
        }
        status.advice = guideway_expose::advice(service, stored.map(Arc::as_ref));
    }
    status.addresses = service_status::addresses(parts.iter().map(|done| &done.object));
    let applied = others.iter().map(|done| AppliedObject {
        result: done.result,
        object: RawObject(done.reference(done.object.kind().info().version)),
    });
    status.change = Some(status::of(server, before, commit, written, applied.collect()).await);
    status
}

fn manifests(service: &ExposedService, commit: Commit<'_>) -> Vec<RawObject> {
    let expansion = guideway_expose::expand(service, commit.service.naming);
    let parts = expansion.into_iter().flat_map(|expansion| expansion.parts);
    parts
        .map(|part: Object| RawObject(guideway_expose::manifest(&part)))
        .collect()
}
