//! Records Events for user actions.

use std::collections::BTreeMap;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_plan::session::{SessionId, SessionRow};
use guideway_resources::resource::{Ban, Drain};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::built_in_roles::is_viewed;
use guideway_state::user_event::{About, Act};

use crate::catalog::{Source, Verb, api_version};
use crate::context::Server;
use crate::request::caller::Caller;
use crate::request::target::Target;

/// Counts sessions to be closed, by route or node.
#[derive(Default)]
pub(crate) struct Closing(BTreeMap<(String, Vec<Kind>, NodeId), u64>);

impl Closing {
    pub(crate) fn add(&mut self, id: SessionId, row: &SessionRow) {
        // Sessions record only the route's name. SNI suggests which kind to try first.
        let kinds = match (row.id.protocol, &row.sni) {
            (Protocol::Udp, Some(_)) => vec![Kind::TlsRoute, Kind::UdpRoute],
            (Protocol::Udp, None) => vec![Kind::UdpRoute, Kind::TlsRoute],
            (Protocol::Tcp, Some(_)) => vec![Kind::TlsRoute, Kind::TcpRoute],
            (Protocol::Tcp, None) => vec![Kind::TcpRoute, Kind::TlsRoute],
        };
        // A session without a route is attributed to its node.
        let node = if row.route.is_empty() {
            id.node
        } else {
            NodeId::default()
        };
        *self.0.entry((row.route.to_string(), kinds, node)).or_default() += 1;
    }

    /// Records the Events once the sessions are closed.
    pub(crate) fn note(self, server: &Server, state: &State, caller: &Caller) {
        for ((route, kinds, node), sessions) in self.0 {
            let about = match route.split_once('/') {
                Some((namespace, name)) => about_one_of(state, &kinds, namespace, name),
                None => about_node(state, |id, _| id == node),
            };
            if let Some(about) = about {
                server
                    .cluster
                    .note(about, Act::ClosedSessions(sessions), &display_name(caller));
            }
        }
    }
}

/// Records an Event for a write or delete.
pub(crate) fn record_write(server: &Server, state: &State, caller: &Caller, (verb, object): (Verb, &Object)) {
    if let Object::Drain(drain) = object {
        return record_drain(server, state, caller, (verb, object, drain));
    }
    if is_viewed(object.kind()) || object.kind() == Kind::Ban {
        let act = match verb {
            Verb::Create => Act::Created,
            Verb::Delete => Act::Deleted,
            _ => Act::Changed,
        };
        server.cluster.note(about(object), act, &display_name(caller));
    }
}

/// Records an Event for a denied request, if the target object exists.
pub(crate) fn record_denial(server: &Server, target: &Target, verb: Verb) {
    let Source::Stored(kind) = target.resource.source else {
        return;
    };
    if target.name.is_none() || !(is_viewed(kind) || kind == Kind::Drain) {
        return;
    }
    let state = server.cluster.watch().borrow().state.clone();
    if let Some(object) = state.get(&target.key(kind)) {
        let act = Act::Refused(verb.as_str().to_owned());
        server.cluster.note(about(object), act, &display_name(&target.caller));
    }
}

/// Records Events on both the Drain and its target.
fn record_drain(server: &Server, state: &State, caller: &Caller, (verb, object, drain): (Verb, &Object, &Drain)) {
    let name = drain.metadata.name.clone();
    let act = match verb {
        Verb::Create => Act::BeganDrain(name),
        Verb::Delete => Act::EndedDrain(name),
        _ => Act::ChangedDrain(name),
    };
    let target = &drain.spec.target;
    let backend = target
        .backend
        .as_ref()
        .and_then(|backend| about_one_of(state, &[Kind::Backend], &backend.namespace, &backend.name));
    let node = target
        .node
        .as_ref()
        .and_then(|node| about_node(state, |_, name| name == node.name));
    let all = [Some(about(object)), backend, node].into_iter().flatten();
    all.for_each(|about| server.cluster.note(about, act.clone(), &display_name(caller)));
}

fn display_name(caller: &Caller) -> String {
    match &caller.impersonator {
        Some(other) => format!("{} (by {other})", caller.user.name),
        None => caller.user.name.clone(),
    }
}

fn about_one_of(state: &State, kinds: &[Kind], namespace: &str, name: &str) -> Option<About> {
    let mut keys = kinds.iter().map(|kind| ObjectKey {
        kind: *kind,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    });
    keys.find_map(|key| state.get(&key)).map(about)
}

/// The `involvedObject` reference for an object.
pub(crate) fn about(object: &Object) -> About {
    let (info, meta) = (object.kind().info(), object.meta());
    About {
        api_version: api_version(info.group, info.version),
        kind: info.name.to_owned(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        description: match object {
            Object::Ban(ban) => Some(describe_ban(ban)),
            _ => None,
        },
    }
}

fn describe_ban(ban: &Ban) -> String {
    const MAX_NAMED: usize = 3;
    let named = Vec::from_iter(ban.spec.cidrs.iter().take(MAX_NAMED).map(ToString::to_string)).join(", ");
    match ban.spec.cidrs.len().saturating_sub(MAX_NAMED) {
        0 => format!("the ban of {named}"),
        more => format!("the ban of {named} and {more} more"),
    }
}

fn about_node(state: &State, matches: impl Fn(NodeId, &str) -> bool) -> Option<About> {
    let mut all = state.nodes();
    let (id, record) = all.find(|(id, record)| matches(*id, &record.facts.name))?;
    Some(About {
        api_version: "guideway.dev/v1alpha1".to_owned(),
        kind: "Node".to_owned(),
        namespace: String::new(),
        name: record.facts.name.clone(),
        uid: crate::http::names::uid(id),
        description: None,
    })
}
