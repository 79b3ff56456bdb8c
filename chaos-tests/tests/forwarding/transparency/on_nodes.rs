//! Clients and servers on the nodes themselves.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::workload::clients::{self, Connection, Flow};
use guideway_chaos_tests::workload::servers::{BULK, Greeting, Server};
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

use crate::forwarding::auto::wait_for_mode;

pub(crate) fn clients_on_the_nodes_survive_a_move_or_are_reset(site: &mut Site) {
    let mut proxied = Route::new(site, "TCP", Mode::Proxy);
    proxied.inherits_mode = false;
    proxied.serve(site);
    let routes = [Route::served(site, "TCP", Mode::Nat), proxied];
    site.gather_on(1);
    wait_for_mode(site, &routes[0], Mode::Nat, "");
    let (mut kept, mut looped) = (Vec::new(), Vec::new());
    for (route, family) in routes.iter().flat_map(|route| FAMILIES.map(|family| (route, family))) {
        for node in NODES {
            let connection = site
                .lab
                .inside(node, || Connection::open(route.target(family), site.host(node)[family]));
            kept.push(connection.expect("a connection"));
        }
        // The host chooses the source.
        let mut stream = site
            .lab
            .inside(1, || TcpStream::connect(route.target(family)))
            .expect("a connection");
        stream.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
        Greeting::read(&mut stream).expect("a greeting");
        looped.push(stream);
    }
    for node in [2, 3] {
        site.gather_on(node);
        kept.iter_mut()
            .for_each(|connection| connection.assert_echoes(BULK.bytes));
    }
    for mut stream in looped {
        let source = stream.local_addr().expect("bound");
        match source.is_ipv4() {
            true => {
                let error = stream.peek(&mut [0]).expect_err("it has ended").kind();
                assert!(
                    matches!(error, ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset),
                    "{error}"
                );
            }
            false => clients::echo(&mut stream, 1, BULK.bytes).unwrap_or_else(|error| panic!("{source}: {error}")),
        }
    }
}

pub(crate) fn wildcard_server_shares_its_port_with_the_floating_address(site: &mut Site) {
    let start = |route: &Route, node| {
        site.lab.inside(node, || match route.protocol {
            "UDP" => Server::udp(node, route.port, &[Ipv6Addr::UNSPECIFIED.into()]),
            _ => Server::tcp(node, route.port),
        })
    };
    let routes = ["TCP", "UDP"].map(|protocol| {
        let mut route = Route::without_servers(site, protocol, Mode::Nat);
        route.set_weights(site, &[(1, 1), (2, 1)]);
        // Node 1 has its server first, and node 2 the listener. The server of node 3 is no endpoint.
        route.servers.extend([1, 3].map(|node| (node, start(&route, node))));
        site.lab.api(1).apply(&route.gateway());
        let sockets = || site.lab.must(2, &format!("ss -Hltun sport = {}", route.port));
        wait::until_equal("node 2 binds the port", &false, || sockets().is_empty());
        route.apply(site);
        wait::until_equal("node 2 frees the port", &String::new(), sockets);
        site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
        route.servers.insert(2, start(&route, 2));
        route
    });
    let mut load = Load::new(Duration::from_secs(30));
    for holder in NODES {
        site.gather_on(holder);
        routes.iter().for_each(|route| route.serve(site));
        load.add(&routes, 8);
        load.assert_progress(&format!("with the address on node {holder}"));
        for (family, number) in FAMILIES.into_iter().flat_map(|family| NODES.map(|node| (family, node))) {
            let (own, [tcp, udp]) = (site.host(number)[family], &routes);
            let mut connection = site
                .lab
                .inside(number, || Connection::open(tcp.target(family), own))
                .expect("a connection");
            connection.assert_echoes(BULK.bytes);
            let flow = site
                .lab
                .inside(number, || Flow::open(udp.target(family), own))
                .expect("a reply");
            for greeting in [connection.greeting, flow.greeting] {
                assert!(
                    greeting.endpoint < 3 && greeting.peer.ip() != own,
                    "{greeting:?} for {own} on node {holder}"
                );
            }
            let direct = Connection::open(SocketAddr::new(own, tcp.port), site.host(OUTSIDE)[family])
                .expect("the host's server");
            assert_eq!(
                (direct.greeting.endpoint, direct.greeting.peer),
                (number, direct.client)
            );
        }
    }
    load.finish();
    site.wait_for_status("No listener has a problem", true);
}

/// It leaves the nodes and the outside box another interface. Linux drops all IPv4 packets on one without an address if `rp_filter` is on,
/// and the address's status says so.
pub(crate) fn pool_interface_needs_no_address(site: &mut Site) {
    let (boxes, address, client) = (
        site.lab.boxes(),
        IpAddr::from([172, 31, 0, 220]),
        IpAddr::from([172, 31, 0, 4]),
    );
    boxes.on_switch("ip link add bare up type bridge");
    for number in NODES.into_iter().chain([OUTSIDE]) {
        boxes.connect(number, "eth3", ("bare", &format!("bare{number}")));
        let command = if number == OUTSIDE {
            format!("address add {client}/24 dev eth3")
        } else {
            format!("route add 172.31.0.0/24 via {}", site.lab.v4(OUTSIDE))
        };
        site.lab.must(
            number,
            &format!("cd /proc/sys/net; echo 1 >ipv6/conf/eth3/disable_ipv6; echo 0 | tee ipv4/conf/{{all,eth0,eth3}}/rp_filter; ip {command}"),
        );
    }
    let fields = json!({"interface": "eth3", "defaultForwardingMode": "Auto"});
    site.lab
        .api(1)
        .apply(&manifest::address_pool("bare", &[address.to_string()], fields));
    site.add_sources();
    let route = Route::new(site, "TCP", Mode::Nat);
    let mut objects = route.objects();
    objects[1]["spec"]["addresses"] = json!([{"value": address}]);
    site.lab.api(1).apply_together(&objects);
    site.lab.move_to(address, 1);
    let open = || Connection::open(SocketAddr::new(address, route.port), client).map_err(|error| error.to_string());
    let forwarded = || {
        open().and_then(|open| {
            (Mode::of(open.greeting.peer.ip()) == Mode::Nat)
                .then_some(open)
                .ok_or(String::new())
        })
    };
    let mut connections = Vec::from([(); 10].map(|()| wait::until("a forwarded connection", forwarded)));
    // Linux deletes the IPv4 routes of an interface with its last address.
    for has_own_route in [false, true] {
        for node in NODES.into_iter().filter(|_| has_own_route) {
            site.lab.boxes().ip(node, "route replace 172.31.0.0/24 dev eth3");
        }
        for node in [2, 3, 1] {
            site.lab.move_to(address, node);
            connections.push(forwarded().expect("a forwarded connection"));
            connections
                .iter_mut()
                .for_each(|connection| connection.assert_echoes(BULK.bytes));
        }
    }
    let addresses = || site.lab.must(1, "ip -4 -o address show dev eth3");
    assert!(addresses().contains("127.103.119.1"), "{}", addresses());
    site.lab.boxes().ip(1, "address add 172.31.0.1/24 dev eth3");
    wait::until("the interface's own address replaces the anchor", || {
        (!addresses().contains("127.103.119.1"))
            .then_some(())
            .ok_or_else(addresses)
    });
    connections[0].assert_echoes(BULK.bytes);
}
