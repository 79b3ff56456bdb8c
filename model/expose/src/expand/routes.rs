//! The routes from a service's Gateway to its Backend.

use std::sync::Arc;

use guideway_resources::resource::{
    BackendRef, ParentReference, RouteRule, RouteSpec, RouteStatus, TcpRoute, TlsRoute, TlsRouteSpec, UdpRoute,
};
use guideway_resources::{Kind, Object};

use crate::listeners::Slot;
use crate::protocol::Protocol;
use crate::service::Service;

impl Service<'_> {
    /// One route, or one for each port if that leads to the same port of the servers.
    pub(super) fn routes(&self, listeners: &[Slot]) -> Vec<Object> {
        if self.protocol == Protocol::Tls {
            return self.routes_of_site();
        }
        if !self.has_route_per_port() {
            return vec![self.route(self.protocol, self.name, None)];
        }
        let of_port = |listener: &Slot| {
            // A route follows the name of its listener, so that it too stays with its port.
            let name = match listener.name.eq_ignore_ascii_case(listener.protocol) {
                true => self.name.to_owned(),
                false => format!("{}-{}", self.name, listener.port),
            };
            self.route(self.protocol, &name, Some(listener.port))
        };
        listeners.iter().map(of_port).collect()
    }

    /// A TLSRoute, and a TCPRoute for each plain HTTP port. The first route has the name of the service.
    fn routes_of_site(&self) -> Vec<Object> {
        let mut routes = Vec::new();
        if let Some(port) = self.tls_port() {
            let only_port = self.has_route_per_port().then_some(port);
            routes.push(self.route(Protocol::Tls, self.name, only_port));
        }
        for &port in &self.http_ports {
            let name = match routes.is_empty() {
                true => self.name.to_owned(),
                false => format!("{}-{port}", self.name),
            };
            routes.push(self.route(Protocol::Tcp, &name, Some(port)));
        }
        routes
    }

    /// Without a port, it attaches to every listener of its protocol.
    fn route(&self, protocol: Protocol, usual_name: &str, port: Option<u16>) -> Object {
        let metadata = self.metadata_of_part(&self.name_of_part(protocol.route_kind(), usual_name));
        let spec = self.route_spec(port);
        let status = RouteStatus::default();
        match protocol {
            Protocol::Tcp => Arc::new(TcpRoute { metadata, spec, status }).into(),
            Protocol::Udp => Arc::new(UdpRoute { metadata, spec, status }).into(),
            Protocol::Tls => {
                let hostnames = match self.is_default_site() {
                    true => Vec::new(),
                    false => self.hostnames.clone(),
                };
                let spec = TlsRouteSpec { route: spec, hostnames };
                Arc::new(TlsRoute { metadata, spec, status }).into()
            }
        }
    }

    fn route_spec(&self, port: Option<u16>) -> RouteSpec {
        let gateway = ParentReference {
            group: Kind::Gateway.info().group.to_owned(),
            kind: Kind::Gateway.info().name.to_owned(),
            namespace: None,
            name: self.name.to_owned(),
            section_name: None,
            port,
        };
        let backend = BackendRef {
            group: Kind::Backend.info().group.to_owned(),
            kind: Kind::Backend.info().name.to_owned(),
            name: self.name.to_owned(),
            namespace: None,
            port: port.filter(|_| self.has_route_per_port()),
            weight: 1,
        };
        RouteSpec {
            parent_refs: vec![gateway],
            rules: vec![RouteRule {
                name: None,
                backend_refs: vec![backend],
            }],
        }
    }
}
