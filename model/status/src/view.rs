//! Read-only access to the replicated state.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::floating::{AddressReport, Assignment, Ownership};
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{NodeId, SocketKey};
use guideway_resources::certificate::Content;
use guideway_resources::generated::generator;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{ObjectMeta, UnixMillis};
use guideway_resources::mirror::source_of;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyRoute, Backend, BackendEndpoint, CONTROLLER_NAME, Drain, Gateway, GatewayClass, IpAddressPool, Namespace,
    Service,
};
use guideway_resources::settings::PortRange;

use crate::index::{AttachPoint, Claim, DrainEffect, Index, Rejection};

/// A boxed iterator, which keeps the views usable as trait objects.
pub type Iter<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// Everything that status may depend on. The state machine implements it.
pub trait StateView {
    /// The replicated clock.
    fn time(&self) -> UnixMillis;

    /// The cluster level.
    fn level(&self) -> u32;

    /// The indexes over the objects.
    fn index(&self) -> &Index;

    /// Looks up an object.
    fn get(&self, key: &ObjectKey) -> Option<&Object>;

    /// The version of a Secret or ConfigMap that stays in force because this content of the current one is unusable.
    fn last_good(&self, key: &ObjectKey, content: Content) -> Option<&Object>;

    /// Objects of a kind in key order, optionally in one namespace and after a key.
    fn list<'a>(&'a self, kind: Kind, namespace: Option<&'a str>, after: Option<&'a ObjectKey>)
    -> Iter<'a, &'a Object>;

    /// All members, by ID.
    fn nodes(&self) -> Iter<'_, (NodeId, &NodeRecord)>;

    /// The members that are not witnesses, by ID.
    fn serving_nodes(&self) -> Iter<'_, (NodeId, &NodeRecord)> {
        Box::new(self.nodes().filter(|(_, node)| !node.facts.witness))
    }

    /// Looks up a member.
    fn node(&self, id: NodeId) -> Option<&NodeRecord>;

    /// Looks up a member's ID by name.
    fn node_named(&self, name: &str) -> Option<NodeId>;

    /// Members that a Drain targets.
    fn draining_nodes(&self) -> Iter<'_, (NodeId, &Arc<Drain>)>;

    /// The agreed addresses of a DNS name.
    fn resolved(&self, name: &str) -> Option<&Arc<[IpAddr]>>;

    /// Resolution errors for a DNS name, as pairs of node name and message.
    fn name_problems<'a>(&'a self, name: &'a str) -> Iter<'a, (&'a str, &'a str)>;

    /// Whether any Service or Backend has this endpoint.
    fn is_endpoint(&self, address: SocketAddr) -> bool;

    /// Whether a namespace, or any, has a server with this name, host name or IP address.
    fn is_server(&self, namespace: Option<&str>, name: &str) -> bool;

    /// A Backend's endpoints and weights, with DNS names resolved.
    fn endpoints_of_backend(&self, backend: &Backend) -> Vec<(SocketAddr, u32)>;

    /// The addresses of a Backend's standby endpoints.
    fn standby_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr>;

    /// The current and the recently removed addresses of one entry of a Backend's `spec.endpoints`.
    fn addresses_of_endpoint(&self, endpoint: &BackendEndpoint) -> Vec<SocketAddr>;

    /// Addresses that recently left a DNS name.
    fn departed_addresses(&self, name: &str) -> Vec<IpAddr>;

    /// Endpoints that recently left a Backend's DNS names.
    fn departed_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr>;

    /// Whether a claim waits for another Gateway to release the socket.
    fn is_held_back(&self, socket: &SocketKey, claim: &Claim) -> bool;

    /// The claim of another Gateway that blocks this one.
    fn incumbent(&self, socket: &SocketKey, claim: &Claim) -> Option<(SocketKey, &Claim)>;

    /// Whether a Gateway and routes are generated for this Service.
    fn exposes(&self, service: &Service) -> bool;

    /// Why an object could not be generated for a Service.
    fn missing_generated(&self, service: &ObjectKey) -> Option<String>;

    /// The IPAddressPool that contains an address.
    fn address_pool_of(&self, address: IpAddr) -> Option<&Arc<IpAddressPool>>;

    /// The floating addresses allocated to an object.
    fn addresses_of_user(&self, user: &ObjectKey) -> Iter<'_, IpAddr>;

    /// The condition reason and message for an object's first unmet address request.
    fn address_shortfall(&self, user: &ObjectKey) -> Option<(&'static str, String)>;

    /// Whether an object gets a floating address without requesting one.
    fn is_auto_assigned(&self, key: &ObjectKey) -> bool;

    /// Whether an address is allocated from a Layer2 or BGP pool.
    fn is_announced(&self, address: IpAddr) -> bool;

    /// The election parameters of an announced address.
    fn assignment(&self, address: IpAddr) -> Option<Assignment>;

    /// The live nodes' reports on an address.
    fn address_reports(&self, address: IpAddr) -> Iter<'_, (NodeId, &AddressReport)>;

    /// The reported owner of an address with the highest epoch.
    fn address_owner(&self, address: IpAddr) -> Option<Ownership>;

    /// The addresses that a node reports owning.
    fn addresses_held_by(&self, node: NodeId) -> BTreeSet<IpAddr>;

    /// The node that a NAT source address is assigned to.
    fn home_of(&self, address: IpAddr) -> Option<NodeId>;

    /// Why a node cannot own an address.
    fn ineligibility(&self, node: NodeId, address: IpAddr) -> Option<String>;

    /// The endpoints of a route that the cluster has marked down.
    fn down_endpoints(&self, route: &ObjectKey) -> BTreeSet<SocketAddr>;

    /// The version of a Secret or ConfigMap from which this content is read.
    fn in_force(&self, key: &ObjectKey, content: Content) -> Option<&Object> {
        self.last_good(key, content).or_else(|| self.get(key))
    }

    /// Looks up a Namespace.
    fn namespace(&self, name: &str) -> Option<&Arc<Namespace>> {
        match self.get(&Name::new("", name).key(Kind::Namespace)) {
            Some(Object::Namespace(namespace)) => Some(namespace),
            _ => None,
        }
    }

    /// Looks up a GatewayClass.
    fn gateway_class(&self, name: &str) -> Option<&Arc<GatewayClass>> {
        match self.get(&Name::new("", name).key(Kind::GatewayClass)) {
            Some(Object::GatewayClass(class)) => Some(class),
            _ => None,
        }
    }

    /// Looks up a Gateway.
    fn gateway(&self, name: &Name) -> Option<&Arc<Gateway>> {
        match self.get(&name.key(Kind::Gateway)) {
            Some(Object::Gateway(gateway)) => Some(gateway),
            _ => None,
        }
    }

    /// Looks up a route of any kind.
    fn route(&self, key: &ObjectKey) -> Option<AnyRoute<'_>> {
        self.get(key)?.as_route()
    }

    /// Whether there is a class of this name and this controller serves it.
    fn is_ours(&self, class: &str) -> bool {
        self.gateway_class(class)
            .is_some_and(|class| class.spec.controller_name == CONTROLLER_NAME)
    }

    /// Whether `to` exists and is from another source than `from`, which is local if it does not exist.
    fn crosses_sources(&self, from: &ObjectKey, to: &ObjectKey) -> bool {
        let own = self.get(from).and_then(|object| source_of(object.meta()));
        self.get(to).is_some_and(|object| source_of(object.meta()) != own)
    }

    /// Whether the cluster has reached `level::ENFORCED_SETTINGS`.
    fn enforces_settings(&self) -> bool {
        self.level() >= level::ENFORCED_SETTINGS
    }

    /// Whether a listener of a Gateway or ListenerSet is held back.
    fn has_held_back(&self, owner: &ObjectKey) -> bool {
        self.index().held_back_of.contains_key(owner)
    }

    /// The verdict on a listener's range; `None` if no policy asks for one.
    fn port_range(&self, listener: &AttachPoint) -> Option<&Result<PortRange, Rejection>> {
        self.index().port_ranges.verdicts.get(listener)
    }

    /// Whether some node is live and no live node has this address.
    fn is_on_no_node(&self, address: IpAddr) -> bool {
        let mut live = self.serving_nodes().filter(|(_, node)| node.live).peekable();
        live.peek().is_some() && live.all(|(_, node)| node.nonlocal_addresses.contains(&address))
    }

    /// The Service from which an object was generated.
    fn generating_service(&self, meta: &ObjectMeta) -> Option<&Service> {
        match self.get(&generator(meta)?)? {
            Object::Service(service) => Some(service),
            _ => None,
        }
    }

    /// The effects of the Drains that cover an endpoint for the routes of a namespace, the oldest first.
    fn drain_effects<'a>(&'a self, namespace: &'a str, endpoint: SocketAddr) -> Iter<'a, &'a DrainEffect> {
        let all = self.index().drained.iter_of(&endpoint);
        Box::new(all.filter(move |effect| effect.namespace.as_deref().is_none_or(|own| own == namespace)))
    }

    /// The first of [`StateView::drain_effects`].
    fn drain_effect<'a>(&'a self, namespace: &'a str, endpoint: SocketAddr) -> Option<&'a DrainEffect> {
        self.index().drained.first(&endpoint)?;
        self.drain_effects(namespace, endpoint).next()
    }

    /// Whether a Drain of this endpoint is closing sessions or has completed.
    fn is_closing(&self, namespace: &str, endpoint: SocketAddr) -> bool {
        self.drain_effects(namespace, endpoint).any(|effect| effect.closes)
    }

    /// Whether an endpoint has Drains, and all of them let it keep its clients.
    fn keeps_affinity(&self, namespace: &str, endpoint: SocketAddr) -> bool {
        let mut effects = self.drain_effects(namespace, endpoint).peekable();
        effects.peek().is_some() && effects.all(|effect| effect.keeps_clients)
    }
}
