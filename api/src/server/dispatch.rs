//! Dispatches a request on a resource to its verb.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;

use crate::audit::{Event, Record};
use crate::auth::authorization;
use crate::auth::authorization::Right;
use crate::catalog::{Source, Verb};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::metrics;
use crate::http::query::Parameters;
use crate::http::shutdown::ShutdownSignal;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::table::Current;
use crate::request::target::Target;
use crate::request::view::View;
use crate::resources::{computed, workloads};
use crate::rest::delete::{self, DeleteOptions};
use crate::rest::{list, patch, user_events, watch, write};

/// Answers a request on `rest` under a group and version, in time, counts it, and has it written down if it is one to be
/// audited.
pub(crate) async fn serve(
    server: Arc<Server>,
    group: &str,
    version: &str,
    rest: &str,
    request: Request,
) -> Response<Body> {
    let started = Instant::now();
    let (verb, resource, result) = match plan(group, version, rest, &request) {
        Ok(plan) => {
            let (verb, resource) = (plan.verb, plan.target.resource.plural);
            (verb.as_str(), resource, audited(&server, plan, request).await)
        }
        Err(status) => {
            let answer = workloads::answer(group, version, rest, request.method());
            ("other", "unknown", answer.unwrap_or(Err(status)))
        }
    };
    let response = result.unwrap_or_else(IntoResponse::into_response);
    metrics::answered(verb, resource, response.status().as_u16(), started.elapsed());
    response
}

/// Carries the request out if its caller may. What changes something takes its place in the audit log itself, before it is tried;
/// here the rest is written down: what failed before that, and of what was only read that it was refused.
async fn audited(server: &Arc<Server>, plan: Plan, request: Request) -> Result<Response<Body>, Status> {
    let (verb, target) = (plan.verb, plan.target.clone());
    let record = |event| Record::of(event, &target.caller).on_target(verb, &target);
    if let Err(status) = authorization::check(server, &target, verb, &plan.parameters) {
        server.audit.note(record(Event::Refused).answered(&status)).await;
        user_events::note_refusal(server, &target, verb);
        return Err(status);
    }
    let writes = verb.writes() && !target.resource.is_only_asked();
    let limit = server.limits.request_timeout;
    let result = tokio::time::timeout(limit, handle(server, plan, request)).await;
    // What had begun has its lines by now, also where the time was over.
    let has_begun = target.caller.is_audited();
    let result = result.unwrap_or_else(|_elapsed| Err(out_of_time(has_begun, limit.as_secs())));
    if has_begun {
        return result;
    }
    let record = match &result {
        Ok(response) if writes => record(Event::Write).done(response.status()),
        Err(status) if status.code() == StatusCode::FORBIDDEN => {
            user_events::note_refusal(server, &target, verb);
            record(Event::Refused).answered(status)
        }
        Err(status) if writes => record(Event::Write).answered(status).not_begun(),
        Ok(_) | Err(_) => return result,
    };
    server.audit.note(record).await;
    result
}

/// What a request's head asks for.
struct Plan {
    target: Target,
    verb: Verb,
    parameters: Parameters,
}

fn plan(group: &str, version: &str, rest: &str, request: &Request) -> Result<Plan, Status> {
    let mut target = Target::parse(group, version, rest)?;
    let parameters = Parameters::of(request.uri())?;
    let verb = target.verb(request.method(), parameters.wants_watch()?, request.uri().path())?;
    target.view = View::read(request.headers(), &parameters)?;
    let caller = request.extensions().get::<Arc<Caller>>();
    target.caller = caller
        .cloned()
        .ok_or_else(|| Status::internal("the request bypassed the authentication middleware"))?;
    Ok(Plan {
        target,
        verb,
        parameters,
    })
}

async fn handle(server: &Arc<Server>, plan: Plan, request: Request) -> Result<Response<Body>, Status> {
    let Plan {
        mut target,
        verb,
        parameters,
    } = plan;
    target.current = Current::of(server.cluster.watch());
    let kind = match target.resource.source {
        Source::Stored(kind) => kind,
        Source::Computed(source) => {
            return computed::handle(server, &target, (source, verb), &parameters, request).await;
        }
    };
    if verb == Verb::Watch {
        let shutdown = request.extensions().get::<ShutdownSignal>().cloned();
        let right = Right::new(server, &target, verb, &parameters);
        return watch::watch(server, &target, kind, (parameters.watch()?, right), shutdown).await;
    }
    let permit = server.admit_request(&target.caller)?;
    let (head, body) = request.into_parts();
    let payload = Payload::read(&head.headers, body, server.limits.body_bytes).await?;
    match verb {
        Verb::Get => {
            let state = server.state(parameters.freshness()?).await?;
            let object = server.opened(write::stored(&state, &target, &target.key(kind))?)?;
            Ok(write::answer_object(&target, StatusCode::OK, &object, &[]))
        }
        Verb::List => list::list(server, &target, kind, &parameters.list()?, permit).await,
        Verb::Create => write::create(server, &target, kind, &parameters.write(&head.headers)?, &payload).await,
        Verb::Update => write::update(server, &target, kind, &parameters.write(&head.headers)?, &payload).await,
        Verb::Patch => patch::patch(server, &target, kind, &parameters.write(&head.headers)?, &payload).await,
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

fn out_of_time(has_begun: bool, seconds: u64) -> Status {
    metrics::refused(metrics::Bound::Time);
    let outcome = if has_begun {
        "the write may have happened or may still happen: read the object before trying again"
    } else {
        "it is safe to try again"
    };
    Status::timeout(format!("the request timed out after {seconds} seconds; {outcome}"))
}
