//! The watch cache of one Kubernetes cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use guideway_resources::resource::GATEWAY_GROUP;
use guideway_resources::{Kind, ObjectKey};

use crate::node_ports::Node;
use crate::remote::{Remote, object_key};

/// The kinds that are watched in all namespaces. Secrets and ConfigMaps are watched one by one.
pub(crate) const WATCHED_KINDS: [Kind; 13] = [
    Kind::Namespace,
    Kind::Service,
    Kind::EndpointSlice,
    Kind::GatewayClass,
    Kind::Gateway,
    Kind::ListenerSet,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
    Kind::ReferenceGrant,
    Kind::BackendTlsPolicy,
    Kind::ClientTrafficPolicy,
    Kind::BackendTrafficPolicy,
];

/// The scope of one watch task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watch {
    /// Whether the API server answers.
    Connection,
    Nodes,
    All(Kind),
    One(ObjectKey),
}

pub(crate) enum Item {
    Object(Box<Remote>),
    Node(Node),
}

pub(crate) enum Event {
    /// A complete list; a partial one is never sent.
    Listed(Vec<Item>),
    Changed(Item),
    Deleted(Item),
    /// The watch is established.
    Watching,
    Failed(Failure),
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The HTTP status; `None` without a response.
    pub(crate) code: Option<u16>,
    pub(crate) message: String,
    /// The delay that the response's `Retry-After` asks for.
    pub(crate) retry_after: Duration,
}

#[derive(Default)]
struct WatchState {
    is_listed: bool,
    failure: Option<Failure>,
}

#[derive(Default)]
pub(crate) struct Cache {
    objects: BTreeMap<ObjectKey, Remote>,
    nodes: BTreeMap<String, Node>,
    watches: BTreeMap<Watch, WatchState>,
}

impl Watch {
    /// The watch that reports an object.
    pub(crate) fn of(key: &ObjectKey) -> Watch {
        match key.kind {
            Kind::Secret | Kind::ConfigMap => Watch::One(key.clone()),
            kind => Watch::All(kind),
        }
    }

    /// Whether a failure only says that a kind of the Gateway API is not installed. Each version and channel has its own set.
    pub(crate) fn is_absent(&self, failure: &Failure) -> bool {
        failure.code == Some(404) && matches!(self, Watch::All(kind) if kind.info().group == GATEWAY_GROUP)
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Watch::Connection => "/version".to_owned(),
            Watch::Nodes => "nodes".to_owned(),
            Watch::All(kind) => kind.info().plural.to_owned(),
            Watch::One(key) => key.to_string(),
        }
    }
}

impl Cache {
    pub(crate) fn add_watch(&mut self, watch: Watch) {
        self.watches.entry(watch).or_default();
    }

    pub(crate) fn remove_watch(&mut self, watch: &Watch) {
        self.watches.remove(watch);
        self.clear(watch);
    }

    pub(crate) fn update(&mut self, watch: &Watch, event: Event) {
        // The event may have been queued before its watch was removed.
        let Some(state) = self.watches.get_mut(watch) else {
            return;
        };
        match event {
            Event::Watching => state.failure = None,
            Event::Failed(failure) => state.failure = Some(failure),
            Event::Listed(items) => {
                state.is_listed = true;
                self.clear(watch);
                items.into_iter().for_each(|item| self.insert(item));
            }
            Event::Changed(item) => self.insert(item),
            Event::Deleted(Item::Object(remote)) => drop(self.objects.remove(&remote.key)),
            Event::Deleted(Item::Node(node)) => drop(self.nodes.remove(&node.name)),
        }
    }

    fn insert(&mut self, item: Item) {
        match item {
            Item::Object(remote) => drop(self.objects.insert(remote.key.clone(), *remote)),
            Item::Node(node) => drop(self.nodes.insert(node.name.clone(), node)),
        }
    }

    fn clear(&mut self, watch: &Watch) {
        match watch {
            Watch::Connection => {}
            Watch::Nodes => self.nodes.clear(),
            Watch::All(kind) => self.objects.retain(|key, _| key.kind != *kind),
            Watch::One(key) => drop(self.objects.remove(key)),
        }
    }

    /// Whether the watch has had a complete list. Only then does an object's absence mean that it was deleted.
    pub(crate) fn is_listed(&self, watch: &Watch) -> bool {
        self.watches.get(watch).is_some_and(|state| state.is_listed)
    }

    /// Whether some watch has neither listed nor failed yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.watches
            .values()
            .any(|state| !state.is_listed && state.failure.is_none())
    }

    pub(crate) fn failures(&self) -> impl Iterator<Item = (&Watch, &Failure)> {
        let watches = self.watches.iter();
        watches.filter_map(|(watch, state)| Some((watch, state.failure.as_ref()?)))
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Option<&Remote> {
        self.objects.get(key)
    }

    pub(crate) fn list(&self, kind: Kind) -> impl Iterator<Item = &Remote> {
        let later = self.objects.range(object_key(kind, "", "")..).map(|(_, remote)| remote);
        later.take_while(move |remote| remote.key.kind == kind)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }
}
