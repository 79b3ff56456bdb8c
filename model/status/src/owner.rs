//! A common view of Gateways and ListenerSets, which both own listeners.

use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{Gateway, Listener, ListenerNamespaceScope, ListenerSet, ListenerStatus};

use crate::index::{AttachPoint, Rank, parent_of_set};
use crate::view::StateView;
use crate::{addresses, class};

/// A Gateway that this controller manages, or one of its ListenerSets.
#[derive(Clone, Debug)]
pub struct Owner<'a> {
    /// The Gateway or ListenerSet.
    pub key: ObjectKey,
    /// `spec.listeners`.
    pub listeners: &'a [Listener],
    /// The stored listener statuses.
    pub statuses: &'a [ListenerStatus],
    /// The Gateway itself, or the parent.
    pub gateway: &'a Gateway,
    set: Option<&'a ListenerSet>,
}

impl<'a> Owner<'a> {
    /// The Gateway or ListenerSet with this key, if this controller manages it.
    pub fn of(state: &'a dyn StateView, key: &ObjectKey) -> Option<Owner<'a>> {
        match state.get(key)? {
            Object::Gateway(gateway) => state.is_ours(&gateway.spec.gateway_class_name).then(|| Owner {
                key: key.clone(),
                listeners: &gateway.spec.listeners,
                statuses: &gateway.status.listeners,
                gateway,
                set: None,
            }),
            Object::ListenerSet(set) => {
                let gateway = state.gateway(&parent_of_set(set)?)?;
                state.is_ours(&gateway.spec.gateway_class_name).then(|| Owner {
                    key: key.clone(),
                    listeners: &set.spec.listeners,
                    statuses: &set.status.listeners,
                    gateway,
                    set: Some(set),
                })
            }
            _ => None,
        }
    }

    /// Its listeners within the Gateway's listener limit; all of them if the whole owner is rejected anyway.
    pub fn listeners_with_slots(&self, state: &dyn StateView) -> &'a [Listener] {
        let indices = self.set.and_then(|_| state.index().slots_of(&self.key));
        let indices = indices.unwrap_or(self.listeners.len()).min(self.listeners.len());
        &self.listeners[..indices]
    }

    /// Its precedence among those that claim a socket.
    pub fn rank(&self) -> Rank {
        match self.set {
            None => Rank::of_gateway(self.gateway),
            Some(set) => Rank::of_set(&set.metadata, self.gateway),
        }
    }

    /// A listener's attachment point for routes.
    pub fn point(&self, listener: &str) -> AttachPoint {
        AttachPoint {
            owner: self.key.clone(),
            listener: listener.to_owned(),
        }
    }

    /// The stored status of a listener.
    pub(crate) fn status_of(&self, listener: &str) -> Option<&'a ListenerStatus> {
        self.statuses.iter().find(|status| status.name == listener)
    }

    /// The reason and message if the whole owner is rejected, regardless of its listeners.
    pub fn rejection(&self, state: &dyn StateView) -> Option<(&'static str, String)> {
        let Some(set) = self.set else {
            return gateway_error(state, self.gateway);
        };
        if let Some(message) = not_allowed(state, set, self.gateway) {
            return Some(("NotAllowed", message));
        }
        let (reason, message) = gateway_error(state, self.gateway)?;
        let gateway = Name::of(&self.gateway.metadata);
        let message = format!("Gateway {gateway} is not accepted ({reason}): {message}");
        Some(("ParentNotAccepted", message))
    }
}

/// The reason and message if the whole Gateway is rejected.
///
/// A Gateway without a valid listener is not accepted either, but its ListenerSets are still served: one object's
/// invalid listeners do not affect another's.
fn gateway_error(state: &dyn StateView, gateway: &Gateway) -> Option<(&'static str, String)> {
    let class = state.gateway_class(&gateway.spec.gateway_class_name)?;
    if let Some(message) = class::rejection(class) {
        return Some(("InvalidParameters", message));
    }
    let infrastructure = gateway.spec.infrastructure.as_ref();
    if let Some(parameters) = infrastructure.and_then(|infrastructure| infrastructure.parameters_ref.as_ref()) {
        let message = format!(
            "spec.infrastructure.parametersRef names {} {:?}, and no kind of parameters is known: remove it",
            parameters.kind, parameters.name
        );
        return Some(("InvalidParameters", message));
    }
    addresses::unsupported(state, gateway).map(|message| ("UnsupportedAddress", message))
}

/// Why a Gateway does not allow a ListenerSet.
fn not_allowed(state: &dyn StateView, set: &ListenerSet, gateway: &Gateway) -> Option<String> {
    let namespaces = gateway
        .spec
        .allowed_listeners
        .as_ref()
        .map(|allowed| &allowed.namespaces);
    let from = namespaces.map(|namespaces| namespaces.from).unwrap_or_default();
    let own = &set.metadata.namespace;
    let name = Name::of(&gateway.metadata);
    if guideway_resources::mirror::source_of(&set.metadata) != guideway_resources::mirror::source_of(&gateway.metadata)
    {
        return Some(format!("Gateway {name}: {}", guideway_resources::mirror::OTHER_SOURCE));
    }
    match from {
        ListenerNamespaceScope::All => None,
        ListenerNamespaceScope::Same if *own == gateway.metadata.namespace => None,
        ListenerNamespaceScope::Same => Some(format!(
            "Gateway {name} admits ListenerSets of its own namespace only (allowedListeners.namespaces.from is Same)"
        )),
        ListenerNamespaceScope::Selector => {
            let labels = state.namespace(own).map(|namespace| &namespace.metadata.labels);
            let selector = namespaces.and_then(|namespaces| namespaces.selector.as_ref());
            let admitted = selector
                .zip(labels)
                .is_some_and(|(selector, labels)| selector.matches(labels));
            (!admitted).then(|| {
                format!(
                    "Gateway {name} has an allowedListeners.namespaces.selector that does not match namespace {own:?}"
                )
            })
        }
        ListenerNamespaceScope::None => Some(format!(
            "Gateway {name} admits no ListenerSet: set spec.allowedListeners.namespaces.from on it"
        )),
    }
}
