//! Decides when an exposed service serves: its listener is bound, its table is active, an endpoint has passed a
//! probe, and its forwarding mode is decided.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use guideway_client::addresses::GROUP;
use guideway_client::list::matching;
use guideway_client::{Client, RequestError};
use guideway_model::resource::WriterStatus;
use serde_json::Value;

use super::ExposeArgs;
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

/// The message of a failed condition that waiting will not fix.
pub(super) fn rejection(object: &Value, awaits_certificate: bool) -> Option<String> {
    let status = &object["status"];
    // A listener's message is more specific than its Gateway's.
    let parts = ["listeners", "parents", "ancestors"].map(|field| status[field].as_array());
    let parts = parts.into_iter().flatten().flatten().chain([status]);
    let refused = parts.map(|part| condition(part, "Accepted")).find(|accepted| {
        accepted["status"] == "False" && !(awaits_certificate && accepted["reason"] == "ListenersNotValid")
    });
    let unassigned = Some(condition(status, "Programmed")).filter(|found| found["reason"] == "AddressNotAssigned");
    Some(format!("{}: {}", reference(object), message(refused.or(unassigned)?)))
}

/// Waits until the service serves.
pub(super) async fn serving(client: &Client, args: &ExposeArgs) -> Result<Serving, WaitError> {
    let began = Instant::now();
    wait::until(Some(args.timeout), || poll(client, args, began)).await
}

async fn poll(client: &Client, args: &ExposeArgs, began: Instant) -> Result<Progress<Serving>, RequestError> {
    // The remaining first health checks and the forwarding mode are optional, so they get only half of the timeout.
    let is_early = began.elapsed() < args.timeout / 2;
    let gateway = client.get(&manifest::path(&args.gateway())).await?;
    let programmed = condition(&gateway["status"], "Programmed");
    if programmed["status"] != "True" {
        let state = format!("{}: {}", reference(&gateway), message(programmed));
        return Ok(Progress::Pending(state));
    }
    let backend = client.get(&manifest::path(&args.backend())).await?;
    let resolved = condition(&backend["status"], "ResolvedRefs");
    let unresolved = format!("{}: {}", reference(&backend), message(resolved));
    let writer: Option<WriterStatus> = serde_json::from_value(backend["status"]["writer"].clone()).unwrap_or_default();
    if let Some(vacancy) = writer.as_ref().and_then(WriterStatus::vacancy) {
        return Ok(Progress::Pending(format!(
            "{} has no writer: {vacancy}",
            reference(&backend)
        )));
    }
    let pools = of_route(client, args, "pools").await?;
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
        let probes = probes(client, args).await?;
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
    let route = client.get(&manifest::path(&args.route(args.protocol()))).await?;
    if let Some(step) = survival::pending_step(&route).filter(|_| is_early) {
        return Ok(Progress::Pending(step.to_owned()));
    }
    warnings.extend((resolved["status"] == "False").then_some(unresolved));
    let addresses = args.ports.iter().flat_map(|port| addresses(&gateway, *port)).collect();
    Ok(Progress::Done(Serving {
        addresses,
        warnings,
        route,
    }))
}

/// The Pools or EndpointHealths of the service's route.
async fn of_route(client: &Client, args: &ExposeArgs, plural: &str) -> Result<Vec<Value>, RequestError> {
    let path = format!("{GROUP}/namespaces/{}/{plural}", args.namespace);
    let selector = format!("spec.route={}/{}", args.namespace, args.name);
    let mut objects = matching(client, &path, Some(&selector)).await?;
    let kind = args.protocol().route_kind();
    objects.retain(|object| object["spec"]["routeKind"] == kind.as_str());
    Ok(objects)
}

/// A new endpoint counts as up before its first probe, so only a probe shows that it works.
async fn probes(client: &Client, args: &ExposeArgs) -> Result<Probes, RequestError> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let failure = |health: &Value, cause: &Value| {
        let (endpoint, reason) = (text(&health["spec"]["endpoint"]), text(&cause["reason"]));
        let hint = match reason.contains("Connection refused") {
            true => " (check the port, and that the server is not bound to localhost only)",
            false => "",
        };
        format!("endpoint {endpoint} fails its health check: {reason}{hint}")
    };
    let healths = of_route(client, args, "endpointhealths").await?;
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

/// `*:PORT` if the nodes listen on all their addresses and report none.
fn addresses(gateway: &Value, port: u16) -> Vec<String> {
    let listed = gateway["status"]["addresses"].as_array().into_iter().flatten();
    let ips = listed.filter_map(|address| address["value"].as_str()?.parse::<IpAddr>().ok());
    let addresses: Vec<String> = ips.map(|ip| SocketAddr::new(ip, port).to_string()).collect();
    if addresses.is_empty() {
        vec![format!("*:{port}")]
    } else {
        addresses
    }
}
