//! ICMP errors, path MTUs and unanswered ARP and NDP, with both drivers and both address families.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.

#[path = "bed/bed.rs"]
mod bed;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU16, Ordering};

use bed::datagrams::{answers, client, client_on, exactly, listener};
use bed::first_choice::FirstChoice;
use bed::network::{Family, Network};
use bed::recorder::recorded;
use bed::{DRIVERS, TestBed, dial, eventually, plans, read_to_end};
use guideway_dataplane::{Config, Driver};
use guideway_maglev::Target;
use guideway_netns::Namespace;
use guideway_plan::diagnosis::Cause;
use guideway_plan::plan::{ClientSettings, UdpSettings};

/// Fits an MTU of 1500 in both families, and one of 1400 in neither.
const LARGE: [u8; 1450] = [7; 1450];

#[test]
fn request_goes_to_the_next_endpoint_after_any_icmp_error() {
    in_every_setup(|setup| {
        for dead in setup.dead_endpoints() {
            let live = setup.host_socket();
            let relay = setup.relay(&[dead, address(&live)], false);
            let client = relay.first.client_from(|| setup.node_socket());
            client.send_to(b"request", relay.address).expect("send");
            assert_eq!(receive(&live).0, b"request", "after {dead}");
            relay.wait_for("icmp_errors_total", &format!("endpoint={dead}"), 1);
            assert_eq!(relay.metric("datagrams_dropped_total", ""), 0.0);
        }
    });
}

#[test]
fn one_way_flow_leaves_a_dead_endpoint_and_counts_the_loss() {
    in_every_setup(|setup| {
        for dead in setup.dead_endpoints() {
            let live = setup.host_socket();
            let relay = setup.relay(&[dead, address(&live)], true);
            let client = relay.first.client_from(|| setup.node_socket());
            client.send_to(b"lost", relay.address).expect("send");
            relay.wait_for("datagrams_dropped_total", "reason=refused", 1);
            client.send_to(b"next", relay.address).expect("send");
            assert_eq!(receive(&live).0, b"next", "after {dead}");
            let counts = relay
                .bed
                .plane
                .failure_counts()
                .into_values()
                .next()
                .expect("one route");
            let last = counts.endpoints[Cause::DatagramsRefused.index()];
            assert_eq!((counts.one_way_refused, last), (1, Some(dead)));
        }
    });
}

#[test]
fn answered_flow_leaves_dead_endpoint() {
    in_every_setup(|setup| {
        let (first, second) = (setup.neighbor_socket(50), setup.host_socket());
        let relay = setup.relay(&[address(&first), address(&second)], false);
        let client = relay.first.client_from(|| setup.node_socket());
        client.send_to(b"request", relay.address).expect("send");
        first.send_to(b"reply", receive(&first).1).expect("send");
        assert_eq!(receive(&client).0, b"reply");
        setup.switch_off(&first);
        setup.give_up_neighbors_soon();
        for lost in 1..=3 {
            client.send_to(b"lost", relay.address).expect("send");
            relay.wait_for("datagrams_dropped_total", "reason=refused", lost);
        }
        client.send_to(b"next", relay.address).expect("send");
        assert_eq!(receive(&second).0, b"next");
    });
}

#[test]
fn low_mtu_keeps_flow_and_counts_losses() {
    in_every_setup(|setup| {
        let (far, near) = (setup.host_socket(), setup.node_socket());
        let relay = setup.relay(&[address(&far), address(&near)], false);
        let client = relay.first.client_from(|| setup.node_socket());
        if setup.family == Family::V6 {
            // No IPv6 router fragments: the first datagram pays for learning the MTU.
            client.send_to(&LARGE, relay.address).expect("send");
            relay.wait_for("datagrams_dropped_total", "reason=too_long", 1);
        }
        // In a burst, so that some are sent with segmentation offload.
        for _ in 0..10 {
            client.send_to(&LARGE, relay.address).expect("send");
        }
        for _ in 0..10 {
            assert_eq!(receive(&far).0, LARGE);
        }
        assert_eq!(relay.metric("redispatches_total", ""), 0.0);
    });
}

#[test]
fn large_replies_cross_low_mtu_path() {
    in_every_setup(|setup| {
        let (endpoint, client) = (setup.node_socket(), setup.host_socket());
        let relay = setup.relay(&[address(&endpoint)], false);
        client.send_to(b"request", relay.address).expect("send");
        let (_, flow) = receive(&endpoint);
        if setup.family == Family::V6 {
            // The first pays for learning the MTU, which the node knows when a later one has arrived.
            endpoint.send_to(&LARGE, flow).expect("send");
            endpoint.send_to(b"", flow).expect("send");
            assert_eq!(receive(&client).0, b"");
        }
        endpoint.send_to(&LARGE, flow).expect("send");
        assert_eq!(receive(&client).0, LARGE);
    });
}

#[test]
fn dead_clients_do_not_block_replies() {
    in_every_setup(|setup| {
        let endpoint = setup.node_socket();
        let relay = setup.relay(&[address(&endpoint)], false);
        let clients = [50, 51, 52].map(|host| setup.neighbor_socket(host));
        let [live, dead @ ..] = clients.each_ref().map(|client| {
            client.send_to(b"subscribe", relay.address).expect("send");
            receive(&endpoint).1
        });
        clients[1..].iter().for_each(|client| setup.switch_off(client));
        // With so long a queue, two neighbors fill a send buffer of any size, as many would otherwise.
        setup.set_neighbor_option("unres_qlen_bytes", 64 << 20);
        setup.set_neighbor_option("mcast_solicit", 1000);
        for number in 0..600_u16 {
            for flow in dead.iter().cycle().take(8) {
                endpoint.send_to(&LARGE, flow).expect("send");
            }
            endpoint.send_to(&number.to_be_bytes(), live).expect("send");
            assert_eq!(receive(&clients[0]).0, number.to_be_bytes());
        }
        eventually("the dropped replies to be counted", || {
            let dropped = relay.metric("datagrams_dropped_total", "reason=no_room");
            if dropped > 0.0 { Ok(()) } else { Err(dropped) }
        });
    });
}

#[test]
fn disabled_ipv6_is_diagnosed_as_unreachable_and_not_as_port_exhaustion() {
    let namespace = Namespace::new();
    namespace.run("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6");
    for driver in DRIVERS {
        namespace.within(|| {
            let shares = [plans::endpoint((Ipv6Addr::LOCALHOST, next_port()).into())];
            let [tcp, udp] = [(); 2].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, next_port())));
            let listeners = [plans::exactly(tcp), exactly(udp)].map(|key| plans::listener(key, Some(&shares)));
            let bed = TestBed::start(bed::config(driver));
            bed.activate(plans::plan(1, &listeners));
            bed.wait_bound();
            assert_eq!(read_to_end(&dial(tcp)).0, b"");
            assert!(!answers(&client(), udp));
            eventually("both failures to be counted", || {
                let causes = [Cause::ConnectUnreachable, Cause::NoLocalPort];
                let counts = bed.plane.failure_counts().into_values();
                let seen: Vec<_> = counts
                    .map(|counts| causes.map(|cause| counts.seen[cause.index()]))
                    .collect();
                (seen == [[1, 0]; 2]).then_some(()).ok_or(format!("{seen:?}"))
            });
        });
    }
}

struct Setup {
    driver: Driver,
    family: Family,
    network: Network,
}

/// A data plane with one UDP listener.
struct Relay {
    bed: TestBed,
    address: SocketAddr,
    /// Makes clients that go to the first endpoint, and to the second only by redispatch.
    first: FirstChoice,
}

/// Runs a test with each driver and family at once, in networks of their own. A failure names its thread, and so both.
fn in_every_setup(test: impl Fn(&Setup) + Sync) {
    recorded();
    std::thread::scope(|scope| {
        for driver in DRIVERS {
            for family in [Family::V4, Family::V6] {
                let test = &test;
                let run = move || {
                    let network = Network::new(family);
                    test(&Setup {
                        driver,
                        family,
                        network,
                    });
                };
                let thread = std::thread::Builder::new().name(format!("{driver:?}, {family:?}"));
                thread.spawn_scoped(scope, run).expect("a thread");
            }
        }
    });
}

impl Setup {
    /// A relay with one thread, so that all flows share a listener socket.
    fn relay(&self, endpoints: &[SocketAddr], one_way: bool) -> Relay {
        let address = SocketAddr::new(self.family.address(1, 1), next_port());
        let targets = endpoints.iter().map(|endpoint| Target::Endpoint(*endpoint));
        let shares: Vec<plans::Share> = targets.zip([1_000_000, 1]).collect();
        let udp = UdpSettings {
            one_way,
            ..UdpSettings::default()
        };
        let config = Config {
            threads: NonZeroUsize::MIN,
            ..bed::config(self.driver)
        };
        let bed = self.network.node.within(|| TestBed::start(config));
        let listener = listener(exactly(address), Some(&shares), &ClientSettings::default(), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let first = FirstChoice::new(&shares, address);
        Relay { bed, address, first }
    }

    /// One for each way in which an endpoint is gone: the router rejects, or nobody answers ARP or NDP.
    fn dead_endpoints(&self) -> Vec<SocketAddr> {
        let mut script =
            "nft add table inet t; nft add chain inet t c '{ type filter hook forward priority 0; }'".to_owned();
        let mut dead = Vec::new();
        for error in ["port-unreachable", "admin-prohibited", "host-unreachable", "no-route"] {
            let port = next_port();
            script += &format!("\nnft add rule inet t c udp dport {port} reject with icmpx {error}");
            dead.push(SocketAddr::new(self.family.address(2, 2), port));
        }
        self.network.router.run(&script);
        self.give_up_neighbors_soon();
        dead.push(SocketAddr::new(self.family.address(1, 99), next_port()));
        dead
    }

    fn node_socket(&self) -> UdpSocket {
        self.network.node.within(|| client_on(self.family.address(1, 1)))
    }

    fn host_socket(&self) -> UdpSocket {
        self.network.host.within(|| client_on(self.family.address(2, 2)))
    }

    /// On the node's link, with an address of its own.
    fn neighbor_socket(&self, host: u8) -> UdpSocket {
        let (address, router) = (self.family.address(1, host), &self.network.router);
        router.run(&format!("ip address add {address} dev net1"));
        router.within(|| eventually("the address to be usable", || UdpSocket::bind((address, 0)).map(drop)));
        router.within(|| client_on(address))
    }

    fn switch_off(&self, neighbor: &UdpSocket) {
        let ip = address(neighbor).ip();
        let length = if ip.is_ipv4() { 32 } else { 128 };
        let Network { router, node, .. } = &self.network;
        router.run(&format!("ip address delete {ip}/{length} dev net1"));
        node.run(&format!("ip neighbor flush to {ip}"));
    }

    /// After 0.3 s, and not after 3 s.
    fn give_up_neighbors_soon(&self) {
        self.set_neighbor_option("retrans_time_ms", 100);
    }

    fn set_neighbor_option(&self, name: &str, value: u32) {
        let script = format!("for file in /proc/sys/net/ipv?/neigh/net1/{name}; do echo {value} >$file; done");
        self.network.node.run(&script);
    }
}

impl Relay {
    /// The sum of a metric over this relay's series whose labels contain `label`.
    fn metric(&self, name: &str, label: &str) -> f64 {
        let mut values = recorded().values(&format!("route=test/route-{}", self.address.port()));
        values.retain(|series, _| series.starts_with(name) && series.contains(label));
        values.values().sum()
    }

    fn wait_for(&self, name: &str, label: &str, expected: u8) {
        eventually(&format!("{name} with {label} to be {expected}"), || {
            let found = self.metric(name, label);
            if found == f64::from(expected) {
                Ok(())
            } else {
                Err(found)
            }
        });
    }
}

/// Every port is free in a new namespace. Metrics are distinguished by it, so none is given twice.
fn next_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(10_000);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn address(socket: &UdpSocket) -> SocketAddr {
    socket.local_addr().expect("an address")
}

#[track_caller]
fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut bytes = [0; 2000];
    let (length, from) = socket.recv_from(&mut bytes).expect("a datagram in time");
    (bytes[..length].to_vec(), from)
}
