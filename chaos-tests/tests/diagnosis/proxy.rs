//! PROXY headers that one side sends and the other does not expect, or the other way round.

use guideway_chaos_tests::trouble::{Manner, TroubleServer};
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::json;

use super::clients::{self, Round};
use super::scene::{Stage, configure, play, start};

#[test]
fn proxy_headers_that_do_not_fit_are_explained() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let plain = Endpoint::start("plain", host(0));
    let hanging = TroubleServer::start(host(1), Manner::HangsUp);
    let mut stage = Stage::of(&cluster);
    let entrances: [(&str, &str, Round, &str); 5] = [
        (
            "tls-instead",
            "127.0.0.0/8",
            clients::say_hello,
            "TLSInsteadOfProxyHeader",
        ),
        ("without", "127.0.0.0/8", clients::speak, "NoProxyHeader"),
        ("too-late", "127.0.0.0/8", clients::ask, "NoProxyHeader"),
        ("garbled", "127.0.0.0/8", clients::garble, "BadProxyHeader"),
        ("distrusted", "192.0.2.0/24", clients::speak, "UntrustedProxy"),
    ];
    for (name, trusted, round, reason) in entrances {
        stage.add(name, "TCP", plain.address(), (round, reason));
        let fields = json!({"proxyProtocol": {"trustedCIDRs": [trusted], "timeout": "1s"}});
        let policy = manifest::client_traffic_policy("diagnosis", name, fields);
        cluster.api(0).apply(&policy);
    }
    let trouble = (clients::speak as Round, "EndpointRefusesProxyHeader");
    stage.add("unexpected", "TCP", hanging.address(), trouble);
    cluster.api(0).apply(&manifest::backend_traffic_policy(
        "unexpected",
        "TCPRoute",
        "unexpected",
        json!({"proxyProtocol": {"version": "V1"}}),
    ));
    configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
}
