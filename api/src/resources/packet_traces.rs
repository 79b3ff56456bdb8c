//! `PacketTrace` of `guideway.dev/v1alpha1`: follows one client's traffic on every node. Create-only, and not stored.
//!
//! Each request starts or renews the trace on the nodes and returns their new events. The API keeps no state and reads only its local
//! replica, so a client can poll any node, with or without a quorum. Each request is authorized anew.

mod events;
mod spec;

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::Response;
use guideway_plan::NodeId;
use guideway_plan::plan::{Listener, ListenerService, Plan};
use guideway_plan::trace::{TraceFilter, TraceQuery};
use guideway_state::State;
use guideway_state::rbac::{Attributes, ResourceAttributes, authorize};

use self::spec::{Cursors, Spec};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::ports::TraceResponse;
use crate::request::caller::Caller;
use crate::request::target::Target;
use crate::resources::create_only::Received;
use crate::resources::types::packet_trace::{EventEntry, NodeEntry, NodeState, TraceSpec, TraceStatus};

/// Handles `POST`.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut received = Received::read::<TraceSpec>(target, parameters, payload)?;
    let spec = Spec::read(&received.name, &received.body["spec"]).map_err(|causes| received.invalid(causes))?;
    let state = server.state(Freshness::Local).await?;
    check_access(&state, &target.caller, spec.filter.namespace.as_deref())?;
    let query = |node: NodeId| TraceQuery {
        user: target.caller.account().to_owned(),
        name: received.name.clone(),
        filter: spec.filter.clone(),
        after: spec.cursors.get(&node).copied(),
        stop: spec.stop,
    };
    let live = state.serving_nodes().filter(|(_, record)| record.live);
    let queries = live.map(|(node, _)| (node, query(node))).collect();
    let responses = server.cluster.trace(queries).await;
    received
        .warnings
        .extend(filter_warning(server.cluster.plan().as_deref(), &spec.filter));
    Ok(received.respond(status(&state, responses, spec.cursors)))
}

/// A trace shows what a watch of sessions shows, in more detail.
fn check_access(state: &State, caller: &Caller, namespace: Option<&str>) -> Result<(), Status> {
    let on = ResourceAttributes {
        group: "guideway.dev",
        resource: "sessions",
        namespace: namespace.unwrap_or_default(),
        ..ResourceAttributes::default()
    };
    if authorize(state, &caller.user, &Attributes::resource("watch", on)).allowed {
        return Ok(());
    }
    let user = &caller.user.name;
    Err(Status::forbidden(match namespace {
        Some(namespace) => {
            format!("user {user:?} may not watch sessions in namespace {namespace:?}, which a trace requires")
        }
        None => format!(
            "user {user:?} may not watch sessions in all namespaces, which this trace requires; limit it to one namespace \
             with spec.namespace or --namespace"
        ),
    }))
}

fn status(state: &State, mut responses: BTreeMap<NodeId, TraceResponse>, mut cursors: Cursors) -> TraceStatus {
    let (mut nodes, mut events) = (Vec::new(), Vec::<EventEntry>::new());
    for (node, record) in state.serving_nodes() {
        let (name, mut lost) = (&record.facts.name, 0);
        let problem = |state: NodeState, message: &str| (state, Some(message.to_owned()));
        let (state, message) = match responses.remove(&node) {
            Some(TraceResponse::Page(page)) => {
                events.extend(page.events.iter().map(|event| events::entry(name, event)));
                let before = cursors.insert(node, page.cursor);
                let continued = before.filter(|before| before.id == page.cursor.id);
                lost = (page.cursor.lost).saturating_sub(continued.map_or(0, |before| before.lost));
                match before == continued {
                    true => (NodeState::Tracing, None),
                    false => problem(
                        NodeState::Restarted,
                        "the trace started anew, after a restart, an upgrade or a pause; the events in between are missing",
                    ),
                }
            }
            Some(TraceResponse::Refused(refusal)) => problem(NodeState::Refused, &format!("not traced: {refusal}")),
            Some(TraceResponse::Unavailable) => problem(NodeState::Unavailable, "not traced: it is starting"),
            None if record.live => problem(NodeState::Unresponsive, "no response; its events are missing or late"),
            None => problem(NodeState::Down, "not traced: it is down"),
        };
        nodes.push(NodeEntry {
            name: name.clone(),
            state,
            message,
            lost,
        });
    }
    events.sort_by(|one, other| one.time.cmp(&other.time));
    TraceStatus {
        events,
        nodes,
        continue_token: spec::continue_token(&cursors),
    }
}

/// Says why a filter is unlikely to match. It does not reveal the listeners of other namespaces.
fn filter_warning(plan: Option<&Plan>, filter: &TraceFilter) -> Option<String> {
    let to = filter.to;
    if filter.client.parts().0.is_ipv4() != to.is_ipv4() {
        return Some(format!(
            "{} and {to} are in different address families, so only a client in a PROXY header can match",
            filter.client
        ));
    }
    let is_target = |listener: &Listener| {
        filter
            .protocol
            .is_none_or(|protocol| protocol == listener.socket.protocol)
            && listener.ports().contains(&to.port())
            && (listener.socket.address.resolve(None))
                .is_none_or(|address| address.is_unspecified() || address == to.ip())
            && (filter.namespace.as_deref()).is_none_or(|namespace| serves_namespace(&listener.service, namespace))
    };
    if plan?.listeners.iter().any(|listener| is_target(listener)) {
        return None;
    }
    Some(match &filter.namespace {
        Some(namespace) => format!("namespace {namespace} has no route on {to}"),
        None => format!("there is no listener on {to}"),
    })
}

fn serves_namespace(service: &ListenerService, namespace: &str) -> bool {
    service.routes().iter().any(|route| route.namespace == namespace)
}
