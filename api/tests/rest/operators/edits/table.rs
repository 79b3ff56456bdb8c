//! The values of every field. They are few, so that services often collide.

use super::Fits::{Any, None, Relay, Site, Stream, Terminating, Udp, Unnamed};
use super::Row;

/// The groups of edits, with their weights.
pub(super) const GROUPS: &[(usize, &[Row])] = &[
    (6, RESTRICTIONS),
    (2, ADDRESSES),
    (3, PORTS),
    (2, HOSTNAMES),
    (2, TLS),
    (2, ENDPOINTS),
    (2, BALANCING),
    (3, SETTINGS),
    (2, EMBEDDED),
];

#[rustfmt::skip]
pub(super) const RESTRICTIONS: &[Row] = &[
    (Any, r#"{"allow": ["198.51.100.0/24"]}"#),
    (Any, r#"{"allow": ["198.51.100.0/24", "2001:db8:c::/48"]}"#),
    (Any, r#"{"allow": ["198.51.100.66", "203.0.113.0/24"]}"#),
    (Any, r#"{"allow": ["any"]}"#),
    (Any, r#"{"deny": ["198.51.100.64/26"]}"#),
    (Any, r#"{"deny": ["203.0.113.0/25", "2001:db8::/32"]}"#),
    (Any, r#"{"deny": []}"#),
    (Any, r#"{"clientPolicy": {"authorization": {"defaultAction": "Deny", "rules": [
        {"action": "Deny", "principal": {"clientCIDRs": ["198.51.100.64/26"]}},
        {"action": "Allow", "principal": {"clientCIDRs": ["198.51.100.0/24"]}}]}}}"#),
    (Any, r#"{"clientPolicy": {"authorization": {"defaultAction": "Allow", "rules": [
        {"action": "Deny", "principal": {"clientCIDRs": ["203.0.113.9"]}}]}}}"#),
    (Any, r#"{"clientPolicy": {"authorization": {"defaultAction": "Allow"}}}"#),
    (Terminating, r#"{"clientPolicy": {"clientCertificate": {"caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}]}}}"#),
    (Terminating, r#"{"clientPolicy": {"clientCertificate": {"caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}], "optional": false}}}"#),
    (Terminating, r#"{"clientPolicy": {"clientCertificate": {"caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}], "optional": true}}}"#),
    (Terminating, r#"{"clientPolicy": {"clientCertificate": {}}}"#),
    (None, r#"{"allow": []}"#),
];

/// 192.0.2.50 is in no pool.
pub(super) const ADDRESSES: &[Row] = &[
    (Any, r#"{"addresses": ["192.0.2.100"]}"#),
    (Any, r#"{"addresses": ["192.0.2.101"]}"#),
    (Any, r#"{"addresses": ["192.0.2.100", "2001:db8::100"]}"#),
    (Any, r#"{"addresses": ["192.0.2.101", "2001:db8::101"]}"#),
    (Any, r#"{"addresses": ["192.0.2.50"]}"#),
    (Any, r#"{"addresses": ["192.0.2.50", "public"]}"#),
    (Any, r#"{"addresses": ["public"]}"#),
    (Any, r#"{"addresses": ["internal"]}"#),
];

#[rustfmt::skip]
const PORTS: &[Row] = &[
    (Unnamed, r#"{"ports": [5432]}"#),
    (Unnamed, r#"{"ports": [8201]}"#),
    (Unnamed, r#"{"ports": [8201, 8202]}"#),
    (Unnamed, r#"{"ports": [5432, 8202]}"#),
    (Unnamed, r#"{"ports": [8202, 5432]}"#),
    (Unnamed, r#"{"ports": [8201], "clientPolicy": {"portRange": {"start": 8201, "end": 8202}}}"#),
    (Unnamed, r#"{"protocol": "UDP"}"#),
    (Unnamed, r#"{"protocol": "TCP"}"#),
    (Site, r#"{"protocol": "TLS"}"#),
    (Site, r#"{"ports": [443]}"#),
    (Site, r#"{"ports": [80]}"#),
    (Site, r#"{"ports": [80, 443]}"#),
    (Site, r#"{"ports": [443, 8202], "httpPorts": [8202]}"#),
    (Any, r#"{"ports": [80]}"#),
    (None, r#"{"redirectToHTTPS": true}"#),
];

#[rustfmt::skip]
pub(super) const HOSTNAMES: &[Row] = &[
    (Stream, r#"{"hostnames": ["shop.p256.example.com"]}"#),
    (Site, r#"{"hostnames": ["wiki.p256.example.com"]}"#),
    (Site, r#"{"hostnames": ["wiki.p256.example.com", "shop.p256.example.com"]}"#),
    (Site, r#"{"hostnames": ["*.p256.example.com"]}"#),
    (Site, r#"{"hostnames": ["shop.p384.example.com"]}"#),
    (Site, r#"{"hostnames": ["*"]}"#),
];

const TLS: &[Row] = &[
    (Site, r#"{"certificate": "first"}"#),
    (Site, r#"{"certificate": "second"}"#),
    (Site, r#"{"certificate": "missing"}"#),
    (Site, r#"{"acme": true}"#),
    (Site, r#"{"acme": true, "issuer": "default"}"#),
    (Site, r#"{"quic": true}"#),
];

pub(super) const ENDPOINTS: &[Row] = &[
    (Relay, r#"{"endpoints": ["10.N.0.1"]}"#),
    (Relay, r#"{"endpoints": ["10.N.0.1", "10.N.0.2"]}"#),
    (Relay, r#"{"endpoints": ["10.N.0.2", "10.N.0.3"]}"#),
    (Relay, r#"{"endpoints": ["one=10.N.0.1", "three=10.N.0.3"]}"#),
    (Relay, r#"{"endpoints": ["10.N.0.1:8443", "10.N.0.2:8443"]}"#),
];

const BALANCING: &[Row] = &[
    (Relay, r#"{"standby": ["10.N.0.4"]}"#),
    (Relay, r#"{"weights": {"10.N.0.1": 0}}"#),
    (Relay, r#"{"weights": {"10.N.0.1": 3}}"#),
    (Stream, r#"{"singleWriter": true, "check": "tcp"}"#),
    (Relay, r#"{"affinity": true}"#),
    (Relay, r#"{"affinity": false}"#),
    (Relay, r#"{"affinityGroup": "group"}"#),
];

const SETTINGS: &[Row] = &[
    (Stream, r#"{"check": "http:/healthz"}"#),
    (Stream, r#"{"check": "postgresql", "checkSecret": "login"}"#),
    (Relay, r#"{"check": "none"}"#),
    (Stream, r#"{"checkInterval": "5s"}"#),
    (Stream, r#"{"closeOnDown": true}"#),
    (Relay, r#"{"forwarding": "Auto"}"#),
    (Unnamed, r#"{"forwarding": "NAT"}"#),
    (Relay, r#"{"preserveClientAddress": true}"#),
    (Relay, r#"{"idleTimeout": "90s"}"#),
    (Relay, r#"{"idleTimeout": "600s"}"#),
    (Relay, r#"{"proxyProtocol": "V2"}"#),
];

#[rustfmt::skip]
const EMBEDDED: &[Row] = &[
    (Any, r#"{"clientPolicy": {"connection": {"connectionLimit": {"value": 100}}}}"#),
    (Any, r#"{"clientPolicy": {"client": {"ipv4PrefixLength": 24}, "refusalAction": "Drop"}}"#),
    (Any, r#"{"clientPolicy": {"inherit": false}}"#),
    (Stream, r#"{"clientPolicy": {"timeout": {"tcp": {"userTimeout": "30s"}}, "tcpKeepalive": {"probes": 3}}}"#),
    (Stream, r#"{"clientPolicy": {"proxyProtocol": {"optional": true, "trustedCIDRs": ["10.99.0.0/24"]}}}"#),
    (Terminating, r#"{"clientPolicy": {"tls": {"minVersion": "TLSv1.3"}}}"#),
    (Udp, r#"{"clientPolicy": {"udp": {"maxFlows": 1000}}}"#),
    (None, r#"{"clientPolicy": {"redirectToHTTPS": true}}"#),
    (Relay, r#"{"backendPolicy": {"inherit": false, "loadBalancer": {"type": "RoundRobin"}}}"#),
    (Relay, r#"{"backendPolicy": {"affinity": {"type": "ClientIP"}}}"#),
    (Stream, r#"{"backendPolicy": {"timeout": {"tcp": {"connectTimeout": "2s"}}, "tcpKeepalive": {"probes": 3}}}"#),
    (Stream, r#"{"backendPolicy": {"healthCheck": {"slowStart": {"window": "30s"}}}}"#),
    (Stream, r#"{"backendPolicy": {"circuitBreaker": {"perEndpoint": {"maxConnections": 50}}}}"#),
    (Relay, r#"{"proxyProtocol": "V2", "backendPolicy": {"proxyProtocol": {"checksum": true}}}"#),
    (None, r#"{"backendPolicy": {"forwarding": {"mode": "NAT"}}}"#),
    (Udp, r#"{"backendPolicy": {"udp": {"expectedReplies": 1}}}"#),
    (Relay, r#"{"backend": {"endpoints": [{"ip": "10.N.0.1", "zone": "east"}]}}"#),
    (Relay, r#"{"standby": ["10.N.0.4"], "backend": {"standby": {"failback": "Close"}}}"#),
    (Stream, r#"{"backend": {"healthCheck": {"panicThreshold": 50}}}"#),
    (Stream, r#"{"singleWriter": true, "check": "tcp", "backend": {"singleWriter": {"holdNewSessions": "3s"}}}"#),
    (Stream, r#"{"backendTLS": {"validation": {"wellKnownCACertificates": "System", "hostname": "server.test"}}}"#),
    (None, r#"{"backendTLS": {"options": {"example.com/option": "on"}}}"#),
];
