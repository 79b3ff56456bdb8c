//! A flood on one namespace's listener evicts nothing that another namespace needs from the program's caches.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_accounting::handover::quic::QuicPath;
use guideway_accounting::handover::{HandoverError, KernelForwarding};
use guideway_plan::Plan;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::{ClientSettings, GuardSettings, Pool, QuicSettings, Rate};
use guideway_plan::session::HandoverFailure;
use guideway_plan::values::ForwardingMode;
use metrics_exporter_prometheus::PrometheusBuilder;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

use crate::bed::frames::{IN, syn, tcp, udp};
use crate::bed::{DROP, Node, PORT, REDIRECT, SEED, host, listener, mode, pool, socket, until, vip};
use crate::packets::fragments;

/// Several times the entries of any cache.
const FLOOD: u32 = 200_000;

fn flooded() -> SocketAddr {
    SocketAddr::new(vip(true).ip(), PORT + 1)
}

fn from(number: u32, port: u16) -> SocketAddr {
    SocketAddr::from(((0x0b00_0000 + number).to_be_bytes(), port))
}

/// The program's hash is linear, so consecutive clients would miss some of its values.
fn scattered(number: u32) -> SocketAddr {
    let [.., a, b, c, d, e] = RandomState::new().hash_one(number).to_be_bytes();
    SocketAddr::from(([11, a, b, c], u16::from_be_bytes([d, e])))
}

fn nat() -> Pool {
    pool(true, &[1], mode(ForwardingMode::Nat))
}

/// An LRU map keeps each CPU's newest entries on a list of that CPU, from which a flood on another one evicts nothing.
fn stay_on_this_cpu() {
    let mut cpus = CpuSet::new();
    cpus.set(sched_getcpu());
    sched_setaffinity(None, &cpus).expect("the thread's affinity");
}

/// A node with equal listeners of two namespaces, on `vip` and `flooded`.
fn shared(protocol: Protocol, pool: fn() -> Pool, settings: &ClientSettings) -> Node {
    let listeners = [("calm", vip(true)), ("busy", flooded())].map(|(namespace, address)| {
        let socket = SocketKey {
            port: address.port(),
            ..socket(true, protocol)
        };
        listener((namespace, "main"), socket, pool(), settings.clone())
    });
    let node = Node::start(1, 4096);
    node.apply(&Plan::new(1, SEED, listeners.into()));
    stay_on_this_cpu();
    node
}

fn handing_over() -> (Node, Arc<dyn KernelForwarding>) {
    let quic = || {
        let mut pool = nat();
        pool.quic = Some(QuicSettings::default());
        pool
    };
    let node = shared(Protocol::Udp, quic, &ClientSettings::default());
    let kernel = node.forwarder.accept_handovers(|_, _, _, _| Box::new(()));
    (node, kernel.upgrade().expect("the forwarder runs"))
}

#[test]
fn a_flood_resets_no_rate_limit() {
    let metrics = PrometheusBuilder::new().install_recorder().expect("the only recorder");
    let rate = |burst| {
        Some(Rate {
            amount: 1,
            period: Duration::from_secs(3600),
            burst,
        })
    };
    // The limit of the listener keeps the flood out of the flow table; that of the client is checked first.
    let settings = ClientSettings {
        guard: GuardSettings {
            rate: rate(5),
            rate_per_client: rate(1),
            ..GuardSettings::default()
        },
        ..ClientSettings::default()
    };
    let node = shared(Protocol::Tcp, nat, &settings);
    let is_admitted = |client, listener| node.run(&syn(client, listener)).action == REDIRECT;
    assert_eq!(
        [1000, 1001].map(|port| is_admitted(from(0, port), vip(true))),
        [true, false]
    );
    assert_eq!(
        (1..FLOOD)
            .filter(|number| is_admitted(from(*number, 1000), flooded()))
            .count(),
        5
    );
    assert!(!is_admitted(from(0, 1002), vip(true)));
    let series = |namespace| format!("share_exceeded_total{{resource=\"client_rates\",namespace=\"{namespace}\"}}");
    let page = until("the flood is reported", || {
        Some(metrics.render()).filter(|page| page.contains(&series("busy")))
    });
    assert!(!page.contains(&series("calm")), "{page}");
}

#[test]
fn a_flood_orphans_no_fragment() {
    let node = shared(Protocol::Udp, nat, &ClientSettings::default());
    let parts = |to, id| fragments(&udp((from(0, 1000), to, IN), &[7; 40]), id);
    let [first, second] = parts(vip(true), 0);
    node.forward(&first);
    // A flood of flows may evict a reserved entry after 100 ms, which a test cannot time. This one has no flows.
    let unserved = SocketAddr::new(vip(true).ip(), PORT + 2);
    (1..60_000).for_each(|id| _ = node.run(&parts(unserved, id)[0]));
    assert_eq!(node.run(&parts(unserved, 1)[1]).action, DROP);
    node.forward(&second);
}

#[test]
fn a_flood_stops_no_handover_of_a_quic_flow() {
    let (node, kernel) = handing_over();
    let send = |client, to| _ = node.run(&udp((client, to, IN), &[0x40; 40]));
    let path = QuicPath {
        client: from(0, 1000),
        listener: vip(true),
        pool: nat().number,
        endpoint: SocketAddr::new(host(true, 11), 8080),
    };
    let hand_over = || {
        until("the forwarder's lock", || {
            let result = kernel.hand_over_quic(&path, SocketAddr::new(host(true, 201), 2000), Duration::from_secs(60));
            Some(result.map(drop)).filter(|result| *result != Err(HandoverError::Busy))
        })
    };
    assert_eq!(
        hand_over(),
        Err(HandoverError::Failed(HandoverFailure::PathNotSupported))
    );
    send(path.client, path.listener);
    (1..FLOOD).for_each(|number| send(scattered(number), flooded()));
    assert_eq!(hand_over(), Ok(()));
}

#[test]
fn a_flood_stops_no_handover_of_a_connection() {
    let (node, kernel) = handing_over();
    // The program notes only the segments of a socket. One that is connecting will do.
    let acknowledge = |peer: SocketAddr, local: SocketAddr| {
        let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::NONBLOCK, None);
        let socket = socket.expect("a socket");
        sockopt::set_socket_reuseaddr(&socket, true).expect("an option");
        rustix::net::bind(&socket, &local).expect("a local address");
        assert_eq!(rustix::net::connect(&socket, &peer), Err(rustix::io::Errno::INPROGRESS));
        node.run(&tcp((peer, local, IN), "", (101, Some(501)), &[]));
    };
    node.configure(&format!("ip addr add {}/32 dev eth0", vip(true).ip()));
    assert!(!kernel.has_seen(from(0, 1000), vip(true)));
    acknowledge(from(0, 1000), vip(true));
    acknowledge(from(0, 1001), vip(true));
    (1..FLOOD).for_each(|number| acknowledge(from(number, 1000), flooded()));
    // The proxy has not asked for the second before.
    assert_eq!(
        [1000, 1001].map(|port| kernel.has_seen(from(0, port), vip(true))),
        [true, false]
    );
}
