//! Policies that turn everyone away, or what everyone is answered.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::{Value, json};

use super::clients::{self, Round};
use super::scene::{NAME, Stage, TERMINATE, certify, configure, play, start};

#[test]
fn policies_that_let_nobody_in_are_explained() {
    let (cluster, kubectl) = start();
    let plain = Endpoint::start("plain", cluster.addresses().endpoint(0));
    let authority = Certificate::make(cluster.directory(), "authority.example.com");
    let text = std::fs::read_to_string(&authority.certificate).expect("it was made");
    let api = cluster.api(0);
    api.apply(&json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "authority", "namespace": manifest::NAMESPACE}, "data": {"ca.crt": text},
    }));
    let signed = json!({"clientCertificate": {
        "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "authority"}],
    }});
    let elsewhere = json!([{"action": "Allow", "principal": {"clientCIDRs": ["192.0.2.0/24"]}}]);
    let mut stage = Stage::of(&cluster);
    let entrances: [(&str, &str, Value, Round, &str); 5] = [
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
            clients::say_hello,
            "NoClientCertificate",
        ),
        (
            "unknown",
            TERMINATE,
            signed,
            clients::say_hello_with_a_certificate,
            "BadClientCertificate",
        ),
    ];
    for (name, protocol, policy, round, reason) in entrances {
        stage.add(name, protocol, plain.address(), (round, reason));
        api.apply(&manifest::client_traffic_policy("diagnosis", name, policy));
    }
    stage.add("crowded", "TCP", plain.address(), (clients::hold, "EndpointLimit"));
    let places = json!({"circuitBreaker": {"perEndpoint": {"maxConnections": 1}, "maxPendingRequests": 0}});
    api.apply(&manifest::backend_traffic_policy(
        "crowded", "TCPRoute", "crowded", places,
    ));
    let loud = loud(cluster.addresses().endpoint(1));
    stage.add("withheld", "UDP", loud, (clients::send, "RepliesWithheld"));
    let guard = json!({"udp": {"amplification": {"ratio": 3}}});
    api.apply(&manifest::client_traffic_policy("diagnosis", "withheld", guard));
    certify(&cluster, &Certificate::make(cluster.directory(), NAME));
    configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
}

/// Answers a datagram with a hundred times as much, as long as the process lives.
fn loud(address: Ipv4Addr) -> SocketAddr {
    let socket = UdpSocket::bind((address, 0)).expect("the block's addresses have free ports");
    let bound = socket.local_addr().expect("a bound socket has an address");
    std::thread::spawn(move || {
        let mut question = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut question) {
            // A flow that has ended is nobody's loss.
            socket.send_to(&question[..length].repeat(100), from).ok();
        }
    });
    bound
}
