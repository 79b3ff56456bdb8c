//! Promise: passwords, multihop and communities reach a real router, `Announced` follows the daemon, and a pool withdraws an address
//! whose endpoints are down.
//!
//! Needs root, which makes network namespaces, and BIRD, and FRR, and the tools: ip, nft.

use std::net::IpAddr;

use guideway_chaos_tests::lab::bgp::{self, Speakers, wait_next_hops};
use guideway_chaos_tests::lab::{Lab, Layout, OUTSIDE, Setup};
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::{Value, json};

/// The router's loopback address, which the node reaches by its default route.
const ROUTER: &str = "198.51.100.1";
const PASSWORD: &str = "s3cret#!;{x}";

#[test]
fn bird_session_options_and_state() {
    session_options_and_state("bird", "bgp.bird_socket", "bird.ctl");
}

#[test]
fn frr_session_options_and_state() {
    session_options_and_state("frr", "bgp.frr_socket", "frr/bgpd.vty");
}

fn one_node(settings: &[(&'static str, &'static str)]) -> Lab {
    let mut layout = Layout {
        members: 1,
        ..Layout::default()
    };
    layout.settings.extend(settings.iter().copied());
    Lab::start_with(&Setup::Plain, &layout)
}

/// Creates a BGP pool of one address, and a Gateway of the same name on it.
fn announce(lab: &Lab, name: &str, address: &str, withdraws: bool) -> (IpAddr, Value) {
    let fields = json!({"announce": "BGP", "withdrawWhenDown": withdraws});
    let mut gateway = manifest::gateway(name, &[("main", 80)]);
    gateway["spec"]["addresses"] = json!([{"value": address}]);
    lab.api(1).apply_all(&[
        manifest::address_pool(name, &[address.to_owned()], fields),
        gateway.clone(),
    ]);
    (address.parse().expect("an address"), gateway)
}

fn wait_announced(lab: &Lab, address: IpAddr, status: &str, reason: &str) {
    wait::until(&format!("{address} has Announced={status} ({reason})"), || {
        let conditions = lab.api(1).read(&manifest::floating_address(address))["status"]["conditions"].take();
        let mut all = conditions.as_array().into_iter().flatten();
        let is_found =
            all.any(|found| found["type"] == "Announced" && found["status"] == status && found["reason"] == reason);
        is_found.then_some(()).ok_or(conditions.to_string())
    });
}

fn session_options_and_state(format: &str, key: &'static str, socket: &str) {
    let lab = one_node(&[(key, "\"/etc/guideway/bgp.sock\"")]);
    let folder = lab.boxes().folder(1).display().to_string();
    lab.must(1, &format!("ln -s {folder}/{socket} /etc/guideway/bgp.sock"));
    lab.boxes()
        .ip(1, &format!("route replace default via {}", lab.v4(OUTSIDE)));
    lab.boxes().ip(OUTSIDE, &format!("addr add {ROUTER}/32 dev lo"));
    let (tagged, gateway) = announce(&lab, "tagged", "203.0.113.1", false);
    let (plain, _) = announce(&lab, "plain", "203.0.113.2", false);
    wait_announced(&lab, tagged, "Unknown", "BgpQueryFailed");

    std::fs::write(format!("{folder}/password"), format!("{PASSWORD}\r\n")).expect("the folder is writable");
    std::fs::write(format!("{folder}/quoted"), "a\"b").expect("the folder is writable");
    for (flags, expected) in [
        ("--community 70000:1", "two numbers up to 65535"),
        ("--community missing=1:1", "not an IPAddressPool"),
        (&format!("--password-file {folder}/quoted"), "printable ASCII"),
    ] {
        let refusal = lab.guideway(1, &format!("bgp-config --format {format} {flags}"));
        assert!(
            refusal.as_ref().is_err_and(|text| text.contains(expected)),
            "{refusal:?}"
        );
    }
    let flags = format!(
        "--peer {ROUTER} --multihop 4 --password-file {folder}/password --community 64512:7 --community tagged=no-export \
         --community tagged=4200000000:1:2"
    );
    let mut speakers = Speakers::default();
    speakers.add_with(&lab, 1, format, &flags);
    wait_announced(&lab, tagged, "False", "BgpSessionsDown");
    lab.api(1).wait_condition(&gateway, "Programmed", "False");

    let router = format!(
        "router id {ROUTER};\nprotocol device {{}}\nprotocol bfd {{}}\n\
         protocol bgp {{ local {ROUTER} as 64500; neighbor {} as 64512; multihop 4; password \"{PASSWORD}\"; bfd on; \
         connect delay time 1; error wait time 1, 2; ipv4 {{ import all; export none; }}; }}\n",
        lab.v4(1)
    );
    speakers.add_router(&lab, &router);
    wait_announced(&lab, tagged, "True", "Announced");
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let control = lab.boxes().folder(OUTSIDE).join("bird.ctl");
    let wait_shown = |command: &str, expected: &str| {
        wait::until(&format!("`{command}` has {expected}"), || {
            let output = lab.try_run(OUTSIDE, &format!("birdc -s {} {command}", control.display()))?;
            if output.contains(expected) {
                Ok(output)
            } else {
                Err(output)
            }
        })
    };
    let route = wait_shown(&format!("show route {tagged}/32 all"), "(64512,7) (65535,65281)");
    assert!(route.contains("(4200000000, 1, 2)"), "{route}");
    let route = wait_shown(&format!("show route {plain}/32 all"), "(64512,7)");
    assert!(!route.contains("65281") && !route.contains("4200000000"), "{route}");
    wait_shown("show bfd sessions", " Up ");

    // The daemon's configuration predates this pool.
    let (late, _) = announce(&lab, "late", "203.0.113.3", false);
    wait_announced(&lab, late, "False", "NotAdvertised");
}

#[test]
fn address_without_healthy_endpoints_is_withdrawn() {
    let lab = one_node(&[]);
    let api = lab.api(1);
    let (address, _) = announce(&lab, "anycast", "203.0.113.1", true);
    let (steady, _) = announce(&lab, "steady", "203.0.113.2", false);
    wait_announced(&lab, steady, "Unknown", "NoBgpDaemon");
    let _speakers = bgp::start(&lab, ["bird"; 3]);
    wait_announced(&lab, steady, "True", "BgpConnected");
    wait_announced(&lab, address, "False", "EndpointsDown");

    let endpoint = Endpoint::start("app", lab.v4(OUTSIDE));
    let place = endpoint.address();
    let mut backend = manifest::backend("app", &[place]);
    backend["spec"]["healthCheck"] = json!({"active": {"interval": "200ms", "timeout": "2s"}});
    api.apply(&backend);
    for name in ["anycast", "steady"] {
        api.apply(&manifest::tcp_route_to_backend(name, name, "main", "app"));
    }
    wait_next_hops(&lab, address, &[1]);

    drop(endpoint);
    wait_next_hops(&lab, address, &[]);
    wait_announced(&lab, address, "False", "EndpointsDown");
    assert_eq!(bgp::next_hops(&lab, steady), [1]);

    let _endpoint = Endpoint::start_at("app", place);
    wait_next_hops(&lab, address, &[1]);
    wait_announced(&lab, address, "True", "BgpConnected");
}
