//! A tenant spends its whole default quota on endpoints that never answer, and on names whose name server is down.

use std::net::{SocketAddr, TcpListener, UdpSocket};

use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Endpoint, manifest, samples, wait};
use serde_json::{Value, json};

use super::{Site, Tenant, gateway_at};

const PROBE_SLOTS: f64 = 1024.0;

pub(super) fn whole_quota_delays_no_other_namespace(site: &Site, bank: &Tenant<'_>) {
    let silent = TcpListener::bind((site.addresses.endpoint(2), 0)).expect("a port");
    let address = silent.local_addr().expect("its address");
    let greedy = site.tenant("greedy", &format!(" --endpoints {}", address.ip()));
    use_whole_quota(&greedy, address);
    let sample = |metric: &str, labels: &[(&str, &str)]| samples::sum(&site.node.metrics(), metric, labels);
    let wait_for = |metric: &str, labels: &[(&str, &str)], is_wanted: fn(f64) -> bool| {
        wait::until(metric, || {
            Some(sample(metric, labels))
                .filter(|value| is_wanted(*value))
                .ok_or_else(String::new)
        });
    };
    let overdue = ["guideway_node_checks_overdue", "guideway_node_lookups_overdue"];
    for metric in overdue {
        wait_for(metric, &[("namespace", "greedy")], |count| count > 1000.0);
    }
    wait_for("guideway_health_checks_under_way", &[], |count| count >= PROBE_SLOTS);
    wait_for("guideway_health_checks_late_total", &[], |count| count > 1000.0);
    wait_for("guideway_node_names_beyond", &[], |count| count > 0.0);

    is_probed_and_resolved(site, bank);
    for metric in overdue {
        assert!(sample(metric, &[("namespace", "greedy")]) > 1000.0, "{metric}");
    }

    site.admin.must("delete namespace greedy");
    wait_for("guideway_health_checks_under_way", &[], |count| count < 10.0);
    for metric in overdue {
        wait_for(metric, &[], |count| count == 0.0);
    }
}

fn use_whole_quota(greedy: &Tenant<'_>, silent: SocketAddr) {
    let site = greedy.site;
    greedy.apply(&gateway_at("g", site.floating(5), site.free_port()));
    let checked = |number: u16| {
        let endpoints = Vec::from_iter((1..=1000).map(|port| SocketAddr::new(silent.ip(), number * 1000 + port)));
        let (mut backend, name) = (manifest::backend("", &endpoints), format!("silent-{number}"));
        backend["metadata"]["name"] = json!(name);
        let check =
            json!({"type": "HTTP", "http": {"path": "/"}, "timeout": "1h", "overrides": {"port": silent.port()}});
        backend["spec"]["healthCheck"] = json!({"active": check});
        greedy.apply(&backend);
        json!({"group": "guideway.dev", "kind": "Backend", "name": name})
    };
    let backends = Vec::from_iter((0..10).map(checked));
    let route = |name: &str, backends: &[Value]| {
        let mut route = manifest::tcp_route_to_backend(name, "g", "a", "");
        route["spec"]["rules"][0]["backendRefs"] = json!(backends);
        route
    };
    greedy.apply(&route("first", &backends));
    greedy.apply(&route("second", &backends[..9]));
    greedy.is_refused(&route("third", &backends[..1]), "guideway.dev/plan-size");
    for number in 0..5 {
        let mut backend = manifest::backend(&format!("names-{number}"), &[]);
        let endpoints = (0..1000).map(|host| json!({"hostname": format!("a.{number}-{host}.dead.test"), "port": 80}));
        backend["spec"]["endpoints"] = endpoints.collect();
        greedy.apply(&backend);
    }
}

/// A new name of another tenant is followed to a second address, and the failure of the first is noticed.
fn is_probed_and_resolved(site: &Site, bank: &Tenant<'_>) {
    let places = [3, 4].map(|number| site.addresses.endpoint(number));
    site.admin.must(&format!(
        "tenant create bank --endpoints {} --endpoints {}",
        places[0], places[1]
    ));
    let (port, listener) = (site.addresses.free_port(), site.free_port());
    let start = |label: &str, index: usize| Endpoint::start_at(label, (places[index], port).into());
    let (first, _second) = (start("first", 0), start("second", 1));
    site.names.set_records("vault", &places[..1]);
    let mut backend = manifest::backend("vault", &[]);
    backend["spec"]["endpoints"] = json!([{"hostname": "vault.example.test", "port": port}]);
    backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP"}});
    bank.apply(&backend);
    bank.apply(&gateway_at("vault", site.floating(0), listener));
    bank.apply(&manifest::tcp_route_to_backend("vault", "vault", "a", "vault"));
    site.wait_answer(site.floating(0), listener, &Answer::Label("first".to_owned()));
    site.names.set_records("vault", &places);
    site.wait_answer(site.floating(0), listener, &Answer::Label("second".to_owned()));
    let endpoint = first.address().to_string();
    drop(first);
    wait::until("the endpoint is down", || {
        let healths = bank.command.json("endpointhealths -n bank");
        let is_down = |health: &Value| health["spec"]["endpoint"] == endpoint && health["status"]["health"] == "Down";
        let mut all = healths["items"].as_array().into_iter().flatten();
        all.any(is_down).then_some(()).ok_or_else(|| healths.to_string())
    });
}

/// Relays queries to a name server until the process ends, except those for `dead.test`. Returns the relay's address.
pub(super) fn with_dead_zone(server: SocketAddr) -> SocketAddr {
    let [relay, upstream] = [(); 2].map(|()| UdpSocket::bind((server.ip(), 0)).expect("a port"));
    upstream.connect(server).expect("a route");
    upstream.set_read_timeout(Some(wait::DEADLINE)).expect("it is not zero");
    let address = relay.local_addr().expect("its address");
    std::thread::spawn(move || {
        let mut message = [0; 2048];
        while let Ok((length, client)) = relay.recv_from(&mut message) {
            let is_dead = message[..length]
                .windows(5)
                .any(|label| label.eq_ignore_ascii_case(b"\x04dead"));
            if !is_dead
                && let Ok(length) = upstream
                    .send(&message[..length])
                    .and_then(|_| upstream.recv(&mut message))
            {
                relay.send_to(&message[..length], client).ok();
            }
        }
    });
    address
}
