//! The subresource `drain` of a Server. It writes the server's Drain on the caller's behalf, and waits for the result.
//!
//! A request waits on this node's copy of the state, so it outlasts a change of the leader. Repeating it changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Response, StatusCode};
use guideway_resources::duration;
use guideway_resources::object::FieldValidation;
use guideway_resources::resource::{Drain, DrainPhase, Drained};
use guideway_state::State;
use guideway_state::state::ServerEndpoint;
use guideway_status::condition::enumerate;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::fresh_checks::FreshChecks;
use super::{Row, combined};
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::{Freshness, Parameters, WriteParameters};
use crate::http::response;
use crate::http::shutdown::{ShutdownSignal, stopped};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::change_sets::{self, Set};
use crate::resources::types::change_set::ChangeSetSpec;
use crate::resources::types::field_names;
use crate::resources::types::server::DrainOptions;

const MAX_WAIT: Duration = Duration::from_secs(3600);
/// The pause before a write is tried again during an election, and the shortest between two reads of the state.
const PAUSE: Duration = Duration::from_millis(100);
/// The Drains of one namespace's servers. They outlive a server that is renamed, so the number of servers does not bound them.
const MAX_DRAINS: usize = 1000;
const MANAGER: &str = "guideway-drain";

/// The parameter `wait`.
pub(crate) fn wait_time(parameters: &Parameters) -> Result<Duration, Status> {
    let Some(text) = parameters.get("wait") else {
        return Ok(Duration::ZERO);
    };
    match duration::parse(text) {
        Some(time) if time <= MAX_WAIT => Ok(time),
        _ => Err(Status::bad_request(format!(
            "wait={text:?}: must be a duration of at most 1h, such as 5m"
        ))),
    }
}

/// Handles `PUT`, which drains, `GET`, which only waits for that, and `DELETE`.
pub(crate) async fn handle(
    server: &Arc<Server>,
    target: &Target,
    verb: Verb,
    parameters: &Parameters,
    request: Request,
) -> Result<Response<Body>, Status> {
    let began = Instant::now();
    let deadline = began + wait_time(parameters)?;
    let _permit = server.admit_watch(&target.caller)?;
    let mut shutdown = request.extensions().get::<ShutdownSignal>().cloned();
    let (head, body) = request.into_parts();
    let options = read_options(
        &Payload::read(&head.headers, body, server.limits.body_bytes).await?,
        verb,
    )?;
    let write = WriteParameters {
        field_manager: Some(MANAGER.to_owned()),
        fields: FieldValidation::Strict,
        force: true,
        ..parameters.write(&head.headers)?
    };
    let warnings = loop {
        match change(server, target, verb, &options, &write).await {
            Err(status) if status.code().is_server_error() && Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
            result => break result?,
        }
    };
    let mut applied = server.cluster.watch();
    let awaits_checks = verb == Verb::Delete && deadline > began && !write.dry_run;
    let mut checks = awaits_checks.then(|| FreshChecks::new(&applied.borrow().state, target, began));
    let row = loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let mut row = progress(&state, target, verb, write.dry_run)?;
        // The result of a probe changes no state.
        let polls = row.body.status.waiting_for.is_none();
        if polls && let Some(checks) = &mut checks {
            row.body.status.waiting_for = checks.obstacle(server).await;
        }
        if row.body.status.waiting_for.is_none() || write.dry_run {
            break row;
        }
        let changed = async {
            sleep(PAUSE).await;
            if polls { Ok(()) } else { applied.changed().await }
        };
        tokio::select! {
            biased;
            () = stopped(&mut shutdown) => break row,
            () = sleep_until(deadline) => break row,
            result = changed => if result.is_err() { break row },
        }
    };
    let code = match row.body.status.waiting_for {
        Some(_) => StatusCode::ACCEPTED,
        None => StatusCode::OK,
    };
    let mut response = response::json(code, &row.encode(target));
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// The Drain's own validation judges the values.
fn read_options(payload: &Payload, verb: Verb) -> Result<Map<String, Value>, Status> {
    if verb != Verb::Update || payload.is_empty() {
        return Ok(Map::new());
    }
    let body = payload.object(FieldValidation::Strict, &mut Vec::new())?;
    let options = body.as_object().cloned().unwrap_or_default();
    let known = field_names::<DrainOptions>();
    match options.keys().find(|name| !known.contains(name)) {
        Some(name) => Err(Status::bad_request(format!(
            "unknown field {name:?} in the options of a drain; use {}",
            known.join(", ")
        ))),
        None => Ok(options),
    }
}

/// Writes or deletes the Drains, and returns the warnings.
async fn change(
    server: &Server,
    target: &Target,
    verb: Verb,
    options: &Map<String, Value>,
    parameters: &WriteParameters,
) -> Result<Vec<String>, Status> {
    let state = server.state(Freshness::Linearizable).await?;
    let endpoints = state.endpoints_of_server(target.namespace.as_deref(), target.name());
    let drains = own_drains(&state, target);
    if endpoints.is_empty() && (verb == Verb::Update || drains.is_empty()) {
        return Err(Status::not_found(&target.resource, target.name()));
    }
    let mut spec = ChangeSetSpec::default();
    match verb {
        Verb::Update => {
            check_is_one_machine(target.name(), &endpoints)?;
            spec.objects = json!(manifests(&state, target, options, &drains)?);
            spec.replace = json!(true);
        }
        Verb::Delete if !drains.is_empty() => {
            spec.deletions = (drains.iter())
                .map(|drain| manifest(&drain.metadata.name, &Value::Null))
                .collect();
        }
        _ => return Ok(Vec::new()),
    }
    let set = Set::read(target, spec).map_err(|cause| Status::bad_request(cause.message))?;
    let (_, warnings) =
        change_sets::submit(server, target, parameters, &set.named_by_kind().already_authorized()).await?;
    Ok(warnings)
}

/// Teams choose their servers' names, so one name in two namespaces is one machine only if they share an address.
fn check_is_one_machine(name: &str, endpoints: &[ServerEndpoint<'_>]) -> Result<(), Status> {
    let mut addresses = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    // A host name or an address means the same everywhere.
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.name == Some(name)) {
        addresses
            .entry(endpoint.namespace())
            .or_default()
            .insert(endpoint.address.ip());
    }
    if addresses
        .values()
        .all(|one| addresses.values().all(|other| !one.is_disjoint(other)))
    {
        return Ok(());
    }
    let machines = addresses
        .iter()
        .filter_map(|(namespace, ips)| Some(format!("{} in namespace {namespace}", ips.first()?)));
    Err(Status::collision(format!(
        "server {name:?} is {}; name the namespace with -n, or drain the machine by its IP address",
        enumerate(&Vec::from_iter(machines), " and ")
    )))
}

/// The Drains that a request changes. One of all namespaces also has those of single namespaces and of single endpoints.
fn own_drains<'a>(state: &'a State, target: &Target) -> Vec<&'a Arc<Drain>> {
    let scope = target.namespace.as_deref();
    let endpoints = state.endpoints_of_server(scope, target.name());
    let addresses = BTreeSet::from_iter(endpoints.iter().map(|endpoint| endpoint.address));
    let is_own = |drain: &&Arc<Drain>| match drain.spec.target.drained() {
        Some(Drained::Server { namespace, name }) if scope.is_none() || scope == namespace => {
            // It may have been drained by another of its names.
            let drained = state.endpoints_of_drain(&drain.metadata.name);
            name == target.name() || (!drained.is_empty() && drained.is_subset(&addresses))
        }
        Some(Drained::Endpoint(address)) if scope.is_none() => {
            addresses.contains(&address)
                || [address.to_string(), address.ip().to_string()]
                    .iter()
                    .any(|name| name == target.name())
        }
        _ => false,
    };
    state.drains().filter(is_own).collect()
}

/// One Drain for the server. A single endpoint has its own kind of target, which also serves below the cluster level of servers.
fn manifests(
    state: &State,
    target: &Target,
    options: &Map<String, Value>,
    existing: &[&Arc<Drain>],
) -> Result<Vec<Value>, Status> {
    let scope = target.namespace.as_deref();
    let with_target = |name: &str, drained: Value| {
        let mut spec = options.clone();
        spec.insert("target".to_owned(), drained);
        manifest(name, &Value::Object(spec))
    };
    if scope.is_none() && target.name().parse::<SocketAddr>().is_ok() {
        let endpoints = state.endpoints_of_server(None, target.name()).into_iter();
        let addresses = BTreeSet::from_iter(endpoints.map(|endpoint| endpoint.address));
        let of_endpoint = addresses.into_iter().map(|address| {
            let is_same = |drain: &&&Arc<Drain>| drain.spec.target.drained() == Some(Drained::Endpoint(address));
            let name = match existing.iter().find(is_same) {
                Some(drain) => drain.metadata.name.clone(),
                None => object_name(&format!("endpoint {address}").replace(']', "")),
            };
            with_target(&name, json!({"endpoint": {"ip": address.ip(), "port": address.port()}}))
        });
        return Ok(of_endpoint.collect());
    }
    let is_same = |drain: &&&Arc<Drain>| drain.spec.target.server.is_some() && drain.spec.target.namespace() == scope;
    if let Some(drain) = existing.iter().find(is_same) {
        return Ok(vec![with_target(&drain.metadata.name, json!(drain.spec.target))]);
    }
    if state
        .drains()
        .filter(|drain| drain.spec.target.namespace() == scope)
        .count()
        >= MAX_DRAINS
        && scope.is_some()
    {
        return Err(Status::forbidden(format!(
            "a namespace has at most {MAX_DRAINS} drained servers; end some of those drains"
        )));
    }
    // A namespace has no dot, so the names of two namespaces never meet.
    let stem = object_name(&format!("server-{}", target.name()));
    let names = (1..).map(|number| {
        let suffix = if number == 1 {
            String::new()
        } else {
            format!("-{number}")
        };
        format!(
            "{stem}{suffix}{}",
            scope.map(|namespace| format!(".{namespace}")).unwrap_or_default()
        )
    });
    let mut free = names.filter(|name| state.drains().all(|drain| drain.metadata.name != *name));
    let mut server = json!({"name": target.name()});
    if let Some(namespace) = scope {
        server["namespace"] = json!(namespace);
    }
    Ok(vec![with_target(
        &free.next().unwrap_or_default(),
        json!({"server": server}),
    )])
}

fn object_name(text: &str) -> String {
    let name = String::from_iter(text.chars().take(150).map(|c| {
        if c.is_ascii_alphanumeric() {
            c.to_ascii_lowercase()
        } else {
            '-'
        }
    }));
    name.trim_end_matches('-').to_owned()
}

fn manifest(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": name}, "spec": spec})
}

/// The server, with what the request still waits for.
fn progress(state: &State, target: &Target, verb: Verb, is_dry_run: bool) -> Result<Row, Status> {
    let scope = target.namespace.as_deref();
    let endpoints = state.endpoints_of_server(scope, target.name());
    let mut row = Row::of(state, scope.unwrap_or_default(), target.name().to_owned(), &endpoints);
    let status = &mut row.body.status;
    if verb == Verb::Delete {
        status.waiting_for = endpoints.iter().find_map(|endpoint| {
            let mut routes = state.routes_of_server_endpoint(endpoint).into_iter();
            routes.find_map(|route| state.obstacle_to_sessions(route, endpoint))
        });
        return Ok(row);
    }
    let mut drains = own_drains(state, target);
    // The Drain of a single namespace does not stand for that of all.
    if drains.iter().any(|drain| drain.spec.target.namespace() == scope) {
        drains.retain(|drain| drain.spec.target.namespace() == scope);
    }
    status.drain = combined(&drains);
    if drains.is_empty() && !is_dry_run {
        let message = format!("server {:?} has no drain; it may have been cancelled", target.name());
        return Err(match verb {
            Verb::Get => Status::no_such_path(message),
            _ => Status::collision(message),
        });
    }
    let unfinished = drains.iter().find(|drain| drain.status.phase != DrainPhase::Drained);
    status.waiting_for = unfinished.map(|drain| {
        let mut conditions = drain.status.conditions.iter();
        let drained = conditions.find(|condition| condition.condition_type == "Drained");
        drained.map_or_else(|| "its sessions".to_owned(), |condition| condition.message.clone())
    });
    Ok(row)
}
