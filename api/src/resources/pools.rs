//! `Pool` of `guideway.dev/v1alpha1`: the endpoints of each route rule and their table shares, from this node's applied
//! state.

mod forwarding;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::plan::{ListenerName, ListenerService, Plan, Pool, Route};
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::plan;
use serde_json::Value;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::pool::{PoolBody, PoolSpec};
use crate::resources::types::{self, ListenerRef, Metadata};

pub(crate) use self::shares::{Share, shares};

/// Fields that pools can be selected by.
const FIELDS: &[&str] = &["metadata.name", "metadata.namespace", "spec.route", "spec.routeKind"];

/// Maximum pools in a list. Each route has one, so the object limit bounds them.
const MAX_POOLS: usize = State::OBJECTS_KEPT;

/// Kinds of routes.
const ROUTES: [Kind; 3] = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute];

/// A pool with its route and listeners.
pub(crate) struct RoutePool {
    pub(crate) pool: Arc<Pool>,
    kind: Kind,
    /// Namespace of the route.
    pub(crate) namespace: String,
    route: String,
    listeners: Vec<ListenerName>,
    /// The listeners' explicit bind addresses.
    addresses: BTreeSet<IpAddr>,
    range: Option<guideway_resources::resource::PortRange>,
    /// The NAT source addresses of the cluster.
    sources: Arc<[IpAddr]>,
}

/// Handles `GET` on one pool.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let running = server.cluster.plan();
    let requested = target.clone();
    let object = blocking(move || {
        let plan = plan::compile(&state, running.as_deref());
        let all = route_pools(&state, &plan);
        let mut own = all
            .iter()
            .filter(|entry| requested.namespace.as_ref() == Some(&entry.namespace));
        let entry = own.find(|entry| entry.name() == requested.name())?;
        Some(entry.encode(&state, &requested, &plan))
    });
    let object = object.await?;
    let object = object.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// The pools that are selected, in the order of namespace and name.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, MAX_POOLS)?;
    let state = server.state(selection.freshness).await?;
    let running = server.cluster.plan();
    let target = target.clone();
    let items = blocking(move || {
        let plan = plan::compile(&state, running.as_deref());
        let all = route_pools(&state, &plan);
        let wanted = |entry: &&RoutePool| {
            let here = target
                .namespace
                .as_ref()
                .is_none_or(|namespace| *namespace == entry.namespace);
            here && selection.matches(|field| entry.values(field))
        };
        let wanted = all.iter().filter(wanted);
        wanted.map(|entry| entry.encode(&state, &target, &plan)).collect()
    });
    Ok(Listing {
        items: items.await?,
        warnings: Vec::new(),
        next: None,
    })
}

/// Every pool of a plan, by namespace and name.
pub(crate) fn route_pools(state: &State, plan: &Plan) -> Vec<RoutePool> {
    let mut all: BTreeMap<(String, String), RoutePool> = BTreeMap::new();
    let sources: Arc<[IpAddr]> = state.source_addresses().into_keys().collect();
    for listener in &plan.listeners {
        for (name, route) in routes_of(&listener.service) {
            let Some(kind) = kind_of(state, route) else {
                continue;
            };
            let entry = RoutePool {
                pool: Arc::clone(&route.pool),
                kind,
                namespace: route.namespace.clone(),
                route: route.name.clone(),
                listeners: Vec::new(),
                addresses: BTreeSet::new(),
                range: listener.port_range(),
                sources: Arc::clone(&sources),
            };
            let key = (entry.namespace.clone(), entry.name());
            let entry = all.entry(key).or_insert(entry);
            entry.addresses.extend(listener.socket.address.resolve(None));
            let listeners = &mut entry.listeners;
            if !listeners.contains(name) {
                listeners.push(name.clone());
            }
        }
    }
    all.into_values().collect()
}

/// A listener service's routes, each with its listener.
fn routes_of(service: &ListenerService) -> Vec<(&ListenerName, &Route)> {
    match service {
        ListenerService::Opaque(listener) => listener.route.iter().map(|route| (&listener.name, route)).collect(),
        ListenerService::Tls(port) => {
            let listeners = port.listeners.iter();
            listeners
                .flat_map(|listener| listener.routes.iter().map(move |(_, route)| (&listener.name, route)))
                .collect()
        }
    }
}

/// Finds a route's kind by name and UID.
fn kind_of(state: &State, route: &Route) -> Option<Kind> {
    ROUTES.into_iter().find(|kind| {
        let key = ObjectKey {
            kind: *kind,
            namespace: route.namespace.clone(),
            name: route.name.clone(),
        };
        let uid = state.get(&key).map(Object::meta).map(|meta| &meta.uid);
        uid == Some(&route.pool.id.route)
    })
}

impl RoutePool {
    /// `tcproute.NAME.RULE`
    pub(crate) fn name(&self) -> String {
        format!("{}.{}.{}", self.kind.info().singular, self.route, self.pool.id.rule)
    }

    /// `namespace/name` of the route.
    pub(crate) fn route_name(&self) -> String {
        format!("{}/{}", self.namespace, self.route)
    }

    fn values(&self, field: &str) -> Vec<String> {
        match field {
            "metadata.name" => vec![self.name()],
            "metadata.namespace" => vec![self.namespace.clone()],
            "spec.route" => vec![self.route.clone(), self.route_name()],
            "spec.routeKind" => vec![self.kind.info().name.to_owned()],
            _ => Vec::new(),
        }
    }

    fn encode(&self, state: &State, target: &Target, plan: &Plan) -> Value {
        let spec = PoolSpec {
            route: self.route_name(),
            route_kind: self.kind.info().name.into(),
            rule: self.pool.id.rule,
            listeners: self.listeners.iter().map(ListenerRef::from).collect(),
            forwarding: forwarding::of(&self.pool, &self.addresses, &self.sources),
            return_paths: forwarding::return_paths(&self.pool, self.range, &self.addresses, &self.sources),
        };
        let prepared = self.pool.prepared.as_ref().map(|prepared| prepared.generation);
        let mut status = shares(&self.pool).into_status(&self.pool, plan.generation, prepared);
        let names = state.server_names(&Name::new(&self.namespace, &self.route).key(self.kind));
        for endpoint in &mut status.endpoints {
            endpoint.server = names.get(&endpoint.endpoint).map(|name| (*name).to_owned());
        }
        let uid = format!("pool-{}-{}", self.pool.id.route.0, self.pool.id.rule);
        let metadata = Metadata::namespaced(&self.namespace, self.name(), uid);
        types::object(target, metadata, PoolBody { spec, status })
    }
}
