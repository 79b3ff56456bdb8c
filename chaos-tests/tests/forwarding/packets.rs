//! Promise: forwarded packets have correct checksums with and without offload, fragmented UDP passes, and path MTU discovery works in
//! both directions.
//!
//! Needs root, which makes network namespaces, and the tools: ethtool, ip.

use std::io::Write;
use std::net::{IpAddr, Ipv6Addr};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, REMOTE, Site, UNCONFIGURED};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::servers::{BULK, SMALL};

const ROUTER: u8 = UNCONFIGURED;
const SMALL_MTU: u16 = 1300;

pub(crate) fn checksums_fragments_and_path_mtu_discovery_work(site: &mut Site) {
    add_router(site);
    bulk_and_fragments(site);
    // The nodes now complete the partial checksums that they receive.
    site.disable_offload(NODES);
    bulk_and_fragments(site);
    // They now update complete checksums.
    site.disable_offload(OUTSIDE..=REMOTE);
    bulk_and_fragments(site);
    for number in 1..=REMOTE {
        site.lab.must(number, "ethtool -K eth0 tx on; ethtool -K eth1 tx on");
    }
    path_mtu_discovery(site);
}

fn bulk_and_fragments(site: &Site) {
    for mode in Mode::FORWARDED {
        let [tcp, udp] = ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, mode));
        for family in FAMILIES {
            let (mut connection, mut flow) = (tcp.connect(family), udp.flow(family));
            for bytes in [1, SMALL.bytes, 1401, 4001, BULK.bytes] {
                connection.assert_echoes(bytes);
                flow.assert_kept(bytes);
            }
            connection.close().expect("an orderly close");
        }
    }
}

/// The addresses of a box in the network behind the router.
pub(crate) fn remote(number: u8) -> [IpAddr; 2] {
    [
        IpAddr::from([198, 51, 100, number]),
        Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, number.into()).into(),
    ]
}

/// Puts [`REMOTE`] behind a router whose routes have a small MTU. All interfaces keep theirs, so the MSS does not reveal it.
pub(crate) fn add_router(site: &Site) {
    let (lab, [v4, v6]) = (&site.lab, ["198.51.100.0/24", "2001:db8:1::/64"]);
    for number in [ROUTER, REMOTE] {
        let [own_v4, own_v6] = remote(number);
        lab.must(
            number,
            &format!("ip addr add {own_v4}/24 dev eth1; ip addr add {own_v6}/64 dev eth1 nodad"),
        );
    }
    lab.must(
        ROUTER,
        "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding",
    );
    for route in [
        format!("replace {}/24 dev eth0", lab.v4(0)),
        format!("add {}/64 dev eth0 metric 1", lab.v6(0)),
        format!("replace {v4} dev eth1"),
        format!("add {v6} dev eth1 metric 1"),
    ] {
        lab.boxes().ip(ROUTER, &format!("route {route} mtu lock {SMALL_MTU}"));
    }
    lab.boxes().ip(REMOTE, "link set eth0 down");
    for (network, family) in [v4, v6].into_iter().zip(FAMILIES) {
        lab.boxes()
            .ip(REMOTE, &format!("route add default via {}", remote(ROUTER)[family]));
        for number in NODES.into_iter().chain(ENDPOINTS) {
            lab.boxes().ip(
                number,
                &format!("route add {network} via {}", site.host(ROUTER)[family]),
            );
        }
    }
}

/// The router's ICMP error goes to a node, which must pass it to the sender unless that is an endpoint of NAT.
fn path_mtu_discovery(site: &Site) {
    let downloads = Mode::FORWARDED.map(|mode| Route::served(site, "TCP", mode));
    let mut upload = Route::without_servers(site, "TCP", Mode::Nat);
    let _server = upload.start_server(site, REMOTE, upload.port);
    upload.endpoints = remote(REMOTE).map(|address| (address, 1)).into();
    upload.serve(site);
    let assert_learned = |sender: u8, destination: IpAddr, is_expected: bool| {
        let route = site.lab.boxes().ip(sender, &format!("route get {destination}"));
        assert_eq!(
            route.contains(&format!("mtu {SMALL_MTU}")),
            is_expected,
            "box {sender}: {route}"
        );
    };
    for family in FAMILIES {
        // All are opened first: a host that has learned the path MTU announces a smaller MSS.
        let mut sending = upload.connect(family);
        let receiving = downloads.each_ref().map(|route| {
            wait::until(&format!("a remote client reaches {}", route.name), || {
                let opened = site.lab.inside(REMOTE, || {
                    Connection::open(route.target(family), remote(REMOTE)[family])
                });
                opened.map_err(|error| error.to_string())
            })
        });
        for mut connection in receiving {
            connection.stream.write_all(&[BULK.command]).expect("a request");
            for number in 0..3 {
                clients::receive(&mut connection.stream, number, BULK.bytes)
                    .unwrap_or_else(|error| panic!("{connection:?}: {error}"));
            }
            let peer = connection.greeting.peer.ip();
            assert_learned(connection.greeting.endpoint, peer, Mode::of(peer) == Mode::DirectReturn);
        }
        sending.assert_echoes(BULK.bytes);
        assert_learned(OUTSIDE, site.addresses[family], true);
    }
}
