//! Policies that reject every client or drop every reply.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::{Value, json};

use super::case::{Cases, NAME, TERMINATE, apply_certificate, assert_diagnosed, configure, start};
use super::clients::{self, Round};

#[test]
fn blocking_policies_are_diagnosed() {
    let (cluster, kubectl) = start();
    let plain = Endpoint::start("plain", cluster.addresses().endpoint(0));
    let authority = Certificate::make(cluster.directory(), "authority.example.com");
    let text = std::fs::read_to_string(&authority.certificate).expect("the file exists");
    let api = cluster.api(0);
    api.apply(&json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "authority", "namespace": manifest::NAMESPACE}, "data": {"ca.crt": text},
    }));
    let signed = json!({"clientCertificate": {
        "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "authority"}],
    }});
    let elsewhere = json!([{"action": "Allow", "principal": {"clientCIDRs": ["192.0.2.0/24"]}}]);
    let mut setup = Cases::of(&cluster);
    let listeners: [(&str, &str, Value, Round, &str); 5] = [
        (
            "denied",
            "TCP",
            json!({"authorization": {"rules": elsewhere}}),
            clients::ask,
            "ClientsDenied",
        ),
        (
            "full",
            "TCP",
            json!({"connection": {"connectionLimit": {"value": 1}}}),
            clients::ask_and_keep_one,
            "SessionLimit",
        ),
        (
            "hurried",
            "TCP",
            json!({"connection": {"rateLimit": {"listener": {"connections": 1, "unit": "Hour"}}}}),
            clients::ask,
            "RateLimited",
        ),
        (
            "nameless",
            TERMINATE,
            signed.clone(),
            clients::tls,
            "NoClientCertificate",
        ),
        (
            "unknown",
            TERMINATE,
            signed,
            clients::tls_with_certificate,
            "BadClientCertificate",
        ),
    ];
    for (name, protocol, policy, round, reason) in listeners {
        setup.add(name, protocol, plain.address(), (round, reason));
        api.apply(&manifest::client_traffic_policy("diagnosis", name, policy));
    }
    setup.add("crowded", "TCP", plain.address(), (clients::hold, "EndpointLimit"));
    let places = json!({"circuitBreaker": {"perEndpoint": {"maxConnections": 1}, "maxPendingRequests": 0}});
    api.apply(&manifest::backend_traffic_policy(
        "crowded", "TCPRoute", "crowded", places,
    ));
    let amplifier = amplifier(cluster.addresses().endpoint(1));
    setup.add("withheld", "UDP", amplifier, (clients::send, "RepliesWithheld"));
    let guard = json!({"udp": {"amplification": {"ratio": 3}}});
    api.apply(&manifest::client_traffic_policy("diagnosis", "withheld", guard));
    apply_certificate(&cluster, &Certificate::make(cluster.directory(), NAME));
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}

/// Starts a UDP server that amplifies a hundredfold, until the process exits.
fn amplifier(address: Ipv4Addr) -> SocketAddr {
    let socket = UdpSocket::bind((address, 0)).expect("the block's addresses have free ports");
    let bound = socket.local_addr().expect("a bound socket has an address");
    std::thread::spawn(move || {
        let mut question = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut question) {
            // The flow may have ended.
            socket.send_to(&question[..length].repeat(100), from).ok();
        }
    });
    bound
}
