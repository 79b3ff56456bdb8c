//! The rules of policies, with their fields and messages.

use guideway_resources::Kind;

use super::{backend, client};
use crate::reject;

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn invalid_client_policies_are_rejected() {
    for (fields, field, message) in [
        (
            "timeout: {tcp: {idleTimeout: 0s}}",
            "spec.timeout.tcp.idleTimeout",
            "\"0s\": must be between 1ms and 8784h; leave it out for the default",
        ),
        (
            "connection: {acceptLimits: [{name: db}]}",
            "spec.connection.acceptLimits[0]",
            "set connections or connectionsPerSecond",
        ),
        (
            "connection: {acceptLimits: [{name: db, connections: 1}, {name: db, connections: 2}]}",
            "spec.connection.acceptLimits[1].name",
            "acceptLimits[0].name too",
        ),
        (
            "tls: {ciphers: [HIGH]}",
            "spec.tls.ciphers[0]",
            "must be one of ECDHE-ECDSA-AES128-GCM-SHA256, ",
        ),
        (
            "tls: {ecdhCurves: [P-521]}",
            "spec.tls.ecdhCurves[0]",
            "must be one of P-256, ",
        ),
        (
            "tls: {minVersion: TLSv1.3, maxVersion: TLSv1.2}",
            "spec.tls.minVersion",
            "must not be above maxVersion",
        ),
        (
            "timeout: {tcp: {idleTimeout: 1y}}",
            "spec.timeout.tcp.idleTimeout",
            "\"1y\": must be",
        ),
        (
            "timeout: {tcp: {idleTimeout: 60}}",
            "spec.timeout.tcp.idleTimeout",
            "60: must have a unit",
        ),
        (
            "timeout: {tcp: {userTimeout: 597h}}",
            "spec.timeout.tcp.userTimeout",
            "must be between 1ms and 596h",
        ),
        (
            "timeout: {tls: {handshakeTimeout: 1h1ms}}",
            "spec.timeout.tls.handshakeTimeout",
            "must be between 1ms and 1h",
        ),
        (
            "connection: {connectionLimit: {maxConnectionDuration: 8785h}}",
            "spec.connection.connectionLimit.maxConnectionDuration",
            "must be between 1ms and 8784h",
        ),
        (
            "tcpKeepalive: {idleTime: 1500ms}",
            "spec.tcpKeepalive.idleTime",
            "must be whole seconds between 1s and 32767s",
        ),
        (
            "tcpKeepalive: {interval: 10h}",
            "spec.tcpKeepalive.interval",
            "must be whole seconds between 1s and 32767s",
        ),
        (
            "tcpKeepalive: {probes: 128}",
            "spec.tcpKeepalive.probes",
            "128: must be between 1 and 127",
        ),
        ("udp: {maxFlows: 0}", "spec.udp.maxFlows", "0: must be between 1 and"),
        (
            "udp: {maxFlows: 5, maxFlowsPerClient: 6}",
            "spec.udp.maxFlowsPerClient",
            "6: must be at most maxFlows, 5",
        ),
        ("timeout: {http: {}}", "spec.timeout.http", "unknown field"),
        (
            "connection: {connectionLimit: {value: 0}}",
            "spec.connection.connectionLimit.value",
            "0: must be between 1 and",
        ),
        (
            "connection: {connectionLimit: {scope: Cluster, maxConnectionDuration: 1h}}",
            "spec.connection.connectionLimit.scope",
            "set value, perClient or perRoute",
        ),
        (
            "connection: {rateLimit: {scope: Cluster}}",
            "spec.connection.rateLimit.scope",
            "set listener or client",
        ),
        (
            "connection: {connectionLimit: {value: 5, perClient: 6}}",
            "spec.connection.connectionLimit.perClient",
            "6: must be at most value, 5",
        ),
        (
            "connection: {rateLimit: {client: {connections: 1, unit: Day}}}",
            "spec.connection.rateLimit.client.unit",
            "\"Day\": must be one of Second, Minute, Hour",
        ),
        (
            "connection: {rateLimit: {listener: {connections: 1, burst: 0}}}",
            "spec.connection.rateLimit.listener.burst",
            "0: must be between 1 and 1000000",
        ),
        (
            "client: {ipv4PrefixLength: 33}",
            "spec.client.ipv4PrefixLength",
            "33: must be between 1 and 32",
        ),
        (
            "refusalAction: Tarpit",
            "spec.refusalAction",
            "\"Tarpit\": must be one of Reset, Drop",
        ),
        (
            "udp: {rateLimit: {bytesPerSecond: 1500}}",
            "spec.udp.rateLimit.bytesPerSecond",
            "1500: must be between 65536 and",
        ),
        (
            "udp: {amplification: {ratio: 0}}",
            "spec.udp.amplification.ratio",
            "0: must be between 1 and 1000",
        ),
        (
            "authorization: {rules: [{action: Allow, principal: {clientCIDRs: [10.0.0.0/8, 10.0.0.0/33]}}]}",
            "spec.authorization.rules[0].principal.clientCIDRs[1]",
            "\"10.0.0.0/33\": must be an address such as 10.0.0.7, or a CIDR such as 10.0.0.0/8",
        ),
        (
            "authorization: {rules: [{action: Deny, principal: {clientCIDRs: [10.0.0.0/8]}}]}",
            "spec.authorization.defaultAction",
            "must be Allow when every rule is Deny",
        ),
        (
            "authorization: {rules: [{action: Deny, principal: {clientCIDRs: [10.0.0.0/8]}},
                                     {action: Allow, principal: {clientCIDRs: ['::1', '::ffff:10.9.9.9/104']}}]}",
            "spec.authorization.rules[1].principal.clientCIDRs[1]",
            "10.0.0.0/8 must not be both allowed and denied: it is in rules[0].principal.clientCIDRs[0] too",
        ),
    ] {
        reject(Kind::ClientTrafficPolicy, &client(fields), &[(field, message)]);
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn invalid_backend_policies_are_rejected() {
    for (fields, field, message) in [
        (
            "timeout: {tcp: {connectTimeout: 2h}}",
            "spec.timeout.tcp.connectTimeout",
            "must be between 1ms and 1h",
        ),
        (
            "timeout: {tcp: {firstByteTimeout: 0ms}}",
            "spec.timeout.tcp.firstByteTimeout",
            "must be between 1ms and 1h",
        ),
        (
            "timeout: {tcp: {writeStallTimeout: 0s}}",
            "spec.timeout.tcp.writeStallTimeout",
            "must be between 1ms and 8784h",
        ),
        (
            "circuitBreaker: {queueTimeout: 1s}",
            "spec.circuitBreaker.queueTimeout",
            "must only be set together with perEndpoint.maxConnections",
        ),
        (
            "udp: {mode: Both}",
            "spec.udp.mode",
            "\"Both\": must be one of TwoWay, OneWay",
        ),
        (
            "udp: {expectedReplies: 0}",
            "spec.udp.expectedReplies",
            "0: must be between 1 and",
        ),
        (
            "udp: {mode: OneWay, expectedReplies: 1}",
            "spec.udp.expectedReplies",
            "must not be set when mode is OneWay",
        ),
        (
            "circuitBreaker: {perEndpoint: {maxConnections: 0}}",
            "spec.circuitBreaker.perEndpoint.maxConnections",
            "0: must be between 1 and",
        ),
        (
            "circuitBreaker: {maxPendingRequests: 5}",
            "spec.circuitBreaker.maxPendingRequests",
            "must only be set together with perEndpoint.maxConnections",
        ),
        (
            "circuitBreaker: {scope: Cluster}",
            "spec.circuitBreaker.scope",
            "must only be Cluster together with a limit",
        ),
        (
            "loadBalancer: {type: RoundRobin, scope: Cluster}",
            "spec.loadBalancer.scope",
            "set spec.loadBalancer.type to LeastConnections",
        ),
        (
            "affinity: {type: Cookie}",
            "spec.affinity.type",
            "\"Cookie\": must be one of FiveTuple, ClientIP",
        ),
        (
            "affinity: {clientIP: {}}",
            "spec.affinity.clientIP",
            "must only be set when type is ClientIP",
        ),
        (
            "affinity: {type: FiveTuple, replication: Always}",
            "spec.affinity.replication",
            "must only be Always when type is ClientIP",
        ),
        (
            "affinity: {type: ClientIP, clientIP: {ipv4PrefixLength: 33}}",
            "spec.affinity.clientIP.ipv4PrefixLength",
            "33: must be between 0 and 32",
        ),
        (
            "affinity: {type: ClientIP, clientIP: {ipv6PrefixLength: 129}}",
            "spec.affinity.clientIP.ipv6PrefixLength",
            "129: must be between 0 and 128",
        ),
        (
            "affinity: {type: ClientIP, clientIP: {timeout: 0s}}",
            "spec.affinity.clientIP.timeout",
            "must be between 1ms and 8784h",
        ),
    ] {
        reject(Kind::BackendTrafficPolicy, &backend(fields), &[(field, message)]);
    }
}
