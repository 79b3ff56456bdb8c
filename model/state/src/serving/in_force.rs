//! The settings in force on listeners and routes, and the objects that they come from.

use std::collections::BTreeMap;
use std::fmt;

use guideway_resources::inheritance::{HEALTH_CHECK, RULE_WIDE, TrafficPolicy, fields_of};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::AnyRoute;
use guideway_status::backend_ref::{Referent, resolve};
use guideway_status::owner::Owner;
use guideway_status::precedence::Precedence;
use guideway_status::view::StateView;
use guideway_status::{backend_traffic, client_traffic};
use serde_json::Value;

use crate::state::State;

/// The smallest thing that has settings of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A Gateway or ListenerSet, and the name of one of its listeners.
    Listener(ObjectKey, String),
    /// A route, and one of its Backends or Services.
    Backend(ObjectKey, ObjectKey),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Listener(owner, name) => write!(f, "listener {name} of {owner}"),
            Subject::Backend(route, backend) => write!(f, "{route} to {backend}"),
        }
    }
}

/// The objects that set one setting of a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// The one whose value is in force. If there is none, the default is.
    pub in_force: Option<ObjectKey>,
    /// The others.
    pub overridden: Vec<ObjectKey>,
}

/// The settings of one subject that any object sets, by name.
pub type Settings = BTreeMap<&'static str, Sources>;

/// The subjects of a Gateway, ListenerSet or route, with their settings.
pub fn settings_of(state: &State, key: &ObjectKey) -> BTreeMap<Subject, Settings> {
    if let Some(route) = state.route(key) {
        let refs = route.spec.backend_refs().iter();
        let referents = refs.filter_map(|backend| resolve(state, key, backend).ok());
        let subject = |referent: &Referent<'_>| Subject::Backend(key.clone(), referent.key());
        return BTreeMap::from_iter(
            referents.map(|referent| (subject(&referent), of_backend(state, &route, &referent))),
        );
    }
    let Some(owner) = Owner::of(state, key) else {
        return BTreeMap::new();
    };
    let of_listener = |name: &String| {
        let policies = client_traffic::policies(state, &owner, name);
        (Subject::Listener(key.clone(), name.clone()), sources(&policies))
    };
    owner
        .listeners
        .iter()
        .map(|listener| of_listener(&listener.name))
        .collect()
}

/// The subjects that a route's sessions pass: its listeners and its backends.
pub fn settings_along(state: &State, route: &ObjectKey) -> BTreeMap<Subject, Settings> {
    let mut all = settings_of(state, route);
    for (point, _) in state.index().attachments_of(route).iter() {
        if let Some(owner) = Owner::of(state, &point.owner) {
            let subject = Subject::Listener(point.owner.clone(), point.listener.clone());
            all.insert(
                subject,
                sources(&client_traffic::policies(state, &owner, &point.listener)),
            );
        }
    }
    all
}

/// The fields of a setting that an object has, as paths below `spec` with their values.
pub fn values_of(object: &Object, setting: &str) -> Vec<(String, Value)> {
    let mut spec = match object {
        // Its endpoints are no settings, and may be many.
        Object::Backend(backend) => serde_json::json!({ HEALTH_CHECK: backend.spec.health_check }),
        _ => object.encode(object.kind().info().version)["spec"].take(),
    };
    let take = |path: String| {
        let value = spec.pointer_mut(&format!("/{}", path.replace('.', "/")))?.take();
        Some((path, value))
    };
    fields_of(setting).filter_map(take).collect()
}

fn of_backend(state: &State, route: &AnyRoute<'_>, referent: &Referent<'_>) -> Settings {
    let mut settings = sources(&backend_traffic::policies(state, route, referent));
    settings.retain(|name, _| !RULE_WIDE.contains(name));
    let mut rule_wide = sources(&backend_traffic::rule_policies(state, route));
    rule_wide.retain(|name, _| RULE_WIDE.contains(name));
    settings.append(&mut rule_wide);
    if matches!(referent, Referent::Backend(backend, _) if backend.spec.health_check.is_some()) {
        let check = settings.entry(HEALTH_CHECK).or_default();
        match check.in_force {
            Some(_) => check.overridden.push(referent.key()),
            None => check.in_force = Some(referent.key()),
        }
    }
    settings
}

fn sources<P: TrafficPolicy>(precedence: &Precedence<'_, P>) -> Settings {
    let (merged, mut settings) = (precedence.merged(), Settings::new());
    for policy in &precedence.policies {
        for name in policy.settings() {
            let in_force = merged.as_ref().and_then(|merged| merged.source(name)).map(P::key);
            let (key, sources) = (policy.key(), settings.entry(name).or_default());
            // One policy can target both a route and its Backend.
            if in_force.as_ref() != Some(&key) && !sources.overridden.contains(&key) {
                sources.overridden.push(key);
            }
            sources.in_force = in_force;
        }
    }
    settings
}
