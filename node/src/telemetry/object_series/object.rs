//! The object that a series belongs to, read from its labels.

use std::collections::BTreeSet;

use guideway_plan::Plan;
use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::{Key, RouteName};
use guideway_resources::Kind;
use guideway_state::State;
use guideway_state::inventory::inventory_with;
use guideway_state::serving::Problems;
use metrics::Label;

/// The label value beyond a quota. No object can have this name.
const OTHER: &str = "_other";
/// Listener and route pairs per namespace: more than the routes that the default plan size allows.
pub(super) const MAX_LISTENERS: usize = 16_384;
/// Route and endpoint pairs per namespace.
const MAX_ENDPOINTS: usize = 65_536;

/// A route is a `namespace/name`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    /// `route` is empty for sessions that reached none.
    Listener {
        name: ListenerName,
        route: String,
    },
    Endpoint {
        route: String,
        address: String,
    },
    /// An endpoint with a health check, under any route.
    CheckedEndpoint(String),
    Namespace(String),
    Source(String),
}

/// The objects of one state and plan.
#[derive(Default)]
pub(crate) struct ConfiguredObjects {
    /// Listeners are listed without their routes.
    objects: BTreeSet<Object>,
    routes: BTreeSet<String>,
    statistics: BTreeSet<Key>,
}

impl Object {
    pub(super) fn of<'a>(labels: impl Iterator<Item = &'a Label> + Clone) -> Option<Object> {
        let value = |key: &str| Some(labels.clone().find(|label| label.key() == key)?.value().to_owned());
        if let Some(listener) = value("listener") {
            let name = ListenerName {
                namespace: value("namespace")?,
                gateway: value("gateway")?,
                listener,
            };
            let route = value("route")?;
            return Some(Object::Listener { name, route });
        }
        match (value("route"), value("endpoint")) {
            (Some(route), Some(address)) => Some(Object::Endpoint { route, address }),
            (None, Some(address)) => Some(Object::CheckedEndpoint(address)),
            (_, None) => (value("namespace").map(Object::Namespace)).or_else(|| value("source").map(Object::Source)),
        }
    }

    /// The limit on objects of this kind, and the namespace that is charged.
    pub(super) fn quota(&self) -> Option<(usize, String)> {
        let (limit, route, fallback) = match self {
            Object::Listener { name, route } if name.listener != OTHER => (MAX_LISTENERS, route, &*name.namespace),
            Object::Endpoint { route, address } if address != OTHER => (MAX_ENDPOINTS, route, ""),
            _ => return None,
        };
        let namespace = route.split_once('/').map_or(fallback, |(namespace, _)| namespace);
        Some((limit, namespace.to_owned()))
    }
}

/// The labels under which `namespace` sums the objects beyond its quota.
pub(super) fn aggregated<'a>(labels: impl Iterator<Item = &'a Label>, namespace: &str) -> Vec<Label> {
    let replace = |label: &Label| match label.key() {
        "gateway" | "listener" | "endpoint" => Label::new(label.key().to_owned(), OTHER),
        "route" => Label::new("route", format!("{namespace}/{OTHER}")),
        _ => label.clone(),
    };
    labels.map(replace).collect()
}

impl ConfiguredObjects {
    pub(crate) fn of(state: &State, plan: &Plan) -> ConfiguredObjects {
        let mut all = ConfiguredObjects::with(inventory_with(state, Some(plan), &Problems::new()).into_keys());
        for (_, checked) in state.watching_routes() {
            let addresses = checked.iter().map(|target| target.endpoint.to_string());
            all.objects.extend(addresses.map(Object::CheckedEndpoint));
        }
        let sources = state.list(Kind::KubernetesSource, None, None);
        (all.objects).extend(sources.map(|source| Object::Source(source.meta().name.clone())));
        all
    }

    pub(super) fn with(keys: impl IntoIterator<Item = Key>) -> ConfiguredObjects {
        let label = |route: &RouteName| format!("{}/{}", route.namespace, route.name);
        let mut all = ConfiguredObjects::default();
        for key in keys {
            all.objects.extend(match &key {
                Key::Cluster => None,
                Key::Namespace(name) => Some(Object::Namespace(name.clone())),
                Key::Listener(name) => Some(Object::Listener {
                    name: name.clone(),
                    route: String::new(),
                }),
                Key::Route(route) => {
                    all.routes.insert(label(route));
                    None
                }
                Key::Endpoint(route, address) => Some(Object::Endpoint {
                    route: label(route),
                    address: address.to_string(),
                }),
            });
            all.statistics.insert(key);
        }
        all
    }

    /// Whether a key of the traffic statistics names a configured object.
    pub(crate) fn has_statistics(&self, key: &Key) -> bool {
        self.statistics.contains(key)
    }

    pub(super) fn contains(&self, object: &Object) -> bool {
        match object {
            Object::Listener { name, route } if !route.is_empty() => {
                self.routes.contains(route) && self.has_statistics(&Key::Listener(name.clone()))
            }
            _ => self.objects.contains(object),
        }
    }
}
