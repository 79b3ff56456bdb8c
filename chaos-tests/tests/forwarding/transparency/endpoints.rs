//! Endpoints that fail in ways that the proxy notices through its sockets.

use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, UNCONFIGURED};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::mariadb::MariaDb;
use guideway_chaos_tests::workload::clients::Flow;
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{program, wait};
use serde_json::json;

use crate::forwarding::auto::wait_for_mode;

/// Flows of each family that have reached a box.
fn flows_to(route: &Route, number: u8) -> Vec<Flow> {
    let flows = |family| std::iter::repeat_with(move || route.flow(family));
    let to_box = |family| flows(family).filter(|flow| flow.greeting.endpoint == number).take(6);
    FAMILIES.into_iter().flat_map(to_box).collect()
}

fn wait_until_moved(flows: &mut [Flow], number: u8) {
    std::thread::scope(|scope| {
        for flow in flows {
            scope.spawn(move || {
                wait::until_equal("the flow moves", &Some(number), || {
                    flow.probe().ok().map(|greeting| greeting.endpoint)
                })
            });
        }
    });
}

pub(crate) fn udp_flows_leave_a_server_without_power(site: &Site) {
    let mut route = Route::new(site, "UDP", Mode::Nat);
    route
        .servers
        .insert(UNCONFIGURED, route.start_server(site, UNCONFIGURED, route.port));
    route.set_weights(site, &[(ENDPOINTS[0], 1), (UNCONFIGURED, 1)]);
    route.policy = json!({"healthCheck": {"passive": {}}});
    route.serve(site);
    wait_for_mode(site, &route, Mode::Nat, "");
    let mut flows = flows_to(&route, UNCONFIGURED);
    site.lab.drop_frames(&format!("port{UNCONFIGURED}"), "egress");
    wait_until_moved(&mut flows, ENDPOINTS[0]);
    let found =
        (site.lab.api(1)).wait_parent_condition(&route.object(), "guideway.dev/Healthy", "False", "ConnectTimeout");
    let names = |host| found.message.contains(&SocketAddr::new(host, route.port).to_string());
    assert!(site.host(UNCONFIGURED).into_iter().any(names), "{found:?}");
    let (failures, name) = (
        "guideway_dataplane_connect_failures_total",
        format!("default/{}", route.name),
    );
    site.wait_sample(&NODES, failures, &[("route", &name), ("cause", "timeout")], 12.0);
    assert_eq!(
        site.sample(&NODES, failures, &[("route", &name), ("cause", "refused")]),
        0.0
    );
    // The failure counters and the kernel's probes both find the timeout. A node samples them once a second.
    let mut last = (-1.0, Instant::now());
    wait::until("the nodes stop writing reports to the log", || {
        let reports = site.sample(&NODES, "guideway_node_finding_reports_total", &[]);
        if reports > last.0 {
            last = (reports, Instant::now());
        }
        (last.1.elapsed() > Duration::from_secs(3))
            .then_some(())
            .ok_or_else(|| reports.to_string())
    });
}

/// It leaves routing rules on the endpoints.
pub(crate) fn udp_flows_with_the_client_address_leave_a_stopped_server(site: &mut Site) {
    let routes = [Mode::Proxy, Mode::Nat].map(|mode| {
        let mut route = Route::new(site, "UDP", mode);
        (route.inherits_mode, route.preserves_client_address) = (mode == Mode::Nat, true);
        route.apply(site);
        route
    });
    site.wait_for_members();
    site.configure(&ENDPOINTS, "");
    (site.lab.api(1)).wait_parent_condition(&routes[1].object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
    for mut route in routes {
        let mut flows = flows_to(&route, ENDPOINTS[1]);
        route.servers.remove(&ENDPOINTS[1]);
        wait_until_moved(&mut flows, ENDPOINTS[0]);
    }
    // The host's other ports still refuse their direct clients.
    let closed = Flow::open(SocketAddr::new(site.lab.v4(ENDPOINTS[1]), 9), site.lab.v4(OUTSIDE));
    assert_eq!(
        closed.err().map(|error| error.kind()),
        Some(std::io::ErrorKind::ConnectionRefused)
    );
}

pub(crate) fn blocked_source_address_makes_auto_proxy(site: &Site) {
    let (host, address, port) = (site.lab.boxes().host(ENDPOINTS[2]), site.addresses[IPV4], site.ports());
    let server = site.lab.inside(ENDPOINTS[2], || MariaDb::start_without_dns(host, 3306));
    let expose = format!(
        "expose mariadb --address {address} --port {port} --check mysql --to {}",
        server.address()
    );
    assert!(site.lab.guideway(1, &expose).expect("a service").contains("yes (NAT)"));
    let peer = || {
        let mut client = program::command("mariadb");
        client.args([
            "--no-defaults",
            "--user=app",
            "--password=guideway",
            "--skip-column-names",
        ]);
        program::run(
            client
                .args([format!("--host={address}"), format!("--port={port}")])
                .args(["--execute", "select user()"]),
        )
    };
    assert_eq!(peer().expect("a login").trim(), format!("app@{address}"));
    wait::until("a monitor gets the source address blocked", || {
        let from = SocketAddr::new(site.lab.v4(OUTSIDE), 0);
        let (mut monitor, mut greeting) = (
            traffic::connect_from(SocketAddr::new(address, port), from).expect("a connection"),
            [0; 200],
        );
        let length = monitor.read(&mut greeting).expect("a greeting");
        let greeting = String::from_utf8_lossy(&greeting[..length]);
        greeting
            .contains("is blocked")
            .then_some(())
            .ok_or_else(|| greeting.into_owned())
    });
    let proxied = wait::until("clients log in again", peer);
    assert!(
        NODES
            .iter()
            .any(|node| proxied.trim() == format!("app@{}", site.lab.v4(*node))),
        "{proxied}"
    );
    site.wait_for_status("run FLUSH HOSTS", true);
    server.sql("flush hosts").expect("flushed");
    wait::until_equal("NAT again", &Ok(format!("app@{address}\n")), peer);
}
