//! Decides when an exposed service serves: its listener is bound, its table is active, an endpoint has passed a
//! probe, and its forwarding mode is decided.

use std::time::{Duration, Instant};

use guideway_client::addresses::GROUP;
use guideway_client::list::matching;
use guideway_client::{Client, RequestError};
use guideway_resources::resource::WriterStatus;
use serde_json::Value;

use super::{ExposeArgs, Written};
use crate::wait::{self, Progress, WaitError, condition, message};
use crate::{manifest, survival};

/// Endpoints whose last probe is read in one poll; each read queries every node. The others count once they are marked
/// down.
const PROBES_READ: usize = 16;

/// How long to wait for the first probe of every endpoint, so that a mistyped one gets a warning.
const FIRST_PROBES: Duration = Duration::from_secs(3);

/// The result for a service that is ready.
pub(super) struct Serving {
    /// Where clients connect.
    pub(super) addresses: Vec<String>,
    /// Endpoints that fail their check, and names that do not resolve.
    pub(super) warnings: Vec<String>,
    /// The route object, with its `SurvivesNodeLoss` condition.
    pub(super) route: Value,
}

/// The results of the endpoints' probes.
#[derive(Default)]
struct Probes {
    passed: usize,
    unknown: usize,
    failures: Vec<String>,
}

/// `gateway/db`
pub(super) fn reference(object: &Value) -> String {
    let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
    format!("{kind}/{}", object["metadata"]["name"].as_str().unwrap_or_default())
}

/// Waits until the service serves.
pub(super) async fn serving(client: &Client, args: &ExposeArgs, written: &Written) -> Result<Serving, WaitError> {
    let began = Instant::now();
    wait::until(Some(args.timeout), || poll(client, args, written, began)).await
}

async fn poll(
    client: &Client,
    args: &ExposeArgs,
    written: &Written,
    began: Instant,
) -> Result<Progress<Serving>, RequestError> {
    let path = |kind| manifest::path(written.object(kind).unwrap_or(&Value::Null));
    let kind = written.route_kind();
    // The remaining first health checks and the forwarding mode are optional, so they get only half of the timeout.
    let is_early = began.elapsed() < args.timeout / 2;
    let gateway = client.get(&path("Gateway")).await?;
    let programmed = condition(&gateway["status"], "Programmed");
    if programmed["status"] != "True" {
        let state = format!("{}: {}", reference(&gateway), message(programmed));
        return Ok(Progress::Pending(state));
    }
    let backend = client.get(&path("Backend")).await?;
    let resolved = condition(&backend["status"], "ResolvedRefs");
    let unresolved = format!("{}: {}", reference(&backend), message(resolved));
    let writer: Option<WriterStatus> = serde_json::from_value(backend["status"]["writer"].clone()).unwrap_or_default();
    if let Some(vacancy) = writer.as_ref().and_then(WriterStatus::vacancy) {
        return Ok(Progress::Pending(format!(
            "{} has no writer: {vacancy}",
            reference(&backend)
        )));
    }
    let pools = of_route(client, args, kind, "pools").await?;
    if pools.is_empty() || pools.iter().any(|pool| !pool["status"]["preparedGeneration"].is_null()) {
        return Ok(Progress::Pending(
            "waiting for the nodes to activate the new table".to_owned(),
        ));
    }
    let has_endpoints = |pool: &Value| {
        pool["status"]["endpoints"]
            .as_array()
            .is_some_and(|all| !all.is_empty())
    };
    if resolved["status"] == "Unknown" || !pools.iter().any(has_endpoints) {
        return Ok(Progress::Pending(unresolved));
    }
    let mut warnings = Vec::new();
    if backend["spec"]["healthCheck"]["active"].is_object() {
        let probes = probes(client, args, kind).await?;
        if probes.passed == 0 && probes.unknown == 0 && !probes.failures.is_empty() {
            let first = probes
                .failures
                .iter()
                .take(3)
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join("; ");
            return Ok(Progress::Pending(format!("no endpoint is healthy: {first}")));
        }
        // The endpoints of a single writer begin down.
        let may_be_unprobed = probes.unknown > 0 || (writer.is_some() && !probes.failures.is_empty());
        if probes.passed == 0 || (may_be_unprobed && is_early && began.elapsed() < FIRST_PROBES) {
            return Ok(Progress::Pending("waiting for the first health checks".to_owned()));
        }
        warnings = probes.failures;
    }
    let route = client.get(&path(kind)).await?;
    if let Some(step) = survival::pending_step(&route).filter(|_| is_early) {
        return Ok(Progress::Pending(step.to_owned()));
    }
    warnings.extend((resolved["status"] == "False").then_some(unresolved));
    let addresses = guideway_expose::addresses(&gateway);
    Ok(Progress::Done(Serving {
        addresses,
        warnings,
        route,
    }))
}

/// The Pools or EndpointHealths of the service's route.
async fn of_route(client: &Client, args: &ExposeArgs, kind: &str, plural: &str) -> Result<Vec<Value>, RequestError> {
    let path = format!("{GROUP}/namespaces/{}/{plural}", args.namespace);
    let selector = format!("spec.route={}/{}", args.namespace, args.name);
    let mut objects = matching(client, &path, Some(&selector)).await?;
    objects.retain(|object| object["spec"]["routeKind"] == kind);
    Ok(objects)
}

/// A new endpoint counts as up before its first probe, so only a probe shows that it works.
async fn probes(client: &Client, args: &ExposeArgs, kind: &str) -> Result<Probes, RequestError> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let failure = |health: &Value, cause: &Value| {
        let (endpoint, reason) = (text(&health["spec"]["endpoint"]), text(&cause["reason"]));
        let hint = match reason.contains("Connection refused") {
            true => " (check the port, and that the server is not bound to localhost only)",
            false => "",
        };
        format!("endpoint {endpoint} fails its health check: {reason}{hint}")
    };
    let healths = of_route(client, args, kind, "endpointhealths").await?;
    let (down, up): (Vec<Value>, Vec<Value>) = healths.into_iter().partition(|one| one["status"]["health"] == "Down");
    let mut probes = Probes::default();
    for health in up.iter().take(PROBES_READ) {
        let name = text(&health["metadata"]["name"]);
        let path = format!("{GROUP}/namespaces/{}/endpointhealths/{name}", args.namespace);
        let detail = client.find(&path).await?.unwrap_or_default();
        let nodes = detail["status"]["nodes"].as_array().into_iter().flatten();
        let last: Vec<&Value> = nodes.filter_map(|node| node.get("lastProbe")).collect();
        match last.first() {
            None => probes.unknown += 1,
            Some(_) if last.iter().any(|probe| probe["passed"] == true) => probes.passed += 1,
            Some(probe) => probes.failures.push(failure(health, probe)),
        }
    }
    probes
        .failures
        .extend(down.iter().map(|health| failure(health, &health["status"])));
    probes.failures.sort();
    Ok(probes)
}
