//! PROXY headers that one side sends and the other does not expect, or the other way round.

use guideway_chaos_tests::trouble::{Behaviour, FaultyServer};
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::json;

use super::case::{Cases, assert_diagnosed, configure, start};
use super::clients::{self, Round};

#[test]
fn proxy_protocol_mismatches_are_diagnosed() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let plain = Endpoint::start("plain", host(0));
    let hanging = FaultyServer::start(host(1), Behaviour::HangsUp);
    let mut setup = Cases::of(&cluster);
    let listeners: [(&str, &str, Round, &str); 5] = [
        ("tls-instead", "127.0.0.0/8", clients::tls, "TLSInsteadOfProxyHeader"),
        ("without", "127.0.0.0/8", clients::plaintext, "NoProxyHeader"),
        ("too-late", "127.0.0.0/8", clients::ask, "NoProxyHeader"),
        ("garbled", "127.0.0.0/8", clients::truncated_header, "BadProxyHeader"),
        ("distrusted", "192.0.2.0/24", clients::plaintext, "UntrustedProxy"),
    ];
    for (name, trusted, round, reason) in listeners {
        setup.add(name, "TCP", plain.address(), (round, reason));
        let fields = json!({"proxyProtocol": {"trustedCIDRs": [trusted], "timeout": "1s"}});
        let policy = manifest::client_traffic_policy("diagnosis", name, fields);
        cluster.api(0).apply(&policy);
    }
    let trouble = (clients::plaintext as Round, "EndpointRefusesProxyHeader");
    setup.add("unexpected", "TCP", hanging.address(), trouble);
    cluster.api(0).apply(&manifest::backend_traffic_policy(
        "unexpected",
        "TCPRoute",
        "unexpected",
        json!({"proxyProtocol": {"version": "V1"}}),
    ));
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}
