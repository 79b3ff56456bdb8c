//! Edits of a single writer's objects neither close nor release its connections.

use guideway_chaos_tests::lab::arrivals::Arrivals;
use guideway_chaos_tests::lab::site::{IPV4, Site};
use guideway_chaos_tests::workload::clients;
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

use super::data_paths::{FIRST, SECOND, connect_old_clients, objects, routes, switch_over};
use super::{guideway, wait_for_writer};

fn apply(site: &Site, flags: &str, objects: &[Value]) -> Result<String, String> {
    let text = manifest::stream(objects);
    guideway(
        site,
        &format!("apply --wait {flags} -f -"),
        &format!("<<'END'\n{text}\nEND"),
    )
}

/// The old connections pass through an upgrade in place too.
pub(crate) fn renamed_objects_keep_their_connections_fenced(site: &mut Site) {
    let mut routes = routes(site);
    let mut connections = connect_old_clients(site, 2, &routes);
    let mut renamed = Vec::new();
    for route in &mut routes {
        let (gateway, old) = (objects(site, route).swap_remove(1), route.name.clone());
        route.name.push_str("-renamed");
        let mut objects = objects(site, route);
        objects[1] = gateway;
        objects[2]["spec"]["parentRefs"] = json!([{"name": old}]);
        renamed.extend(objects);
    }
    apply(site, "--prune --namespace default", &renamed).expect("a rename");
    site.lab.upgrade(2);
    connections[0].assert_echoes(64);

    let arrivals = Arrivals::start(&site.lab, &Vec::from_iter(routes.iter().map(|route| route.port)));
    for (route, old) in routes.iter().zip(&mut connections) {
        switch_over(site, route, "").expect("a switchover");
        assert!(clients::echo(&mut old.stream, 1, 64).is_err(), "{}", route.name);
        route.connect_to(IPV4, SECOND).assert_echoes(64);
        let runs = wait::until("the capture", || {
            let runs = arrivals.runs(route.port);
            runs.last().is_some().then_some(runs).ok_or_else(String::new)
        });
        assert!(
            runs.iter().all(|run| run.endpoint == SECOND),
            "{}: {runs:?}",
            route.name
        );
    }
}

pub(crate) fn second_route_with_its_own_check_closes_no_connection(site: &mut Site) {
    let routes = routes(site);
    let (first, port) = (&routes[0], site.ports());
    let mut connection = first.connect_to(IPV4, FIRST);
    let second = |checked: u16| {
        let check =
            json!({"healthCheck": {"active": {"type": "TCP", "timeout": "4s", "overrides": {"port": checked}}}});
        let mut gateway = manifest::gateway("second", &[("main", port)]);
        gateway["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
        let route = manifest::tcp_route_to_backend("second", "second", "main", &first.name);
        let policy = manifest::backend_traffic_policy("second", "TCPRoute", "second", check);
        apply(site, "", &[gateway, route, policy])
    };
    second(routes[1].port).expect("the writer passes the check");
    let failure = second(port).expect_err("nothing listens on this port");
    assert!(failure.contains("fails this route's health check"), "{failure}");
    connection.assert_echoes(64);
    assert_eq!(wait_for_writer(site, 1, &first.name, |_| true), (FIRST, 1));
}
