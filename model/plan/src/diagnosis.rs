//! Why traffic does not flow: the causes that a node names from what it counts, and the words for them.
//!
//! A data plane counts, for each listener and route, what went wrong and out of how much ([`Counts`]). A node judges these
//! and reports what it has found or what is over ([`Finding`]); the replicated state keeps that per node, and the status of
//! Gateways and routes tells it as the condition `guideway.dev/Healthy`.

mod words;

use std::net::SocketAddr;

use guideway_resources::level;
use serde::{Deserialize, Serialize};

use crate::plan::ListenerName;

pub use self::words::{advice, explain};

/// A likely cause of trouble that is seen in traffic. One closed list; the order is that of importance: what stands first
/// is the reason of the condition where several are seen. [`Cause::ForwardingLoop`] is the exception, and goes before all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Cause {
    /// Sessions were refused for want of an endpoint: none is ready, or the chosen backendRef leads nowhere.
    NoEndpoints,
    /// Sessions were refused because no route is attached to the listener.
    NoRoute,
    /// The listener's policy denies the addresses of all who come.
    ClientsDenied,
    /// Nobody new is let in: there are as many sessions as a limit allows.
    SessionLimit,
    /// All who come do so faster than a limit allows.
    RateLimited,
    /// An endpoint's host answered that nobody listens at the port.
    ConnectRefused,
    /// An endpoint's host did not answer: most often a firewall drops what is sent to it.
    ConnectTimeout,
    /// There is no way to the endpoint's host.
    ConnectUnreachable,
    /// Every endpoint that was tried has as many sessions as it may.
    EndpointLimit,
    /// Clients begin with a TLS handshake where the listener requires a PROXY header.
    TlsInsteadOfProxyHeader,
    /// Clients send no PROXY header in time where the listener requires one.
    NoProxyHeader,
    /// What clients begin with looks like a PROXY header and is none.
    BadProxyHeader,
    /// The listener requires a PROXY header, and clients come from addresses that it trusts none from.
    UntrustedProxy,
    /// An endpoint ended sessions at once when it had got a PROXY header.
    EndpointRefusesProxyHeader,
    /// The TLS handshake with an endpoint failed, to which a BackendTLSPolicy asks for TLS.
    EndpointHandshakeFailed,
    /// Clients speak TLS to an endpoint that does not.
    TlsToPlaintextEndpoint,
    /// Clients do not speak TLS to an endpoint that does.
    PlaintextToTlsEndpoint,
    /// An endpoint ended TLS handshakes with an alert: it wants a certificate of the client.
    ClientCertificateRequired,
    /// An endpoint answered ClientHellos with an alert.
    EndpointRefusesHello,
    /// Clients of a TLS listener name no server, and no route takes such.
    NoServerName,
    /// Clients of a TLS listener name a server that no listener and route has.
    UnknownServerName,
    /// The listener requires a certificate, and no client shows one.
    NoClientCertificate,
    /// The listener takes none of the certificates that clients show.
    BadClientCertificate,
    /// What clients of a TLS listener send is no ClientHello.
    PlaintextToTlsListener,
    /// Clients of a TLS listener send no whole ClientHello in time.
    ClientSilent,
    /// An endpoint accepts connections and answers nothing.
    EndpointSilent,
    /// An endpoint ends connections without an answer.
    EndpointHangsUp,
    /// An endpoint ends connections that nobody used for a while.
    EndpointClosesIdle,
    /// The idle timeout ends sessions whose clients keep them alive.
    IdleTimeoutTooShort,
    /// An endpoint's host answered datagrams with an ICMP error.
    DatagramsRefused,
    /// Replies come from another address or port than datagrams were sent to.
    RepliesFromElsewhere,
    /// Datagrams are sent to endpoints, and none comes back.
    NoReplies,
    /// Replies are larger than the listener's policy allows for what clients have sent.
    RepliesWithheld,
    /// No local port toward an endpoint is free, or the source address is none of the node's.
    NoLocalPort,
    /// Clients of a TLS listener speak TLS 1.1 or older.
    TlsTooOld,
    /// An endpoint is a listener of this cluster that leads back to the route. It is found in the plan and not in traffic, so it is not
    /// in [`Cause::ALL`] and has no place in [`Counts`].
    ForwardingLoop,
    /// The route asks for kernel forwarding with a setting that rules it out, and serves nobody.
    ForwardingNotSupported,
    /// The kernel cannot forward to an endpoint from this node.
    EndpointNotForwardable,
    /// A DirectReturn endpoint does not answer at the listener's address.
    DirectReturnNotConfigured,
    /// No NAT source port toward an endpoint was free.
    NatPortsExhausted,
    /// The flow table of kernel forwarding, or its share for half-open connections, was full.
    FlowTableFull,
}

/// What a number of [`Cause`]s is out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// Sessions that ended, those that were refused among them. A datagram that is refused a flow is one, too.
    Sessions,
    /// Attempts to connect to an endpoint.
    Attempts,
    /// Datagrams to endpoints.
    Requests,
    /// Datagrams that came back from those that are expected to reply.
    Replies,
    /// Of the requests, those of clients that their endpoint has never answered.
    FirstRequests,
}

impl Cause {
    /// How many are counted in traffic.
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

    /// The cluster level that introduced it.
    pub const fn level(self) -> u32 {
        match self {
            Cause::ForwardingLoop => level::FORWARDING_LOOPS,
            _ if self.is_of_kernel_forwarding() => level::KERNEL_FORWARDING,
            _ => level::DIAGNOSED,
        }
    }

    /// Whether the forwarder reports it. Such a cause is not in [`Cause::ALL`], and its finding has a detail in place of numbers.
    pub const fn is_of_kernel_forwarding(self) -> bool {
        matches!(
            self,
            Cause::ForwardingNotSupported
                | Cause::EndpointNotForwardable
                | Cause::DirectReturnNotConfigured
                | Cause::NatPortsExhausted
                | Cause::FlowTableFull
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
        }
    }

    /// Whether it is no trouble while sessions live that were let in before: it says whom the listener turns away.
    pub const fn spares_served(self) -> bool {
        matches!(
            self,
            Cause::ClientsDenied | Cause::RateLimited | Cause::NoClientCertificate | Cause::BadClientCertificate
        )
    }

    /// What its number is out of.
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
            | Cause::NatPortsExhausted
            | Cause::FlowTableFull => Basis::Sessions,
        }
    }

    /// Of a hundred, from how many on it is named. One endpoint of many that cannot be connected to is worth a word; that
    /// some clients leave without an answer is everyday. That a listener turns clients away is what it is told to do, unless it
    /// turns away everyone.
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
            | Cause::NatPortsExhausted
            | Cause::FlowTableFull => 0,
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

/// Whose traffic was looked at: a listener and the route that carries it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    /// The listener; of a TLS port that several share, `*:` and the port while it is not known whose a session is.
    pub listener: ListenerName,
    /// `namespace/name` of the route; empty where none took the sessions.
    pub route: String,
}

/// What was counted of one [`Subject`] since its node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// By [`Cause::index`].
    pub seen: [u64; Cause::COUNT],
    /// By [`Basis`].
    pub of: [u64; Basis::COUNT],
    /// Sessions that live and have reached an endpoint.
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
    /// How many there are.
    pub const COUNT: usize = 5;
}

/// A cause with its numbers, as one node has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Finding {
    /// What.
    pub cause: Cause,
    /// How often; of a forwarding loop, how many endpoints are in it.
    pub seen: u64,
    /// Out of how many: see [`Cause::basis`].
    pub of: u64,
    /// Within how many seconds.
    pub seconds: u64,
    /// The endpoint at which it was last seen, where one was.
    pub endpoint: Option<SocketAddr>,
    /// The exact error of the last case, where one is known. Needs cluster level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reasons that the data plane does not count.
    const WITHOUT_TRAFFIC: [&str; 12] = [
        "ForwardingNotSupported",
        "EndpointNotForwardable",
        "DirectReturnNotConfigured",
        "NATPortsExhausted",
        "FlowTableFull",
        "AddressNotUsable",
        "BackendTLSNotValid",
        "ForwardingLoop",
        "ListenerNotValid",
        "NotAttached",
        "PortNotBound",
        "UnsupportedKind",
    ];

    #[test]
    fn the_page_has_every_cause_and_no_other() {
        let page = include_str!("../../../docs/diagnosis.md");
        for cause in Cause::ALL {
            let told = format!("diagnosed: `{}`", cause.reason());
            assert!(page.contains(&told), "docs/diagnosis.md does not tell of {told}");
        }
        let mut diagnosed = 0;
        for told in page.split("diagnosed: `").skip(1) {
            let reason = told.split('`').next().unwrap_or_default();
            let known = Cause::ALL.iter().any(|cause| cause.reason() == reason);
            assert!(known || WITHOUT_TRAFFIC.contains(&reason), "there is no cause {reason}");
            diagnosed += 1;
        }
        assert!(diagnosed > 15, "the page names {diagnosed}");
    }

    #[test]
    fn each_cause_has_its_place_its_reason_and_its_words() {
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
