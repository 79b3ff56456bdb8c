//! The diagnosis messages of cluster level 6. Frozen: they must stay those of Guideway 0.1.0, byte for byte.

use guideway_plan::diagnosis::{Basis, Cause, Finding};

/// Describes a finding and its counts, as the end of a sentence about a node.
pub(super) fn explain(finding: &Finding) -> String {
    let Finding { seen, of, seconds, .. } = finding;
    if finding.cause == Cause::ForwardingLoop {
        let example = finding.endpoint.map(|endpoint| format!(", such as {endpoint},"));
        let what = describe_cause(finding.cause);
        return format!("{seen} of {of} endpoints{} {what}", example.unwrap_or_default());
    }
    let unit = match finding.cause.basis() {
        Basis::Sessions => "sessions",
        Basis::Attempts => "attempts to connect",
        Basis::Requests | Basis::FirstRequests => "datagrams to endpoints",
        Basis::Replies => "replies of endpoints",
    };
    let last = match finding.endpoint {
        Some(endpoint) => format!(", the last with {endpoint}"),
        None => String::new(),
    };
    let detail = finding
        .detail
        .as_ref()
        .map(|detail| format!(" ({detail})"))
        .unwrap_or_default();
    format!(
        "{seen} of {of} {unit} in {seconds} s {}{last}{detail}",
        describe_cause(finding.cause)
    )
}

fn describe_cause(cause: Cause) -> &'static str {
    match cause {
        Cause::NoEndpoints => "were refused because no endpoint could be chosen",
        Cause::NoRoute => "were refused because no route is attached to the listener",
        Cause::ClientsDenied => {
            "were refused because the authorization of the ClientTrafficPolicy denies the clients' addresses"
        }
        Cause::SessionLimit => "were refused because the listener, its route or the client has as many as it may",
        Cause::RateLimited => "were refused because they came faster than the ClientTrafficPolicy allows",
        Cause::ConnectRefused => "were refused: nothing listens there",
        Cause::ConnectTimeout => "had no answer in time",
        Cause::ConnectUnreachable => "failed: there is no way to the host",
        Cause::EndpointLimit => "were refused because each endpoint that was tried has as many as it may",
        Cause::TlsInsteadOfProxyHeader => {
            "began with a TLS ClientHello where the ClientTrafficPolicy requires a PROXY header"
        }
        Cause::NoProxyHeader => "sent no PROXY header in time, and the ClientTrafficPolicy requires one",
        Cause::BadProxyHeader => "began with a malformed PROXY header, or one that is too long",
        Cause::UntrustedProxy => {
            "came from addresses that are not in trustedCIDRs of the ClientTrafficPolicy, which requires a PROXY header"
        }
        Cause::EndpointRefusesProxyHeader => {
            "were ended by the endpoint within 10 ms of the PROXY header that it was sent, without a byte of an answer"
        }
        Cause::EndpointHandshakeFailed => "failed in the TLS handshake with the endpoint",
        Cause::TlsToPlaintextEndpoint => "began with a TLS ClientHello, and the endpoint answered in plain text",
        Cause::PlaintextToTlsEndpoint => "began without TLS and were answered with a TLS alert",
        Cause::ClientCertificateRequired => {
            "were ended by the endpoint with the TLS alert for a missing client certificate"
        }
        Cause::EndpointRefusesHello => "had their ClientHello answered with a TLS alert",
        Cause::NoServerName => "named no server in their ClientHello (SNI), and no route takes such",
        Cause::UnknownServerName => "asked for a server name (SNI) that no listener and route has",
        Cause::NoClientCertificate => "showed no client certificate, and the ClientTrafficPolicy requires one",
        Cause::BadClientCertificate => {
            "showed a client certificate that is not valid, is revoked, or was signed by none of the ClientTrafficPolicy's \
             authorities"
        }
        Cause::PlaintextToTlsListener => "began with something else than a TLS ClientHello",
        Cause::ClientSilent => "sent no whole TLS ClientHello in time",
        Cause::EndpointSilent => "had no byte of an answer from the endpoint",
        Cause::EndpointHangsUp => "were ended by the endpoint without a byte of an answer",
        Cause::EndpointClosesIdle => {
            "were reset by the endpoint after a silence of 5 s or more, or ended by it while the client had more to say"
        }
        Cause::IdleTimeoutTooShort => "were ended by the idle timeout although the client sent TCP keepalive probes",
        Cause::DatagramsRefused => "were answered with an ICMP error",
        Cause::RepliesFromElsewhere => {
            "had no reply, while datagrams arrived that no socket takes, as replies from another address or port do"
        }
        Cause::NoReplies => "had no reply",
        Cause::RepliesWithheld => {
            "were withheld: udp.amplification of the ClientTrafficPolicy allows fewer bytes for what the client had sent"
        }
        Cause::NoLocalPort => "failed: the node has no local port left toward the endpoint, or not the source address",
        Cause::TlsTooOld => "began with a ClientHello of TLS 1.1 or older",
        // Level 6 has none of these.
        Cause::ForwardingNotSupported
        | Cause::EndpointNotForwardable
        | Cause::DirectReturnNotConfigured
        | Cause::ReturnPathNotConfigured
        | Cause::NatPortsExhausted
        | Cause::FlowTableFull
        | Cause::Flooded
        | Cause::ProxyFallback
        | Cause::PortBlocked
        | Cause::ProxiedConnections
        | Cause::EndpointsEjected
        | Cause::ProbePending => "",
        Cause::ForwardingLoop => "are listeners of this cluster that lead back to this route, and get no sessions",
    }
}

/// The remedy for a cause.
#[expect(clippy::too_many_lines, reason = "one message per cause")]
pub(super) fn advice(cause: Cause) -> &'static str {
    match cause {
        Cause::NoEndpoints => {
            "make an endpoint ready: look at ResolvedRefs of the route, at its Backends and EndpointSlices, and for Drains"
        }
        Cause::NoRoute => "attach a route to the listener, or remove the listener",
        Cause::ClientsDenied => {
            "nobody is served: if clients should be, allow their networks in authorization.rules of the ClientTrafficPolicy; the \
             access log has the addresses that were refused, which are those of a balancer in front unless it sends PROXY headers"
        }
        Cause::SessionLimit => {
            "`kubectl get sessiongroups` shows who has them; raise connection.connectionLimit of the ClientTrafficPolicy, or \
             udp.maxFlows for flows; behind a balancer or NAT all clients are one unless PROXY headers name them"
        }
        Cause::RateLimited => {
            "raise connection.rateLimit of the ClientTrafficPolicy, or udp.rateLimit for datagrams; behind a balancer or NAT all \
             clients are one unless PROXY headers name them"
        }
        Cause::ConnectRefused => {
            "start the server there, or correct address and port of the endpoint; on the endpoint's host, `ss -ltn` shows what \
             listens, and on which addresses"
        }
        Cause::ConnectTimeout => {
            "a firewall drops the packets, or the host is down: let the nodes' source addresses through \
             (`guideway egress-policy` prints the rule), and try `nc -vz` from that node"
        }
        Cause::ConnectUnreachable => {
            "give that node a route to the endpoint's network (`ip route get`), or correct the address"
        }
        Cause::EndpointLimit => {
            "add endpoints, or raise circuitBreaker.perEndpoint.maxConnections of the BackendTrafficPolicy if they can take more"
        }
        Cause::TlsInsteadOfProxyHeader => {
            "have the balancer in front send the header before TLS (HAProxy: `send-proxy-v2`), or set proxyProtocol.optional in \
             the ClientTrafficPolicy if some clients come without a balancer"
        }
        Cause::NoProxyHeader => {
            "have the balancer in front send the header, its health checks included (HAProxy: `send-proxy-v2`, \
             `check-send-proxy`), or set proxyProtocol.optional in the ClientTrafficPolicy, or remove proxyProtocol from it"
        }
        Cause::BadProxyHeader => {
            "see what the balancer in front sends with `tcpdump -X` at the node; if its headers are long, raise \
             proxyProtocol.maxHeaderBytes of the ClientTrafficPolicy"
        }
        Cause::UntrustedProxy => {
            "add the balancer's address to proxyProtocol.trustedCIDRs of the ClientTrafficPolicy; the access log has the addresses \
             that were refused; clients that reach the node past the balancer are refused rightly, unless \
             proxyProtocol.optional is set"
        }
        Cause::EndpointRefusesProxyHeader => {
            "have the endpoint take PROXY headers (HAProxy: `accept-proxy`, nginx: `listen ... proxy_protocol`), or the other \
             version of them, or remove proxyProtocol from the BackendTrafficPolicy"
        }
        Cause::EndpointHandshakeFailed => {
            "compare the endpoint's certificate with the BackendTLSPolicy: hostname, CA, and whether the endpoint speaks TLS at \
             all (`openssl s_client`)"
        }
        Cause::TlsToPlaintextEndpoint => {
            "turn TLS on at the endpoint, or end TLS here: a listener of protocol TLS with mode Terminate; or have the clients \
             speak plain text"
        }
        Cause::PlaintextToTlsEndpoint => {
            "have the clients speak TLS, or turn TLS off at the endpoint; where this node ends TLS, attach a BackendTLSPolicy so \
             that it speaks TLS to the endpoint"
        }
        Cause::ClientCertificateRequired => {
            "give the clients a certificate that the endpoint trusts, or stop asking for one there; \
             `openssl s_client -cert -key` shows what it accepts"
        }
        Cause::EndpointRefusesHello => {
            "the endpoint has no such server name, protocol version or cipher: compare `openssl s_client -servername` straight to \
             the endpoint, with the name and versions of the clients that fail"
        }
        Cause::NoServerName => {
            "have the clients send SNI: they must connect by name, not by address; for clients that cannot, make a listener of \
             protocol TCP on a port of its own"
        }
        Cause::UnknownServerName => {
            "add the name to hostnames of a TLSRoute and to the listener, or correct it at the clients; the access log has the \
             names that were asked for"
        }
        Cause::NoClientCertificate => {
            "give the clients a certificate, or set clientCertificate.optional in the ClientTrafficPolicy"
        }
        Cause::BadClientCertificate => {
            "compare what the clients show (`openssl x509 -noout -issuer -dates`) with clientCertificate.caCertificateRefs and \
             crlRefs of the ClientTrafficPolicy, whose condition ResolvedRefs says whether they can be read"
        }
        Cause::PlaintextToTlsListener => {
            "have the clients speak TLS to this port, or make the listener one of protocol TCP"
        }
        Cause::ClientSilent => {
            "a protocol in which the server speaks first needs a listener of protocol TCP; a slow client needs a longer \
             ClientTrafficPolicy timeout.tls.handshakeTimeout"
        }
        Cause::EndpointSilent => {
            "look at the endpoint's own log: its process hangs, or it waits for something that clients do not send, such as plain \
             text where they begin with TLS; a protocol that has no answers shows the same and is well"
        }
        Cause::EndpointHangsUp => {
            "look at the endpoint's own log: it refuses these clients (an access list that lacks the nodes' addresses), or \
             expects another protocol: TLS, plain text where clients speak TLS, or a PROXY header"
        }
        Cause::EndpointClosesIdle => {
            "raise the endpoint's own idle or keep-alive timeout above the longest silence of the clients, or have the clients \
             send something within it"
        }
        Cause::IdleTimeoutTooShort => {
            "raise the idle timeout of the ClientTrafficPolicy or BackendTrafficPolicy above the longest silence of the \
             protocol: a keepalive probe moves no byte, so it does not count"
        }
        Cause::DatagramsRefused => {
            "start the server there, or correct address and port of the endpoint; on the endpoint's host, `ss -lun` shows what \
             listens"
        }
        Cause::RepliesFromElsewhere => {
            "have the server reply from the address and port that it was asked at: bind it to that address, or have it use \
             IP_PKTINFO; a client would drop such replies, too"
        }
        Cause::NoReplies => {
            "see with `tcpdump` at the endpoint whether datagrams arrive and replies leave, and whether a firewall drops one of \
             them; if the protocol has no replies, set udp.mode to OneWay in a BackendTrafficPolicy"
        }
        Cause::RepliesWithheld => {
            "if the questions are forged, this is what the guard is for; if the clients are yours, raise udp.amplification.ratio of \
             the ClientTrafficPolicy, or remove the guard from a listener for QUIC, DTLS, WireGuard or games"
        }
        Cause::NoLocalPort => {
            "too many connections go from one address to one endpoint: add addresses to data.source_addresses, or endpoints, or \
             widen net.ipv4.ip_local_port_range; or data.source_addresses has an address that `ip address` does not show there"
        }
        Cause::ForwardingNotSupported
        | Cause::EndpointNotForwardable
        | Cause::DirectReturnNotConfigured
        | Cause::ReturnPathNotConfigured
        | Cause::NatPortsExhausted
        | Cause::FlowTableFull
        | Cause::Flooded
        | Cause::ProxyFallback
        | Cause::PortBlocked
        | Cause::ProxiedConnections
        | Cause::EndpointsEjected
        | Cause::ProbePending => "",
        Cause::ForwardingLoop => {
            "point the Backend or EndpointSlice at the servers, not at the address and port of a Gateway; if an endpoint is a \
             hostname, check what it resolves to"
        }
        Cause::TlsTooOld => {
            "have the clients speak TLS 1.2 or newer; for those that cannot, make a listener of protocol TCP on a port of its own"
        }
    }
}
