//! Explanations and remedies for diagnosed causes.

use super::{Basis, Cause, Finding};

/// Describes a finding and its counts, as the end of a sentence about a node.
pub fn explain(finding: &Finding) -> String {
    let Finding { seen, of, seconds, .. } = finding;
    if finding.cause == Cause::ForwardingLoop {
        let example = finding.endpoint.map(|endpoint| format!(", such as {endpoint},"));
        let what = describe_cause(finding.cause);
        return format!("{seen} of {of} endpoints{} {what}", example.unwrap_or_default());
    }
    if finding.cause == Cause::EndpointsEjected {
        let (what, list) = (
            describe_cause(finding.cause),
            finding.detail.as_deref().unwrap_or_default(),
        );
        return format!("{seen} of {of} endpoints {what} ({list})");
    }
    // Only a node that sees its own clients go unanswered counts more than one.
    if finding.cause == Cause::PortBlocked && *seen > 1 {
        let detail = finding.detail.as_deref().unwrap_or_default();
        return format!("the SYNs of clients arrive, and the host answers none ({detail})");
    }
    if finding.cause.is_of_kernel_forwarding() || finding.cause == Cause::PortBlocked {
        let endpoint = finding
            .endpoint
            .map(|endpoint| format!("endpoint {endpoint} "))
            .unwrap_or_default();
        let detail = finding
            .detail
            .as_ref()
            .map(|detail| format!(" ({detail})"))
            .unwrap_or_default();
        return format!("{endpoint}{}{detail}", describe_cause(finding.cause));
    }
    let unit = match finding.cause.basis() {
        Basis::Sessions => "sessions",
        Basis::Attempts => "connection attempts",
        Basis::Requests | Basis::FirstRequests => "datagrams to endpoints",
        Basis::Replies => "replies from endpoints",
    };
    let last = match finding.endpoint {
        Some(endpoint) => format!(", most recently with {endpoint}"),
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

/// Describes the findings of one cause on several nodes or listeners in one sentence, which begins with `endpoints`.
pub fn summarize(findings: &[&Finding], endpoints: &str) -> String {
    let Some(&first) = findings.first() else {
        return String::new();
    };
    if !Cause::ALL.contains(&first.cause) {
        return explain(first);
    }
    let sum = Finding {
        seen: findings.iter().map(|finding| finding.seen).sum(),
        of: findings.iter().map(|finding| finding.of).sum(),
        seconds: findings.iter().map(|finding| finding.seconds).max().unwrap_or(0),
        endpoint: None,
        ..first.clone()
    };
    match endpoints {
        "" => explain(&sum),
        _ => format!("{endpoints}: {}", explain(&sum)),
    }
}

fn describe_cause(cause: Cause) -> &'static str {
    match cause {
        Cause::NoEndpoints => "were refused because no endpoint was available",
        Cause::NoRoute => "were refused because no route is attached to the listener",
        Cause::ClientsDenied => {
            "were refused because the authorization rules of the ClientTrafficPolicy deny the clients' addresses"
        }
        Cause::SessionLimit => "were refused because the listener, route or client reached its connection limit",
        Cause::RateLimited => "were refused by the rate limit of the ClientTrafficPolicy",
        Cause::ConnectRefused => "failed: connection refused",
        Cause::ConnectTimeout => "timed out",
        Cause::ConnectUnreachable => "failed: host or network unreachable",
        Cause::EndpointLimit => "were refused because every endpoint that was tried is at its connection limit",
        Cause::TlsInsteadOfProxyHeader => {
            "began with a TLS ClientHello where the ClientTrafficPolicy requires a PROXY header"
        }
        Cause::NoProxyHeader => "sent no PROXY header in time, and the ClientTrafficPolicy requires one",
        Cause::BadProxyHeader => "began with a malformed or oversized PROXY header",
        Cause::UntrustedProxy => {
            "came from addresses that are not in trustedCIDRs of the ClientTrafficPolicy, which requires a PROXY header"
        }
        Cause::EndpointRefusesProxyHeader => {
            "were closed by the endpoint within 10 ms of the PROXY header, without a response"
        }
        Cause::EndpointHandshakeFailed => "failed the TLS handshake with the endpoint",
        Cause::TlsToPlaintextEndpoint => "began with a TLS ClientHello, and the endpoint responded in plaintext",
        Cause::PlaintextToTlsEndpoint => "began in plaintext, and the endpoint responded with a TLS alert",
        Cause::ClientCertificateRequired => {
            "were closed by the endpoint with the TLS alert for a missing client certificate"
        }
        Cause::EndpointRefusesHello => "had their ClientHello rejected by the endpoint with a TLS alert",
        Cause::NoServerName => "sent no SNI in their ClientHello, and no route matches without one",
        Cause::UnknownServerName => "sent a server name (SNI) that matches no listener and route",
        Cause::NoClientCertificate => "presented no client certificate, and the ClientTrafficPolicy requires one",
        Cause::BadClientCertificate => {
            "presented a client certificate that is invalid, revoked, or not signed by a CA of the ClientTrafficPolicy"
        }
        Cause::PlaintextToTlsListener => "did not begin with a TLS ClientHello",
        Cause::ClientSilent => "sent no complete TLS ClientHello before the handshake timeout",
        Cause::EndpointSilent => "got no response from the endpoint",
        Cause::EndpointHangsUp => "were closed by the endpoint without a response",
        Cause::EndpointClosesIdle => {
            "were reset by the endpoint after being idle for 5 s or more, or closed by it while the client was still sending"
        }
        Cause::IdleTimeoutTooShort => "were closed by the idle timeout although the client sent TCP keepalive probes",
        Cause::DatagramsRefused => "were answered with an ICMP error",
        Cause::RepliesFromElsewhere => {
            "had no reply, while datagrams arrived that match no socket, as replies from another address or port do"
        }
        Cause::NoReplies => "had no reply",
        Cause::RepliesWithheld => "were dropped: they exceed the udp.amplification limit of the ClientTrafficPolicy",
        Cause::NoLocalPort => {
            "failed: the node ran out of ephemeral ports toward the endpoint, or does not have the source address"
        }
        Cause::TlsTooOld => "began with a ClientHello of TLS 1.1 or older",
        Cause::ForwardingNotSupported => "sessions are refused because the kernel cannot forward them",
        Cause::EndpointNotForwardable => "gets no sessions because the kernel cannot forward to it",
        Cause::DirectReturnNotConfigured => "does not answer TCP probes for the listener's address",
        Cause::NatPortsExhausted => "new sessions were dropped because no NAT source port was free",
        Cause::FlowTableFull => {
            "new sessions were dropped because the flow table, or its share for half-open connections, was full"
        }
        Cause::ProxyFallback => "sessions are proxied",
        Cause::ReturnPathNotConfigured => "does not route its replies through the nodes",
        Cause::ProbePending => "the endpoints are being probed",
        Cause::EndpointsEjected => "are ejected because their sessions have failed",
        Cause::ProxiedConnections => "open connections are proxied",
        Cause::PortBlocked => "this node's probes of the listener are blocked, and no client has connected",
        Cause::Flooded => "new flows exceed the listener's share of the flow table",
        Cause::ForwardingLoop => "are listeners of this cluster that loop back to this route, and get no sessions",
    }
}

/// The remedy for a cause.
#[expect(clippy::too_many_lines, reason = "one message per cause")]
pub fn advice(cause: Cause) -> &'static str {
    match cause {
        Cause::NoEndpoints => {
            "make an endpoint ready: check the route's ResolvedRefs condition, its Backends and EndpointSlices, and any Drains"
        }
        Cause::NoRoute => "attach a route to the listener, or remove the listener",
        Cause::ClientsDenied => {
            "every client is denied: to serve some, allow their CIDRs in authorization.rules of the ClientTrafficPolicy; the \
             access log has the refused addresses, which are those of a load balancer in front unless it sends PROXY headers"
        }
        Cause::SessionLimit => {
            "`kubectl get sessiongroups` shows who holds the sessions; raise connection.connectionLimit of the \
             ClientTrafficPolicy, or udp.maxFlows for flows; behind a load balancer or NAT all clients count as one unless \
             PROXY headers identify them"
        }
        Cause::RateLimited => {
            "raise connection.rateLimit of the ClientTrafficPolicy, or udp.rateLimit for datagrams; behind a load balancer or \
             NAT all clients count as one unless PROXY headers identify them"
        }
        Cause::ConnectRefused => {
            "start the server there, or correct the endpoint's address and port; on the endpoint's host, `ss -ltn` lists the \
             listening sockets and their addresses"
        }
        Cause::ConnectTimeout => {
            "a firewall drops the packets, or the host is down: allow the nodes' source addresses (`guideway egress-policy` \
             prints the rule), and try `nc -vz` from that node"
        }
        Cause::ConnectUnreachable => {
            "give that node a route to the endpoint's network (`ip route get`), or correct the address"
        }
        Cause::EndpointLimit => {
            "add endpoints, or raise circuitBreaker.perEndpoint.maxConnections of the BackendTrafficPolicy if they can take more"
        }
        Cause::TlsInsteadOfProxyHeader => {
            "configure the load balancer in front to send the header before TLS (HAProxy: `send-proxy-v2`), or set \
             proxyProtocol.optional in the ClientTrafficPolicy if some clients connect directly"
        }
        Cause::NoProxyHeader => {
            "configure the load balancer in front to send the header, also in health checks (HAProxy: `send-proxy-v2`, \
             `check-send-proxy`), or set proxyProtocol.optional in the ClientTrafficPolicy, or remove proxyProtocol from it"
        }
        Cause::BadProxyHeader => {
            "inspect what the load balancer in front sends with `tcpdump -X` on the node; if its headers are long, raise \
             proxyProtocol.maxHeaderBytes of the ClientTrafficPolicy"
        }
        Cause::UntrustedProxy => {
            "add the load balancer's address to proxyProtocol.trustedCIDRs of the ClientTrafficPolicy; the access log has the \
             refused addresses; clients that bypass the load balancer are refused by design, unless proxyProtocol.optional is \
             set"
        }
        Cause::EndpointRefusesProxyHeader => {
            "enable the PROXY protocol on the endpoint (HAProxy: `accept-proxy`, nginx: `listen ... proxy_protocol`), or send \
             the other version, or remove proxyProtocol from the BackendTrafficPolicy"
        }
        Cause::EndpointHandshakeFailed => {
            "compare the endpoint's certificate with the BackendTLSPolicy: hostname, CA, and whether the endpoint speaks TLS at \
             all (`openssl s_client`)"
        }
        Cause::TlsToPlaintextEndpoint => {
            "enable TLS on the endpoint, or terminate TLS here with a listener of protocol TLS and mode Terminate, or have \
             the clients use plaintext"
        }
        Cause::PlaintextToTlsEndpoint => {
            "have the clients use TLS, or disable TLS on the endpoint; if the listener terminates TLS, attach a \
             BackendTLSPolicy to re-encrypt toward the endpoint"
        }
        Cause::ClientCertificateRequired => {
            "give the clients a certificate that the endpoint trusts, or stop requiring one there; `openssl s_client -cert \
             -key` shows what it accepts"
        }
        Cause::EndpointRefusesHello => {
            "the endpoint does not support the server name, TLS version or cipher: run `openssl s_client -servername` \
             directly against the endpoint, with the name and versions of the failing clients"
        }
        Cause::NoServerName => {
            "have the clients send SNI: they must connect by name, not by address; for clients that cannot, add a TCP \
             listener on a separate port"
        }
        Cause::UnknownServerName => {
            "add the name to hostnames of a TLSRoute and to the listener, or correct it in the clients; the access log has \
             the requested names"
        }
        Cause::NoClientCertificate => {
            "give the clients a certificate, or set clientCertificate.optional in the ClientTrafficPolicy"
        }
        Cause::BadClientCertificate => {
            "compare the clients' certificates (`openssl x509 -noout -issuer -dates`) with \
             clientCertificate.caCertificateRefs and crlRefs of the ClientTrafficPolicy; its ResolvedRefs condition shows \
             whether those can be read"
        }
        Cause::PlaintextToTlsListener => {
            "have the clients use TLS on this port, or change the listener's protocol to TCP"
        }
        Cause::ClientSilent => {
            "a protocol in which the server speaks first needs a listener of protocol TCP; a slow client needs a longer \
             ClientTrafficPolicy timeout.tls.handshakeTimeout"
        }
        Cause::EndpointSilent => {
            "check the endpoint's log: its process hangs, or it waits for something that clients do not send, such as \
             plaintext where they begin with TLS; for a protocol without responses this is harmless"
        }
        Cause::EndpointHangsUp => {
            "check the endpoint's log: it rejects these clients (an ACL that lacks the nodes' addresses), or expects another \
             protocol: TLS, plaintext where clients use TLS, or a PROXY header"
        }
        Cause::EndpointClosesIdle => {
            "raise the endpoint's own idle or keep-alive timeout above the clients' longest idle period, or have the clients \
             send data within it"
        }
        Cause::IdleTimeoutTooShort => {
            "raise the idle timeout of the ClientTrafficPolicy or BackendTrafficPolicy above the protocol's longest idle \
             period: TCP keepalive probes carry no data, so they do not reset it"
        }
        Cause::DatagramsRefused => {
            "start the server there, or correct the endpoint's address and port; on the endpoint's host, `ss -lun` lists the \
             listening sockets"
        }
        Cause::RepliesFromElsewhere => {
            "have the server reply from the address and port that the request was sent to: bind it to that address, or have \
             it use IP_PKTINFO; a client would drop such replies too"
        }
        Cause::NoReplies => {
            "check with `tcpdump` on the endpoint whether datagrams arrive and replies leave, and whether a firewall drops \
             either; if the protocol has no replies, set udp.mode to OneWay in a BackendTrafficPolicy"
        }
        Cause::RepliesWithheld => {
            "if the requests are spoofed, the limit works as intended; if the clients are legitimate, raise \
             udp.amplification.ratio of the ClientTrafficPolicy, or remove udp.amplification from a listener for QUIC, DTLS, \
             WireGuard or games"
        }
        Cause::NoLocalPort => {
            "too many connections go from one source address to one endpoint: add addresses to data.source_addresses, add \
             endpoints, or widen net.ipv4.ip_local_port_range; also check that `ip address` on that node shows every address \
             in data.source_addresses"
        }
        Cause::ForwardingNotSupported => "correct that, or set forwarding.mode of the BackendTrafficPolicy to Proxy",
        Cause::EndpointNotForwardable => {
            "correct the endpoint's address or the node's routes, or choose another forwarding.mode"
        }
        Cause::DirectReturnNotConfigured => {
            "run the output of `guideway endpoint-config` on the endpoint, and check that it is up and that its firewall admits the nodes"
        }
        Cause::NatPortsExhausted => "add addresses to the IPAddressPool with purpose Source, or add endpoints",
        Cause::FlowTableFull => {
            "raise forwarding.max_flows on every node; if guideway_forwarding_half_open_flows is high, look for a SYN flood"
        }
        Cause::ProxyFallback => "correct that if connections must survive their node",
        Cause::ReturnPathNotConfigured => {
            "run the output of `guideway endpoint-config` on the endpoint, and check that it is up and admits the probe"
        }
        Cause::ProbePending => "wait a few seconds",
        Cause::EndpointsEjected => {
            "check that the servers are running; each is tried again when its ejection ends, and an active health check would \
             bring it back sooner"
        }
        Cause::ProxiedConnections => "have their clients reconnect if they must survive their node",
        Cause::PortBlocked => "allow the port in the firewall of every node, for the clients and for the other nodes",
        Cause::Flooded => {
            "open sessions continue; if this is a flood, filter it upstream, since its source addresses may be spoofed, and \
             otherwise raise forwarding.max_flows on every node"
        }
        Cause::ForwardingLoop => {
            "point the Backend or EndpointSlice at the servers, not at the address and port of a Gateway; if an endpoint is a \
             hostname, check what it resolves to"
        }
        Cause::TlsTooOld => {
            "have the clients use TLS 1.2 or newer; for those that cannot, add a TCP listener on a separate port"
        }
    }
}
