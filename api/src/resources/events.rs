//! `Event` of the core group. Cluster events come from this node's applied state, and user-action events are fetched
//! from every node.

mod addresses;
mod health;
mod names;
mod rebalances;
mod writers;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::NodeId;
use guideway_plan::diagnosis::{advice, explain};
use guideway_resources::Object;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_state::State;
use guideway_state::state::{DEFAULT_NAMESPACE, Event, Happening, Sighting};
use guideway_state::user_event::{About, Act, UserEvent, UserEvents};
use serde_json::Value;

use crate::context::Server;
use crate::http::names::unresponsive_warning;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::event::{EventBody, EventSource, EventType, InvolvedObject};
use crate::resources::types::{self, Metadata};
use crate::rest::user_events::about;

/// Fields that events can be selected by: those that kubectl asks for.
const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "involvedObject.apiVersion",
    "involvedObject.kind",
    "involvedObject.name",
    "involvedObject.namespace",
    "involvedObject.uid",
    "reason",
    "type",
];

/// Handles `GET` on one event.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let (all, _) = objects(server, &state, target).await;
    let found = all
        .into_iter()
        .find(|object| object["metadata"]["name"] == target.name());
    let object = found.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// Lists the selected objects. There are few, so `limit` is ignored.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, State::EVENTS_KEPT + UserEvents::KEPT)?;
    let state = server.state(selection.freshness).await?;
    let selected = |object: &Value| selection.matches(|field| values(object, field));
    let (all, unresponsive) = objects(server, &state, target).await;
    Ok(Listing {
        items: all.into_iter().filter(selected).collect(),
        warnings: unresponsive.into_iter().collect(),
        next: None,
    })
}

/// The events in the target's namespace, oldest first, and a warning about unresponsive nodes.
async fn objects(server: &Server, state: &State, target: &Target) -> (Vec<Value>, Option<String>) {
    let found = server.cluster.user_events().await;
    let cluster_events = state.events().flat_map(|event| {
        let objects = encode_cluster_event(state, event).into_iter();
        objects.map(|object| (event.time, object))
    });
    let user_events = found
        .user_events
        .iter()
        .map(|action| (action.last, encode_user_action(action)));
    let mut all: Vec<(UnixMillis, Value)> = cluster_events.chain(user_events).collect();
    if let Some(wanted) = &target.namespace {
        all.retain(|(_, object)| object["metadata"]["namespace"] == wanted.as_str());
    }
    all.sort_by_key(|(time, _)| *time);
    let unresponsive = unresponsive_warning(
        state,
        &found.silent,
        "events for user actions on those nodes are missing",
    );
    (all.into_iter().map(|(_, object)| object).collect(), unresponsive)
}

fn values(object: &Value, field: &str) -> Vec<String> {
    let pointer = format!("/{}", field.replace('.', "/"));
    let value = object.pointer(&pointer).and_then(Value::as_str);
    vec![value.unwrap_or_default().to_owned()]
}

fn encode_cluster_event(state: &State, event: &Event) -> Vec<Value> {
    match &event.what {
        Happening::Health { watched, down, reason } => {
            let reason = down.then_some(reason.as_str());
            health::changed(state, event.time, watched, reason)
        }
        Happening::Activated { generation, routes } => {
            let routes = routes.iter().filter_map(|route| state.get(route));
            routes.map(|route| activated(event.time, *generation, route)).collect()
        }
        Happening::Renamed(renaming) => names::changed(state, event.time, renaming),
        Happening::Rebalance(what, rebalance) => rebalances::changed(state, event.time, *what, rebalance),
        Happening::Writer(backend) => writers::changed(event.time, backend).into_iter().collect(),
        _ => encode_single(event).into_iter().collect(),
    }
}

/// Encodes an event that concerns one object. Health, table, DNS and Rebalance events instead fan out to routes or Backends.
fn encode_single(event: &Event) -> Option<Value> {
    let time = event.time.0;
    Some(match &event.what {
        Happening::Health { .. }
        | Happening::Activated { .. }
        | Happening::Renamed(_)
        | Happening::Rebalance(..)
        | Happening::Writer(_) => {
            return None;
        }
        Happening::PassedOver { node, name, generation } => {
            let message = format!(
                "table generation {generation} was activated without waiting for this node, which made no progress: \
                 its unpinned sessions that the change moves may switch endpoints if the node fails; see \
                 guideway_node_sessions_unpinned_total on that node"
            );
            let id = format!("passed-over-{generation}");
            let uid = format!("event-passed-over-{node}-{generation}");
            let details = (EventType::Warning, "PassedOver", message.as_str());
            encode((&id, &uid), &about_node(*node, name), details, (1, [event.time; 2]))
        }
        Happening::NodeLive { node, name, started } => {
            let message = match started {
                true => "the node has started and is live",
                false => "the node is reachable again",
            };
            let id = format!("live-{time}");
            let uid = format!("event-live-{node}-{time}");
            let details = (EventType::Normal, "NodeLive", message);
            encode((&id, &uid), &about_node(*node, name), details, (1, [event.time; 2]))
        }
        Happening::NodeLost { node, name } => {
            let message = "the leader receives no heartbeats from this node; other nodes continue its forwarded sessions, \
                 and the clients of any proxied connections reach the same endpoints when they reconnect";
            let id = format!("lost-{time}");
            let uid = format!("event-lost-{node}-{time}");
            let details = (EventType::Warning, "NodeLost", message);
            encode((&id, &uid), &about_node(*node, name), details, (1, [event.time; 2]))
        }
        Happening::Elected { node, name, term } => {
            let message = format!("the node was elected leader in term {term}");
            let (id, uid) = (format!("elected-{term}"), format!("event-elected-{node}-{term}"));
            let details = (EventType::Normal, "LeaderElected", message.as_str());
            encode((&id, &uid), &about_node(*node, name), details, (1, [event.time; 2]))
        }
        Happening::AddressMoved(address) => addresses::moved(event.time, address)?,
        Happening::Found(sighting) => encode_diagnosis(event.time, sighting, true),
        Happening::Over(sighting) => encode_diagnosis(event.time, sighting, false),
    })
}

/// The Event for a diagnosis that a node raised or cleared.
fn encode_diagnosis(time: UnixMillis, sighting: &Sighting, raised: bool) -> Value {
    let Sighting {
        node, name, listener, ..
    } = sighting;
    let info = sighting.about.kind.info();
    let about = About {
        api_version: info.api_version(),
        kind: info.name.to_owned(),
        namespace: sighting.about.namespace.clone(),
        name: sighting.about.name.clone(),
        uid: sighting.uid.clone(),
        description: None,
    };
    let cause = sighting.finding.cause;
    let position = format!("node {name:?}, listener {listener:?}");
    let (kind, phase, message) = if raised {
        let message = format!("{position}: {}: {}", explain(&sighting.finding), advice(cause));
        (EventType::Warning, "found", message)
    } else {
        (
            EventType::Normal,
            "over",
            format!("{position}: {} is resolved", cause.reason()),
        )
    };
    let reason = if raised {
        cause.reason().to_owned()
    } else {
        format!("{}Over", cause.reason())
    };
    let listener = listener.replace("*:", "port-");
    let id = format!("{}-{phase}-{listener}-{node}-{}", reason.to_lowercase(), time.0);
    let uid = format!("event-{}-{id}", sighting.uid.0);
    encode((&id, &uid), &about, (kind, &reason, &message), (1, [time; 2]))
}

/// Each route gets its own Event, because a user may not be allowed to see the other routes.
fn activated(time: UnixMillis, generation: u64, route: &Object) -> Value {
    let about = about(route);
    let message = format!("table generation {generation}, which changes this route, is active on all nodes");
    let id = format!("active-{}-{generation}", about.kind.to_lowercase());
    let uid = format!("event-active-{generation}-{}", about.uid.0);
    let details = (EventType::Normal, "TablesActive", message.as_str());
    encode((&id, &uid), &about, details, (1, [time; 2]))
}

fn about_node(node: NodeId, name: &str) -> About {
    About {
        api_version: "guideway.dev/v1alpha1".to_owned(),
        kind: "Node".to_owned(),
        namespace: String::new(),
        name: name.to_owned(),
        uid: crate::http::names::uid(node),
        description: None,
    }
}

fn encode_user_action(action: &UserEvent) -> Value {
    let by = &action.by;
    let object = action.about.description.as_deref().unwrap_or("it");
    let total = if action.count > 1 { " in all" } else { "" };
    let (kind, reason, message) = match &action.act {
        Act::ClosedSessions(1) => (EventType::Normal, "SessionsClosed", format!("{by} closed 1 session")),
        Act::ClosedSessions(count) => (
            EventType::Normal,
            "SessionsClosed",
            format!("{by} closed {count} sessions{total}"),
        ),
        Act::BeganDrain(drain) => (
            EventType::Normal,
            "DrainBegan",
            format!("{by} started the drain {drain:?}"),
        ),
        Act::ChangedDrain(drain) => (
            EventType::Normal,
            "DrainChanged",
            format!("{by} changed the drain {drain:?}"),
        ),
        Act::EndedDrain(drain) => (
            EventType::Normal,
            "DrainEnded",
            format!("{by} ended the drain {drain:?}"),
        ),
        Act::Created => (EventType::Normal, "Created", format!("{by} created {object}")),
        Act::Changed => (EventType::Normal, "Changed", format!("{by} changed {object}")),
        Act::Deleted => (EventType::Normal, "Deleted", format!("{by} deleted {object}")),
        Act::Refused(verb) => (
            EventType::Warning,
            "Refused",
            format!("{by} was denied permission to {verb} it"),
        ),
    };
    encode(
        (&action.id, &format!("event-{}", action.id)),
        &action.about,
        (kind, reason, &message),
        (action.count, [action.first, action.last]),
    )
}

fn encode(
    (id, uid): (&str, &str),
    about: &About,
    (severity, reason, message): (EventType, &str, &str),
    (count, [first, last]): (u64, [UnixMillis; 2]),
) -> Value {
    // Events about cluster-scoped objects go in the default namespace, as in Kubernetes.
    let namespace = match about.namespace.as_str() {
        "" => DEFAULT_NAMESPACE,
        namespace => namespace,
    };
    let [first, last] = [first, last].map(Timestamp::from);
    let metadata = Metadata {
        creation_timestamp: Some(first.to_string()),
        ..Metadata::namespaced(namespace, format!("{}.{id}", about.name), uid.to_owned())
    };
    let body = EventBody {
        involved_object: InvolvedObject {
            api_version: about.api_version.clone(),
            kind: about.kind.clone(),
            name: about.name.clone(),
            uid: about.uid.0.clone(),
            namespace: Some(about.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        },
        severity,
        reason: reason.to_owned(),
        message: message.to_owned(),
        source: EventSource {
            component: "guideway".into(),
        },
        reporting_component: "guideway.dev/guideway".into(),
        reporting_instance: "".into(),
        count,
        first_timestamp: first,
        last_timestamp: last,
    };
    types::object_of_kind("v1", "Event", metadata, body)
}
