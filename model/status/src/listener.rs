//! Listener properties that depend only on the listener's own Gateway or ListenerSet.

use guideway_plan::node::Protocol;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::resource::{Listener, RouteGroupKind, TlsMode};

use crate::view::StateView;

/// The maximum number of listeners of a Gateway, including those of its ListenerSets.
pub const MERGED_LISTENERS: usize = 1024;

/// Protocols that are served, for messages.
pub(crate) const SERVED: &str = "TCP, UDP and TLS are";

/// The route kinds that a listener supports.
#[derive(Clone, Debug)]
pub(crate) struct Shape<'a> {
    pub(crate) listener: &'a Listener,
    /// The kind of route that its protocol carries; `None` for a protocol that is not served.
    pub(crate) carries: Option<Kind>,
    /// Whether it carries TCPRoutes too, as a listener that terminates TLS does.
    carries_tcp: bool,
    /// Route kinds that may attach: what the protocol carries, if `allowedRoutes.kinds` names it or is empty.
    pub(crate) kinds: Vec<RouteGroupKind>,
    /// Kinds in `allowedRoutes.kinds` that the protocol does not carry.
    pub(crate) wrong_kinds: Vec<&'a RouteGroupKind>,
}

impl Shape<'_> {
    /// Whether its protocol carries routes of a kind.
    pub(crate) fn can_carry(&self, kind: Kind) -> bool {
        self.carries == Some(kind) || (self.carries_tcp && kind == Kind::TcpRoute)
    }

    /// Whether routes of a kind may attach.
    pub(crate) fn allows(&self, kind: Kind) -> bool {
        self.kinds.contains(&route_kind(kind))
    }

    /// Protocol of its sockets.
    pub(crate) fn transport(&self) -> Option<Protocol> {
        self.carries.map(|kind| match kind {
            Kind::UdpRoute => Protocol::Udp,
            _ if self.listener.is_quic() => Protocol::Udp,
            _ => Protocol::Tcp,
        })
    }

    /// Whether it shares its port with others, told apart by host name.
    pub(crate) fn is_by_name(&self) -> bool {
        self.carries == Some(Kind::TlsRoute) || (self.carries.is_some() && self.listener.is_http())
    }

    /// Whether it terminates TLS, and so needs a certificate.
    pub(crate) fn terminates(&self) -> bool {
        terminates(self.listener)
    }
}

/// Whether a listener terminates TLS.
pub fn terminates(listener: &Listener) -> bool {
    let mode = listener.tls.as_ref().map(|tls| tls.mode).unwrap_or_default();
    listener.protocol == "TLS" && mode == TlsMode::Terminate
}

/// A kind of route as `supportedKinds` has it.
fn route_kind(kind: Kind) -> RouteGroupKind {
    let info = kind.info();
    RouteGroupKind {
        group: info.group.to_owned(),
        kind: info.name.to_owned(),
    }
}

/// The route kinds that `listener` supports.
pub(crate) fn shape<'a>(state: &dyn StateView, listener: &'a Listener) -> Shape<'a> {
    let carries = match listener.protocol.as_str() {
        "TCP" => Some(Kind::TcpRoute),
        "UDP" => Some(Kind::UdpRoute),
        "TLS" => Some(Kind::TlsRoute),
        // Older levels store these protocols like any unsupported one.
        Listener::QUIC if state.level() >= level::QUIC => Some(Kind::TlsRoute),
        Listener::HTTP if state.level() >= level::SHARED_SITES => Some(Kind::TcpRoute),
        _ => None,
    };
    let carries_tcp = state.enforces_settings() && terminates(listener);
    let carried = carries.into_iter().chain(carries_tcp.then_some(Kind::TcpRoute));
    let mut kinds: Vec<RouteGroupKind> = carried.map(route_kind).collect();
    let named = &listener.allowed_routes.kinds;
    let wrong_kinds = named.iter().filter(|kind| !kinds.contains(kind)).collect();
    kinds.retain(|kind| named.is_empty() || named.contains(kind));
    Shape {
        listener,
        carries,
        carries_tcp,
        kinds,
        wrong_kinds,
    }
}

/// Sibling listeners on the same port with an unsupported protocol that would conflict if it were supported. All of
/// them lose. Conflicts among supported listeners are resolved per socket.
pub(crate) fn rivals<'a>(listeners: &'a [Listener], listener: &Listener) -> Vec<&'a Listener> {
    let others = listeners.iter().filter(|other| other.name != listener.name);
    others.filter(|other| clash(listener, other)).collect()
}

fn clash(one: &Listener, other: &Listener) -> bool {
    one.port == other.port
        && match [one.protocol.as_str(), other.protocol.as_str()] {
            ["TCP", "HTTP" | "HTTPS"] | ["HTTP" | "HTTPS", "TCP"] => true,
            // Both are told apart by SNI alone.
            ["TLS", "HTTPS"] | ["HTTPS", "TLS"] => one.hostname == other.hostname,
            _ => false,
        }
}
