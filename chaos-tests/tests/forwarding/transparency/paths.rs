//! Distance, path MTU and reordering.

use std::io::Write;
use std::net::SocketAddr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::routed::{Client, Link};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::{BULK, block};
use serde_json::json;
use socket2::{Domain, Protocol, Socket, Type};

use crate::forwarding::quic::fixture::{QUIC, expose};
use crate::tls::quic::http3;

const FILE_BYTES: usize = 24 << 20;

pub(crate) fn far_connection_is_handed_over_once_it_is_old_and_quiet(site: &Site) {
    let [far, ..] = site.routed_clients();
    let route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    route.serve(site);
    let [mut busy, mut quiet] = FAMILIES.map(|family| far.connect(site, &route, family).expect("a connection"));
    busy.stream.write_all(&[BULK.command]).expect("a request");
    let (mut blocks, mut has_waited) = (0.., false);
    let survival = |client| route.session(site, client)["status"]["survival"].take();
    wait::until("the quiet connection is handed over", || {
        for number in blocks.by_ref().take(5) {
            clients::receive(&mut busy.stream, number, BULK.bytes).expect("a download");
        }
        let session = route.session(site, quiet.client);
        has_waited |= session["status"]["survival"].to_string().contains("far away");
        (session["spec"]["forwarding"] == "NAT")
            .then_some(())
            .ok_or_else(|| session.to_string())
    });
    assert!(has_waited);
    assert!(
        survival(busy.client).to_string().contains("far away"),
        "{}",
        survival(busy.client)
    );
    quiet.assert_echoes(BULK.bytes);
}

pub(crate) fn proxy_paces_only_a_far_client(site: &mut Site) {
    let [far, ..] = site.routed_clients();
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    // The client never reads the echo, so the proxy's socket fills up. Returns what `ss` shows of that socket.
    let send_until = |client: Client, what: &str, is_reached: fn(&str) -> bool| {
        let mut connection = client.connect(site, &route, IPV4).expect("a connection");
        connection.stream.set_nonblocking(true).expect("an option");
        let list = format!("ss -Htni 'sport = :{} and dst {}'", route.port, connection.client);
        wait::until(what, || {
            while connection.stream.write(&[0; 65_536]).is_ok() {}
            let socket = NODES.map(|node| site.lab.must(node, &list)).concat();
            if is_reached(&socket) { Ok(socket) } else { Err(socket) }
        })
    };
    // A maximum pacing rate follows the current one after a slash.
    let is_paced = |socket: &str| socket.contains("bps/");
    let is_blocked = |socket: &str| socket.contains("backoff:") && socket.contains("notsent:");
    send_until(far, "the far client is paced", is_paced);
    let near = send_until(
        site.client(Link::Near),
        "the near client's window is closed",
        is_blocked,
    );
    assert!(!is_paced(&near), "{near}");
}

pub(crate) fn handshake_of_the_proxy_outlasts_a_change_of_mode(site: &Site) {
    let [far, ..] = site.routed_clients();
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    let (target, port) = (route.target(IPV4), route.port);
    let nft = |commands: &str| site.lab.must(OUTSIDE, &format!("nft '{commands}'"));
    nft(&format!(
        "add table ip late; add chain ip late forward {{ type filter hook forward priority 0; }}; add counter ip late syns; \
         add rule ip late forward tcp dport {port} counter name syns; add rule ip late forward tcp sport {port} drop"
    ));
    let wait_for_syn = || {
        wait::until_equal("a SYN", &false, || {
            nft("list counter ip late syns").contains("packets 0")
        })
    };
    std::thread::scope(|scope| {
        let opening = scope.spawn(|| {
            site.lab
                .inside(far.number, || Connection::open(target, far.addresses[IPV4]))
        });
        wait_for_syn();
        route.mode = Mode::Nat;
        route.serve(site);
        nft("reset counter ip late syns");
        wait_for_syn();
        nft("delete table ip late");
        let connection = opening.join().expect("no panic").expect("a connection");
        assert_eq!(Mode::of(connection.greeting.peer.ip()), Mode::Proxy);
    });
}

pub(crate) fn narrow_client_affects_no_other(site: &mut Site) {
    let ([_, narrow, ..], near) = (site.routed_clients(), site.client(Link::Near));
    let tcp = Route::served(site, "TCP", Mode::Nat);
    let sni = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    sni.serve(site);
    site.gather_on(1);
    let folder = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::make(folder.path(), "example.test");
    let content: Vec<u8> = (0_u32..).flat_map(u32::to_be_bytes).take(FILE_BYTES).collect();
    std::fs::write(folder.path().join("file"), &content).expect("written");
    let addresses = site.addresses;
    for family in FAMILIES {
        site.addresses = [addresses[family]; 2];
        let (site, port) = (&*site, site.ports());
        let endpoint = SocketAddr::new(site.backend_host(ENDPOINTS[0])[family], port);
        let _server = site
            .lab
            .inside(ENDPOINTS[0], || http3::serve(endpoint, &certificate, folder.path()));
        let policy = json!({"forwarding": {"mode": "NAT"}});
        let route = expose(site, (QUIC, port), &[("localhost", &[endpoint])], &policy);
        (site.lab.api(1)).wait_parent_condition(&route, "guideway.dev/SurvivesNodeLoss", "True", "NAT");
        let handovers = site.sample(&[1], "guideway_dataplane_kernel_handovers_total", &[]);
        let downloads = [near, narrow].map(|Client { number, .. }| {
            let saved = tempfile::tempdir().expect("a directory");
            let listener = SocketAddr::new(addresses[family], port);
            (
                site.lab.inside(number, || http3::download(listener, saved.path())),
                saved,
            )
        });
        let mut connections = [&tcp, &sni].map(|route| narrow.connect(site, route, family).expect("a connection"));
        sni.handed_over(site, connections[1].client);
        connections
            .iter_mut()
            .for_each(|connection| connection.assert_echoes(BULK.bytes));
        for (mut client, saved) in downloads {
            client.wait();
            assert!(
                std::fs::read(saved.path().join("file")).is_ok_and(|file| file == content),
                "{}",
                client.tail()
            );
        }
        site.wait_sample(&[1], "guideway_dataplane_kernel_handovers_total", &[], handovers + 2.0);

        let mut others = [(); 4].map(|()| sni.connect(family));
        others
            .iter()
            .for_each(|other| drop(sni.handed_over(site, other.client)));
        for number in ENDPOINTS {
            let path = site.lab.boxes().ip(number, &format!("route get {}", addresses[family]));
            assert!(!path.contains("mtu"), "box {number}: {path}");
        }
        // The next node knows the path MTU, or learns it again.
        site.lab.move_to(addresses[family], 2);
        connections
            .iter_mut()
            .chain(&mut others)
            .for_each(|connection| connection.assert_echoes(BULK.bytes));
    }
    site.wait_sample(&NODES, "guideway_forwarding_packets_split_total", &[], 1.0);
}

pub(crate) fn fragments_may_arrive_in_any_order(site: &mut Site) {
    const PART: usize = 1200;
    let route = Route::served(site, "UDP", Mode::Nat);
    let raw = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(255))).expect("a raw socket");
    let (payload, server) = (block(1, 3 * PART - 8), route.target(0));
    for (id, order) in [[2, 1, 0], [1, 0, 2], [2, 0, 1]].into_iter().enumerate() {
        let socket = std::net::UdpSocket::bind((site.lab.v4(OUTSIDE), 0)).expect("a free port");
        socket.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
        let word = |number: usize| u16::try_from(number).expect("16 bits").to_be_bytes();
        let header = [
            socket.local_addr().expect("bound").port().into(),
            server.port().into(),
            3 * PART,
            0,
        ]
        .map(word);
        let datagram = [header.as_flattened(), payload].concat();
        let std::net::IpAddr::V4(to) = server.ip() else {
            unreachable!("the first family is IPv4")
        };
        for part in order {
            // The kernel fills in the length and the checksum.
            let ip = [
                0x4500,
                0,
                1 + id,
                usize::from(part < 2) << 13 | (part * PART / 8),
                0x4011,
                0,
            ]
            .map(word);
            let packet = [
                ip.as_flattened(),
                &site.lab.boxes().host(OUTSIDE).octets(),
                &to.octets(),
                &datagram[part * PART..][..PART],
            ];
            raw.send_to(&packet.concat(), &server.into()).expect("sent");
        }
        let mut reply = vec![0; 4 * PART];
        let length = socket
            .recv(&mut reply)
            .unwrap_or_else(|error| panic!("{order:?}: {error}"));
        assert!(reply[..length].ends_with(payload), "{order:?}");
    }
}
