//! The protocol of a service.

use guideway_resources::Kind;

/// It determines the kind of a service's routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Tls,
}

impl Protocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Tls => "TLS",
        }
    }

    pub(crate) fn route_kind(self) -> Kind {
        match self {
            Protocol::Tcp => Kind::TcpRoute,
            Protocol::Udp => Kind::UdpRoute,
            Protocol::Tls => Kind::TlsRoute,
        }
    }
}
