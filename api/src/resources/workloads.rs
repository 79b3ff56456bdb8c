//! Kubernetes' workload kinds, of which a load balancer has none.
//!
//! `kubectl apply --prune` stops unless it can resolve and list each of these. So they are in discovery, without verbs,
//! which hides them from `kubectl api-resources`. Their lists are empty, and a write is refused by name.

use axum::body::Body;
use axum::http::{Method, Response, StatusCode};
use serde_json::json;

use crate::catalog::api_version;
use crate::http::response;
use crate::http::status::Status;

/// The version of all of them.
pub(crate) const VERSION: &str = "v1";

/// A kind that is known by name only.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) group: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) plural: &'static str,
}

const fn workload(group: &'static str, kind: &'static str, plural: &'static str) -> Workload {
    Workload { group, kind, plural }
}

/// The kinds that kubectl prunes by default, except those that Guideway serves.
pub(crate) const ALL: [Workload; 11] = [
    workload("", "PersistentVolume", "persistentvolumes"),
    workload("", "PersistentVolumeClaim", "persistentvolumeclaims"),
    workload("", "Pod", "pods"),
    workload("", "ReplicationController", "replicationcontrollers"),
    workload("apps", "DaemonSet", "daemonsets"),
    workload("apps", "Deployment", "deployments"),
    workload("apps", "ReplicaSet", "replicasets"),
    workload("apps", "StatefulSet", "statefulsets"),
    workload("batch", "CronJob", "cronjobs"),
    workload("batch", "Job", "jobs"),
    workload("networking.k8s.io", "Ingress", "ingresses"),
];

/// The workload kinds in a group and version.
pub(crate) fn of(group: &str, version: &str) -> impl Iterator<Item = Workload> {
    ALL.into_iter()
        .filter(move |workload| workload.group == group && version == VERSION)
}

impl Workload {
    pub(crate) fn is_namespaced(&self) -> bool {
        self.kind != "PersistentVolume"
    }
}

/// Handles a request for the path `rest` under a group and version; `None` if it is not for a workload kind.
pub(crate) fn handle_request(
    group: &str,
    version: &str,
    rest: &str,
    method: &Method,
) -> Option<Result<Response<Body>, Status>> {
    let segments: Vec<&str> = rest.trim_end_matches('/').split('/').collect();
    let (["namespaces", _, plural, name @ ..] | [plural, name @ ..]) = segments.as_slice() else {
        return None;
    };
    let kind = of(group, version).find(|workload| workload.plural == *plural)?.kind;
    let message = format!(
        "kind {kind} is not supported: Guideway is a load balancer and runs no workloads; remove it from the manifest, or use \
         `guideway apply --skip-unknown`"
    );
    Some(match (method == Method::GET, name) {
        (true, []) => {
            let list = json!({
                "apiVersion": api_version(group, version),
                "kind": format!("{kind}List"),
                "metadata": { "resourceVersion": "0" },
                "items": [],
            });
            Ok(response::json(StatusCode::OK, &list))
        }
        (true, _) => Err(Status::no_such_path(message)),
        (false, _) => Err(Status::bad_request(message)),
    })
}
