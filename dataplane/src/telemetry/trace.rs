//! The proxy's events of packet traces.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_accounting::{Names, Side, Tracer};
use guideway_plan::trace::{Peer, Step, TraceEvent};
use guideway_plan::values::ForwardingMode;

/// An event without packet and endpoint, which happens now.
pub(crate) fn event(names: &Names, (client, to): (SocketAddr, SocketAddr), step: Step) -> TraceEvent {
    TraceEvent {
        unix_us: Tracer::unix_us(),
        protocol: names.socket.protocol,
        client,
        to,
        listener: Some(Arc::clone(&names.listener)),
        route: Some(Arc::clone(&names.route)).filter(|route| !route.is_empty()),
        mode: Some(ForwardingMode::Proxy),
        packet: None,
        endpoint: None,
        step,
    }
}

pub(crate) fn peer(side: Side) -> Peer {
    match side {
        Side::Client => Peer::Client,
        Side::Endpoint => Peer::Endpoint,
    }
}
