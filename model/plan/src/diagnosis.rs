//! Traffic diagnosis: the failure causes that a node derives from its counters, and their messages.
//!
//! The data plane counts failures and totals per listener and route ([`Counts`]). Each node evaluates them and reports
//! when a [`Finding`] starts or ends. Findings are replicated per node, and appear as the condition
//! `guideway.dev/Healthy` on Gateways and routes.

mod messages;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::plan::ListenerName;

pub use self::messages::{advice, explain, summarize};

/// A likely cause of traffic failures, in priority order: of several causes, the first becomes the condition's reason.
/// The exception is [`Cause::ForwardingLoop`], which has the highest priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Cause {
    /// Sessions were refused because no endpoint is ready, or the selected backendRef is invalid.
    NoEndpoints,
    /// Sessions were refused because no route is attached to the listener.
    NoRoute,
    /// The listener's ACL denies every client.
    ClientsDenied,
    /// A session limit rejects all new sessions.
    SessionLimit,
    /// A rate limit rejects all new sessions.
    RateLimited,
    /// An endpoint refused the connection.
    ConnectRefused,
    /// Connecting to an endpoint timed out, usually because a firewall drops the packets.
    ConnectTimeout,
    /// The endpoint's host is unreachable.
    ConnectUnreachable,
    /// Every endpoint tried is at its connection limit.
    EndpointLimit,
    /// Clients begin with a TLS handshake where the listener requires a PROXY header.
    TlsInsteadOfProxyHeader,
    /// Clients send no PROXY header in time where the listener requires one.
    NoProxyHeader,
    /// Clients send a malformed PROXY header.
    BadProxyHeader,
    /// The listener requires a PROXY header, and clients connect from untrusted addresses.
    UntrustedProxy,
    /// An endpoint closed sessions right after receiving a PROXY header.
    EndpointRefusesProxyHeader,
    /// The TLS handshake with an endpoint under a BackendTLSPolicy failed.
    EndpointHandshakeFailed,
    /// Clients speak TLS to an endpoint that does not.
    TlsToPlaintextEndpoint,
    /// Clients do not speak TLS to an endpoint that does.
    PlaintextToTlsEndpoint,
    /// An endpoint aborted TLS handshakes with an alert that demands a client certificate.
    ClientCertificateRequired,
    /// An endpoint answered ClientHellos with an alert.
    EndpointRefusesHello,
    /// Clients send no SNI, and no route matches without one.
    NoServerName,
    /// Clients send an SNI that matches no listener and route.
    UnknownServerName,
    /// The listener requires a client certificate, and no client presents one.
    NoClientCertificate,
    /// The listener rejects every client certificate.
    BadClientCertificate,
    /// Clients of a TLS listener send something other than a ClientHello.
    PlaintextToTlsListener,
    /// Clients of a TLS listener do not complete their ClientHello in time.
    ClientSilent,
    /// An endpoint accepts connections but never responds.
    EndpointSilent,
    /// An endpoint closes connections without responding.
    EndpointHangsUp,
    /// An endpoint closes idle connections.
    EndpointClosesIdle,
    /// The idle timeout ends sessions whose clients keep them alive.
    IdleTimeoutTooShort,
    /// An endpoint's host answered datagrams with an ICMP error.
    DatagramsRefused,
    /// Replies come from another address or port than datagrams were sent to.
    RepliesFromElsewhere,
    /// Datagrams are sent to endpoints, and none comes back.
    NoReplies,
    /// Replies exceed the listener's amplification limit.
    RepliesWithheld,
    /// Ephemeral ports toward an endpoint are exhausted, or the source address is not local.
    NoLocalPort,
    /// Clients of a TLS listener speak TLS 1.1 or older.
    TlsTooOld,
    /// An endpoint is a listener of this cluster that leads back to the route. Loops are detected in the plan, not in
    /// traffic, so this cause is in neither [`Cause::ALL`] nor [`Counts`].
    ForwardingLoop,
    /// The route combines kernel forwarding with an incompatible setting, and serves no traffic.
    ForwardingNotSupported,
    /// The kernel cannot forward to an endpoint from this node.
    EndpointNotForwardable,
    /// A DirectReturn endpoint does not answer at the listener's address.
    DirectReturnNotConfigured,
    /// No NAT source port toward an endpoint was free.
    NatPortsExhausted,
    /// The flow table of kernel forwarding, or its share for half-open connections, was full.
    FlowTableFull,
    /// A forwarded listener gets more new flows than its share of the flow table allows.
    Flooded,
    /// A route in mode Auto is proxied, or the connections of a route are not handed over. This is no failure.
    ProxyFallback,
    /// The endpoints have not answered the probes from the NAT source address yet. This is no failure.
    ProbePending,
    /// An endpoint with `preserveClientAddress` does not route its replies through the nodes.
    ReturnPathNotConfigured,
    /// A firewall drops or rejects the reporting node's probes of a peer's listener, or the clients of its own. It is not in [`Cause::ALL`].
    PortBlocked,
    /// A forwarded route has open connections in the proxy, which would not survive their node. This is no failure.
    ProxiedConnections,
    /// The node's passive health check has ejected endpoints. It is not in [`Cause::ALL`]; see [`Finding::of_ejected`].
    EndpointsEjected,
}

/// The denominator of a [`Cause`]'s failure ratio.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// Closed sessions, including refused ones and datagrams that were denied a flow.
    Sessions,
    /// Attempts to connect to an endpoint.
    Attempts,
    /// Datagrams to endpoints.
    Requests,
    /// Reply datagrams from endpoints that are expected to reply.
    Replies,
    /// Requests from clients that have had no reply from their endpoint yet.
    FirstRequests,
}

impl Cause {
    /// The number of causes that are counted in traffic.
    pub const COUNT: usize = Cause::ALL.len();

    /// Every cause that is counted in traffic, in its order.
    pub const ALL: [Cause; 35] = [
        Cause::NoEndpoints,
        Cause::NoRoute,
        Cause::ClientsDenied,
        Cause::SessionLimit,
        Cause::RateLimited,
        Cause::ConnectRefused,
        Cause::ConnectTimeout,
        Cause::ConnectUnreachable,
        Cause::EndpointLimit,
        Cause::TlsInsteadOfProxyHeader,
        Cause::NoProxyHeader,
        Cause::BadProxyHeader,
        Cause::UntrustedProxy,
        Cause::EndpointRefusesProxyHeader,
        Cause::EndpointHandshakeFailed,
        Cause::TlsToPlaintextEndpoint,
        Cause::PlaintextToTlsEndpoint,
        Cause::ClientCertificateRequired,
        Cause::EndpointRefusesHello,
        Cause::NoServerName,
        Cause::UnknownServerName,
        Cause::NoClientCertificate,
        Cause::BadClientCertificate,
        Cause::PlaintextToTlsListener,
        Cause::ClientSilent,
        Cause::EndpointSilent,
        Cause::EndpointHangsUp,
        Cause::EndpointClosesIdle,
        Cause::IdleTimeoutTooShort,
        Cause::DatagramsRefused,
        Cause::RepliesFromElsewhere,
        Cause::NoReplies,
        Cause::RepliesWithheld,
        Cause::NoLocalPort,
        Cause::TlsTooOld,
    ];

    /// Position in [`Cause::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }

    /// Whether the forwarder reports it. Such a cause is not in [`Cause::ALL`], and its finding has a detail in place of numbers.
    pub const fn is_of_kernel_forwarding(self) -> bool {
        matches!(
            self,
            Cause::ForwardingNotSupported
                | Cause::EndpointNotForwardable
                | Cause::DirectReturnNotConfigured
                | Cause::ReturnPathNotConfigured
                | Cause::NatPortsExhausted
                | Cause::FlowTableFull
                | Cause::Flooded
                | Cause::ProxyFallback
                | Cause::ProbePending
                | Cause::ProxiedConnections
        )
    }

    /// Whether it says that connections to endpoints fail.
    pub const fn is_of_connecting(self) -> bool {
        matches!(
            self,
            Cause::ConnectRefused | Cause::ConnectTimeout | Cause::ConnectUnreachable
        )
    }

    /// Whether a port scanner can bring it about on a service that works.
    pub const fn is_of_scanners(self) -> bool {
        matches!(
            self,
            Cause::ClientsDenied
                | Cause::RateLimited
                | Cause::TlsInsteadOfProxyHeader
                | Cause::NoProxyHeader
                | Cause::BadProxyHeader
                | Cause::UntrustedProxy
                | Cause::TlsToPlaintextEndpoint
                | Cause::PlaintextToTlsEndpoint
                | Cause::ClientCertificateRequired
                | Cause::EndpointRefusesHello
                | Cause::NoServerName
                | Cause::UnknownServerName
                | Cause::NoClientCertificate
                | Cause::BadClientCertificate
                | Cause::PlaintextToTlsListener
                | Cause::ClientSilent
                | Cause::TlsTooOld
        )
    }

    /// Whether traffic fails. The other causes only tell which forwarding mode is in force.
    pub const fn is_failure(self) -> bool {
        !matches!(
            self,
            Cause::ProxyFallback | Cause::ProbePending | Cause::ProxiedConnections
        )
    }

    /// The reason of the condition.
    pub const fn reason(self) -> &'static str {
        match self {
            Cause::NoEndpoints => "NoEndpoints",
            Cause::NoRoute => "NoRoute",
            Cause::ClientsDenied => "ClientsDenied",
            Cause::SessionLimit => "SessionLimit",
            Cause::RateLimited => "RateLimited",
            Cause::ConnectRefused => "ConnectRefused",
            Cause::ConnectTimeout => "ConnectTimeout",
            Cause::ConnectUnreachable => "ConnectUnreachable",
            Cause::EndpointLimit => "EndpointLimit",
            Cause::TlsInsteadOfProxyHeader => "TLSInsteadOfProxyHeader",
            Cause::NoProxyHeader => "NoProxyHeader",
            Cause::BadProxyHeader => "BadProxyHeader",
            Cause::UntrustedProxy => "UntrustedProxy",
            Cause::EndpointRefusesProxyHeader => "EndpointRefusesProxyHeader",
            Cause::EndpointHandshakeFailed => "EndpointHandshakeFailed",
            Cause::TlsToPlaintextEndpoint => "TLSToPlaintextEndpoint",
            Cause::PlaintextToTlsEndpoint => "PlaintextToTLSEndpoint",
            Cause::ClientCertificateRequired => "ClientCertificateRequired",
            Cause::EndpointRefusesHello => "EndpointRefusesHello",
            Cause::NoServerName => "NoServerName",
            Cause::UnknownServerName => "UnknownServerName",
            Cause::NoClientCertificate => "NoClientCertificate",
            Cause::BadClientCertificate => "BadClientCertificate",
            Cause::PlaintextToTlsListener => "PlaintextToTLSListener",
            Cause::ClientSilent => "ClientSilent",
            Cause::EndpointSilent => "EndpointSilent",
            Cause::EndpointHangsUp => "EndpointHangsUp",
            Cause::EndpointClosesIdle => "EndpointClosesIdle",
            Cause::IdleTimeoutTooShort => "IdleTimeoutTooShort",
            Cause::DatagramsRefused => "DatagramsRefused",
            Cause::RepliesFromElsewhere => "RepliesFromElsewhere",
            Cause::NoReplies => "NoReplies",
            Cause::RepliesWithheld => "RepliesWithheld",
            Cause::NoLocalPort => "NoLocalPort",
            Cause::TlsTooOld => "TLSTooOld",
            Cause::ForwardingLoop => "ForwardingLoop",
            Cause::ForwardingNotSupported => "ForwardingNotSupported",
            Cause::EndpointNotForwardable => "EndpointNotForwardable",
            Cause::DirectReturnNotConfigured => "DirectReturnNotConfigured",
            Cause::NatPortsExhausted => "NATPortsExhausted",
            Cause::FlowTableFull => "FlowTableFull",
            Cause::Flooded => "Flooded",
            Cause::ProxyFallback => "ProxyFallback",
            Cause::ProbePending => "ProbePending",
            Cause::ReturnPathNotConfigured => "ReturnPathNotConfigured",
            Cause::PortBlocked => "PortBlocked",
            Cause::ProxiedConnections => "ProxiedConnections",
            Cause::EndpointsEjected => "EndpointsEjected",
        }
    }

    /// Whether active sessions count toward this cause's total. Rejections by policy are no problem while other clients
    /// are served.
    pub const fn spares_served(self) -> bool {
        matches!(
            self,
            Cause::ClientsDenied | Cause::RateLimited | Cause::NoClientCertificate | Cause::BadClientCertificate
        )
    }

    /// The denominator of this cause's failure ratio.
    pub const fn basis(self) -> Basis {
        match self {
            Cause::ConnectRefused
            | Cause::ConnectTimeout
            | Cause::ConnectUnreachable
            | Cause::EndpointHandshakeFailed
            | Cause::NoLocalPort => Basis::Attempts,
            Cause::DatagramsRefused | Cause::RepliesFromElsewhere | Cause::NoReplies => Basis::Requests,
            Cause::RepliesWithheld => Basis::Replies,
            Cause::NoEndpoints
            | Cause::NoRoute
            | Cause::ClientsDenied
            | Cause::SessionLimit
            | Cause::RateLimited
            | Cause::EndpointLimit
            | Cause::TlsInsteadOfProxyHeader
            | Cause::NoProxyHeader
            | Cause::BadProxyHeader
            | Cause::UntrustedProxy
            | Cause::EndpointRefusesProxyHeader
            | Cause::TlsToPlaintextEndpoint
            | Cause::PlaintextToTlsEndpoint
            | Cause::ClientCertificateRequired
            | Cause::EndpointRefusesHello
            | Cause::NoServerName
            | Cause::UnknownServerName
            | Cause::NoClientCertificate
            | Cause::BadClientCertificate
            | Cause::PlaintextToTlsListener
            | Cause::ClientSilent
            | Cause::EndpointSilent
            | Cause::EndpointHangsUp
            | Cause::EndpointClosesIdle
            | Cause::IdleTimeoutTooShort
            | Cause::TlsTooOld
            | Cause::ForwardingLoop
            | Cause::ForwardingNotSupported
            | Cause::EndpointNotForwardable
            | Cause::DirectReturnNotConfigured
            | Cause::ReturnPathNotConfigured
            | Cause::NatPortsExhausted
            | Cause::FlowTableFull
            | Cause::ProxyFallback
            | Cause::ProbePending
            | Cause::PortBlocked
            | Cause::ProxiedConnections
            | Cause::EndpointsEjected
            | Cause::Flooded => Basis::Sessions,
        }
    }

    /// The failure percentage at which this cause is reported. One unreachable endpoint among many matters, whereas a
    /// few sessions without a response are normal. Rejections by policy are intended, unless they hit every client.
    pub const fn share_percent(self) -> u64 {
        match self {
            Cause::EndpointHangsUp | Cause::EndpointClosesIdle => 50,
            Cause::EndpointSilent | Cause::EndpointRefusesProxyHeader => 20,
            Cause::RepliesFromElsewhere | Cause::RepliesWithheld => 50,
            // Hosts limit how many ICMP errors they send.
            Cause::DatagramsRefused => 1,
            Cause::ForwardingLoop
            | Cause::ForwardingNotSupported
            | Cause::EndpointNotForwardable
            | Cause::DirectReturnNotConfigured
            | Cause::ReturnPathNotConfigured
            | Cause::NatPortsExhausted
            | Cause::FlowTableFull
            | Cause::ProxyFallback
            | Cause::ProbePending
            | Cause::PortBlocked
            | Cause::ProxiedConnections
            | Cause::EndpointsEjected
            | Cause::Flooded => 0,
            Cause::NoReplies
            | Cause::ClientsDenied
            | Cause::SessionLimit
            | Cause::RateLimited
            | Cause::NoClientCertificate
            | Cause::BadClientCertificate => 100,
            Cause::NoEndpoints
            | Cause::NoRoute
            | Cause::ConnectRefused
            | Cause::ConnectTimeout
            | Cause::ConnectUnreachable
            | Cause::EndpointLimit
            | Cause::TlsInsteadOfProxyHeader
            | Cause::NoProxyHeader
            | Cause::BadProxyHeader
            | Cause::UntrustedProxy
            | Cause::EndpointHandshakeFailed
            | Cause::TlsToPlaintextEndpoint
            | Cause::PlaintextToTlsEndpoint
            | Cause::ClientCertificateRequired
            | Cause::EndpointRefusesHello
            | Cause::NoServerName
            | Cause::UnknownServerName
            | Cause::PlaintextToTlsListener
            | Cause::ClientSilent
            | Cause::IdleTimeoutTooShort
            | Cause::NoLocalPort
            | Cause::TlsTooOld => 5,
        }
    }
}

/// A listener-route pair whose traffic is diagnosed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    /// The listener, or `*:PORT` for sessions on a shared TLS port that have not matched a listener yet.
    pub listener: ListenerName,
    /// `namespace/name` of the route; empty if no route matched.
    pub route: String,
}

/// The counters of one [`Subject`] since the node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// Failures, indexed by [`Cause::index`].
    pub seen: [u64; Cause::COUNT],
    /// Totals, indexed by [`Basis`].
    pub of: [u64; Basis::COUNT],
    /// Active sessions that have reached an endpoint.
    pub served: u64,
    /// The endpoint at which each cause was last seen, by [`Cause::index`].
    pub endpoints: [Option<SocketAddr>; Cause::COUNT],
    /// Why the last handshake with an endpoint failed.
    pub endpoint_tls_error: Option<&'static str>,
    /// Why the last client certificate was refused.
    pub client_tls_error: Option<&'static str>,
    /// How many of those seen as [`Cause::DatagramsRefused`] belonged to one-way flows.
    pub one_way_refused: u64,
}

impl Default for Counts {
    fn default() -> Counts {
        Counts {
            seen: [0; Cause::COUNT],
            of: [0; Basis::COUNT],
            served: 0,
            endpoints: [None; Cause::COUNT],
            endpoint_tls_error: None,
            client_tls_error: None,
            one_way_refused: 0,
        }
    }
}

impl Basis {
    /// The number of variants.
    pub const COUNT: usize = 5;
}

/// A cause that one node has diagnosed, with its counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Finding {
    /// The diagnosed cause.
    pub cause: Cause,
    /// The number of failures, of endpoints in a forwarding loop, of proxied connections, or of a listener's addresses on which a route
    /// is proxied.
    pub seen: u64,
    /// The total; see [`Cause::basis`].
    pub of: u64,
    /// Length of the observation window.
    pub seconds: u64,
    /// The endpoint of the last failure, if any.
    pub endpoint: Option<SocketAddr>,
    /// The exact error of the last case, where one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl Finding {
    /// The most endpoints that a finding names.
    const NAMED: usize = 16;

    /// The finding for these ejected endpoints among `of`. Its detail lists them.
    pub fn of_ejected(endpoints: &[SocketAddr], of: usize) -> Finding {
        let named = Vec::from_iter(endpoints.iter().take(Finding::NAMED).map(ToString::to_string));
        Finding {
            cause: Cause::EndpointsEjected,
            seen: endpoints.len() as u64,
            of: of as u64,
            seconds: 0,
            endpoint: None,
            detail: Some(named.join(", ")),
        }
    }

    /// The endpoints that a finding of [`Finding::of_ejected`] names; none for another cause.
    pub fn ejected(&self) -> impl Iterator<Item = SocketAddr> {
        let list = self.detail.iter().filter(|_| self.cause == Cause::EndpointsEjected);
        list.flat_map(|list| list.split(", "))
            .filter_map(|endpoint| endpoint.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reasons that the data plane does not count.
    const WITHOUT_TRAFFIC: [&str; 18] = [
        "EndpointsEjected",
        "EndpointNotAllowed",
        "EndpointsDown",
        "ForwardingNotSupported",
        "EndpointNotForwardable",
        "DirectReturnNotConfigured",
        "ReturnPathNotConfigured",
        "NATPortsExhausted",
        "FlowTableFull",
        "Flooded",
        "AddressNotUsable",
        "BackendTLSNotValid",
        "ForwardingLoop",
        "ListenerNotValid",
        "NotAttached",
        "PortBlocked",
        "PortNotBound",
        "UnsupportedKind",
    ];

    #[test]
    fn docs_list_exactly_the_known_causes() {
        let page = include_str!("../../../docs/reference/diagnosis.md");
        for cause in Cause::ALL {
            let text = format!("diagnosed: `{}`", cause.reason());
            assert!(
                page.contains(&text),
                "docs/reference/diagnosis.md does not mention {text}"
            );
        }
        let mut diagnosed = 0;
        for text in page.split("diagnosed: `").skip(1) {
            let reason = text.split('`').next().unwrap_or_default();
            let known = Cause::ALL.iter().any(|cause| cause.reason() == reason);
            assert!(known || WITHOUT_TRAFFIC.contains(&reason), "there is no cause {reason}");
            diagnosed += 1;
        }
        assert!(diagnosed > 15, "the page names {diagnosed}");
    }

    #[test]
    fn causes_have_index_reason_and_messages() {
        let mut reasons = std::collections::BTreeSet::new();
        for (index, cause) in Cause::ALL.into_iter().enumerate() {
            assert_eq!(cause.index(), index);
            assert!(reasons.insert(cause.reason()), "{cause:?}");
            let finding = Finding {
                cause,
                seen: 3,
                of: 4,
                seconds: 10,
                endpoint: Some(([192, 0, 2, 1], 5432).into()),
                detail: None,
            };
            let text = explain(&finding);
            assert!(text.contains("3 of 4") && text.contains("10 s"), "{text}");
            assert!(!advice(cause).is_empty());
        }
    }
}
