//! Dispatches a request on a resource to its verb.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;
use guideway_resources::object::FieldValidation;

use crate::audit::{Event, Record};
use crate::auth::authorization;
use crate::auth::authorization::WatchAuthorization;
use crate::catalog::{Source, Verb};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::Parameters;
use crate::http::shutdown::ShutdownSignal;
use crate::http::status::Status;
use crate::http::{clock, metrics, response, write_parameters};
use crate::request::caller::Caller;
use crate::request::table::Current;
use crate::request::target::Target;
use crate::request::view::View;
use crate::resources::{computed, exposed_services, servers, workloads};
use crate::rest::delete::{self, DeleteOptions};
use crate::rest::{list, patch, user_events, watch, write};

/// Handles a request for the path `rest` under a group and version, with timeout, metrics and auditing.
pub(crate) async fn serve(
    server: Arc<Server>,
    group: &str,
    version: &str,
    rest: &str,
    request: Request,
) -> Response<Body> {
    let started = Instant::now();
    let (verb, resource, result) = match parse(group, version, rest, &request) {
        Ok(parsed) => {
            let (verb, resource) = (parsed.verb, parsed.target.resource.plural);
            (verb.as_str(), resource, audited(&server, parsed, request).await)
        }
        Err(status) => {
            let workload_response = workloads::handle_request(group, version, rest, request.method());
            ("other", "unknown", workload_response.unwrap_or(Err(status)))
        }
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    if let Some(staleness) = server.cluster.staleness() {
        response::warn_of_staleness(&mut response, &staleness.warning(clock::now()));
    }
    metrics::answered(verb, resource, response.status().as_u16(), started.elapsed());
    response
}

/// Authorizes and runs a request. Write handlers audit the changes that they attempt. This function audits the rest:
/// denials, and writes that ended before any attempt.
async fn audited(server: &Arc<Server>, parsed: ParsedRequest, request: Request) -> Result<Response<Body>, Status> {
    let (verb, target) = (parsed.verb, parsed.target.clone());
    let record = |event| Record::of(event, &target.caller).on_target(verb, &target);
    if let Err(status) = authorization::check(server, &target, verb, &parsed.parameters) {
        server.audit.log(record(Event::Refused).with_error(&status)).await;
        user_events::record_denial(server, &target, verb);
        return Err(status);
    }
    let writes = verb.writes() && !target.resource.is_review() && parsed.parameters.get("dryRun") != Some("All");
    let wait = match target.drain {
        true => servers::wait_time(&parsed.parameters)?,
        false => Duration::ZERO,
    };
    let limit = server.limits.request_timeout + wait;
    let result = tokio::time::timeout(limit, handle(server, parsed, request)).await;
    // A proposed write has been audited by now, even if it timed out.
    let was_proposed = target.caller.is_audited();
    let result = result.unwrap_or_else(|_elapsed| Err(timeout_status(was_proposed, limit.as_secs())));
    if was_proposed {
        return result;
    }
    let record = match &result {
        Ok(response) if writes => record(Event::Write).done(response.status()),
        Err(status) if status.code() == StatusCode::FORBIDDEN => {
            user_events::record_denial(server, &target, verb);
            record(Event::Refused).with_error(status)
        }
        Err(status) if writes => record(Event::Write).with_error(status).not_proposed(),
        Ok(_) | Err(_) => return result,
    };
    server.audit.log(record).await;
    result
}

/// The parsed request line and headers.
struct ParsedRequest {
    target: Target,
    verb: Verb,
    parameters: Parameters,
}

fn parse(group: &str, version: &str, rest: &str, request: &Request) -> Result<ParsedRequest, Status> {
    let mut target = Target::parse(group, version, rest)?;
    let parameters = Parameters::of(request.uri())?;
    let verb = target.verb(request.method(), parameters.wants_watch()?, request.uri().path())?;
    target.view = View::read(request.headers(), &parameters)?;
    let caller = request.extensions().get::<Arc<Caller>>();
    target.caller = caller
        .cloned()
        .ok_or_else(|| Status::internal("the request bypassed the authentication middleware"))?;
    Ok(ParsedRequest {
        target,
        verb,
        parameters,
    })
}

async fn handle(server: &Arc<Server>, parsed: ParsedRequest, request: Request) -> Result<Response<Body>, Status> {
    let ParsedRequest {
        mut target,
        verb,
        parameters,
    } = parsed;
    if verb.writes() && !target.resource.is_review() {
        write_parameters::check(&target.resource, verb, &parameters)?;
    }
    target.current = Current::of(server.cluster.watch());
    let kind = match target.resource.source {
        Source::Stored(kind) => kind,
        Source::Computed(source) => {
            return computed::handle(server, &target, (source, verb), &parameters, request).await;
        }
    };
    if verb == Verb::Watch {
        let shutdown = request.extensions().get::<ShutdownSignal>().cloned();
        let authorization = WatchAuthorization::new(server, &target, verb, &parameters);
        return watch::watch(server, &target, kind, (parameters.watch()?, authorization), shutdown).await;
    }
    let permit = server.admit_request(&target.caller)?;
    let (head, body) = request.into_parts();
    let payload = Payload::read(&head.headers, body, server.limits.body_bytes).await?;
    let write_parameters = || {
        let mut given = parameters.write(&head.headers)?;
        // A service would lack the setting of a misspelt field.
        if target.resource.is_service() {
            given.fields = FieldValidation::Strict;
        }
        Ok::<_, Status>(given)
    };
    match verb {
        Verb::Get if target.resource.is_service() => exposed_services::get(server, &target, &parameters).await,
        Verb::Get => {
            let state = server.state(parameters.freshness()?).await?;
            let object = server.decrypted(write::stored(&state, &target, &target.key(kind))?)?;
            Ok(write::object_response(&target, StatusCode::OK, &object, &[]))
        }
        Verb::List => list::list(server, &target, kind, &parameters.list()?, permit).await,
        Verb::Create => write::create(server, &target, kind, &write_parameters()?, &payload).await,
        Verb::Update => write::update(server, &target, kind, &write_parameters()?, &payload).await,
        Verb::Patch => patch::patch(server, &target, kind, &write_parameters()?, &payload).await,
        Verb::Delete => {
            let options = DeleteOptions::read(&parameters, &payload)?;
            delete::delete(server, &target, kind, options).await
        }
        Verb::DeleteCollection => {
            let options = DeleteOptions::read(&parameters, &payload)?;
            delete::delete_collection(server, &target, kind, &parameters, options).await
        }
        Verb::Watch => Err(Status::internal("a watch was dispatched to the wrong handler")),
    }
}

fn timeout_status(was_proposed: bool, seconds: u64) -> Status {
    metrics::refused(metrics::Bound::Time);
    let outcome = if was_proposed {
        "the write may have happened or may still happen: read the object before trying again"
    } else {
        "it is safe to try again"
    };
    Status::timeout(format!("the request timed out after {seconds} seconds; {outcome}"))
}
