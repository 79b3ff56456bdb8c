//! A Gateway whose address no node has says so, and recovers when something else assigns the address.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Endpoint, manifest, program};
use serde_json::json;

const HEALTHY: &str = "guideway.dev/Healthy";

#[test]
fn unassigned_address_is_diagnosed() {
    let boxes = Boxes::make(1);
    boxes.enter(1);
    let ip = |arguments: String| program::must(program::command("ip").args(arguments.split(' ')));
    // As in keepalived setups, every bind succeeds.
    std::fs::write("/proc/sys/net/ipv4/ip_nonlocal_bind", "1").expect("a setting of the test's namespace");
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Member::prepare(directory.path(), "one", Ipv4Addr::LOCALHOST);
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    let (api, endpoint) = (node.api(), Endpoint::start("db", Ipv4Addr::LOCALHOST));
    api.apply(&manifest::backend("db", &[endpoint.address()]));

    for (name, address, object, how) in [
        ("assigned", "198.51.100.1", "address", "198.51.100.1/32 dev eth0"),
        ("routed", "198.51.100.130", "route", "local 198.51.100.128/25 dev lo"),
        ("assigned6", "2001:db8::1", "address", "2001:db8::1/128 dev eth0 nodad"),
        ("routed6", "2001:db8:1::7", "route", "local 2001:db8:1::/64 dev lo"),
    ] {
        let mut gateway = manifest::gateway(name, &[("main", 5432)]);
        gateway["spec"]["addresses"] = json!([{"value": address}]);
        let route = manifest::tcp_route_to_backend(name, name, "main", "db");
        api.apply_all(&[gateway.clone(), route.clone()]);
        let is_named = || {
            api.wait_parent_condition(&route, HEALTHY, "False", "AddressNotUsable");
            let programmed = api.wait_condition(&gateway, "Programmed", "False");
            assert_eq!(programmed.reason, "AddressNotUsable");
            assert!(programmed.message.contains(address), "{programmed:?}");
        };
        is_named();

        ip(format!("{object} add {how}"));
        api.wait_condition(&gateway, "Programmed", "True");
        api.wait_parent_condition(&route, HEALTHY, "True", "Healthy");
        let address: IpAddr = address.parse().expect("an address");
        let from: IpAddr = if address.is_ipv4() { "127.0.0.1" } else { "::1" }
            .parse()
            .expect("an address");
        let session = Session::open(SocketAddr::new(address, 5432), from).expect("traffic flows");
        assert_eq!(session.label(), "db");

        ip(format!("{object} del {how}"));
        is_named();
    }
}
