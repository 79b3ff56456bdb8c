//! Decides when an exposed service serves: its listener is bound, its table is active, an endpoint has passed a
//! probe, and its forwarding mode is decided.

use std::time::{Duration, Instant};

use guideway_client::addresses::GROUP;
use guideway_client::list::read_all;
use guideway_client::{Client, RequestError};
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::{Backend, Gateway, WriterStatus};
use guideway_wire::Computed;
use guideway_wire::endpoint_health::{Health, HealthBody, HealthSpec};
use guideway_wire::pool::PoolBody;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{ExposeArgs, Written};
use crate::wait::{self, Progress, WaitError, condition};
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
    pub(super) route: Option<survival::Route>,
}

/// The results of the endpoints' probes.
#[derive(Default)]
struct Probes {
    passed: usize,
    unknown: usize,
    failures: Vec<String>,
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
    let gateway: Gateway = serde_json::from_value(client.get(&path("Gateway")).await?)?;
    let addresses = guideway_expose::addresses(&gateway);
    let (programmed, message) = condition(&gateway.status.conditions, "Programmed");
    if programmed != ConditionStatus::True {
        return Ok(Progress::Pending(format!("exposedservice/{}: {message}", args.name)));
    }
    let mut serving = Serving {
        addresses,
        warnings: Vec::new(),
        route: None,
    };
    // A redirect has nothing but its Gateway.
    if written.object("Backend").is_none() {
        return Ok(Progress::Done(serving));
    }
    let backend: Backend = client.read(&path("Backend")).await?;
    let (resolved, message) = condition(&backend.status.conditions, "ResolvedRefs");
    let unresolved = format!("exposedservice/{}: {message}", args.name);
    let writer = backend.status.writer.as_ref();
    if let Some(vacancy) = writer.and_then(WriterStatus::vacancy) {
        return Ok(Progress::Pending(format!(
            "exposedservice/{} has no writer: {vacancy}",
            args.name
        )));
    }
    let mut pools: Vec<PoolBody> = of_route(client, args, written, "pools").await?;
    pools.retain(|pool| pool.spec.route_kind == kind);
    if pools.is_empty() || pools.iter().any(|pool| pool.status.prepared_generation.is_some()) {
        return Ok(Progress::Pending(
            "waiting for the nodes to activate the new table".to_owned(),
        ));
    }
    if resolved == ConditionStatus::Unknown || pools.iter().all(|pool| pool.status.endpoints.is_empty()) {
        return Ok(Progress::Pending(unresolved));
    }
    if backend
        .spec
        .health_check
        .as_ref()
        .is_some_and(|check| check.active.is_some())
    {
        let probes = probes(client, args, written).await?;
        if probes.passed == 0 && probes.unknown == 0 && !probes.failures.is_empty() {
            let first = probes.failures[..probes.failures.len().min(3)].join("; ");
            return Ok(Progress::Pending(format!("no endpoint is healthy: {first}")));
        }
        // The endpoints of a single writer begin down.
        let may_be_unprobed = probes.unknown > 0 || (writer.is_some() && !probes.failures.is_empty());
        if probes.passed == 0 || (may_be_unprobed && is_early && began.elapsed() < FIRST_PROBES) {
            return Ok(Progress::Pending("waiting for the first health checks".to_owned()));
        }
        serving.warnings = probes.failures;
    }
    let route = client.read(&path(kind)).await?;
    if let Some(step) = survival::pending_step(&route).filter(|_| is_early) {
        return Ok(Progress::Pending(step.to_owned()));
    }
    serving
        .warnings
        .extend((resolved == ConditionStatus::False).then_some(unresolved));
    serving.route = Some(route);
    Ok(Progress::Done(serving))
}

/// The Pools or EndpointHealths of the service's first route.
async fn of_route<T: DeserializeOwned>(
    client: &Client,
    args: &ExposeArgs,
    written: &Written,
    plural: &str,
) -> Result<Vec<T>, RequestError> {
    let path = format!("{GROUP}/namespaces/{}/{plural}", args.namespace);
    read_all(
        client,
        &path,
        Some(&format!("spec.route={}/{}", args.namespace, written.route_name())),
    )
    .await
}

/// A new endpoint counts as up before its first probe, so only a probe shows that it works.
async fn probes(client: &Client, args: &ExposeArgs, written: &Written) -> Result<Probes, RequestError> {
    let failure = |spec: &HealthSpec, reason: Option<&String>| {
        let hint = match &*spec.check.kind {
            "TCP" => " (check the port, and that the server is not bound to localhost only)",
            _ => "",
        };
        let reason = reason.map_or("", String::as_str);
        format!("endpoint {} fails its health check: {reason}{hint}", spec.endpoint)
    };
    let mut healths: Vec<Computed<HealthBody>> = of_route(client, args, written, "endpointhealths").await?;
    healths.retain(|health| health.body.spec.route_kind == written.route_kind());
    let (down, up): (Vec<_>, Vec<_>) = healths
        .into_iter()
        .partition(|one| one.body.status.health == Health::Down);
    let mut probes = Probes::default();
    for health in up.iter().take(PROBES_READ) {
        let path = format!(
            "{GROUP}/namespaces/{}/endpointhealths/{}",
            args.namespace, health.metadata.name
        );
        let detail: Option<HealthBody> = client.find(&path).await?;
        let nodes = detail.iter().flat_map(|detail| &detail.status.nodes);
        let last = Vec::from_iter(nodes.filter_map(|node| node.last_probe.as_ref()));
        match last.first() {
            None => probes.unknown += 1,
            Some(_) if last.iter().any(|probe| probe.passed) => probes.passed += 1,
            Some(probe) => probes.failures.push(failure(&health.body.spec, probe.reason.as_ref())),
        }
    }
    let down = down
        .iter()
        .map(|health| failure(&health.body.spec, health.body.status.reason.as_ref()));
    probes.failures.extend(down);
    probes.failures.sort();
    Ok(probes)
}
