//! A forwarder in a network namespace of its own, and plans for it.

pub(crate) mod frames;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use aya::maps::MapData;
use aya::programs::{SchedClassifier, loaded_programs};
use guideway_forwarding::{
    Cluster, Config, Event, FloatingAddress, Forwarder, Member, Observer, PinMove, Reason, Report, TestRun,
};
use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
use guideway_netns::Namespace;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{
    BackendSettings, ClientSettings, EndpointPhase, Entry, Listener, ListenerName, ListenerService, OpaqueListener,
    Pool, PoolId, Route, Upstream,
};
use guideway_plan::session::{SessionRow, SessionState};
use guideway_plan::values::ForwardingMode;
use guideway_plan::values::Uid;
use guideway_plan::{NodeId, Plan};
use rustix::net::{AddressFamily, RecvFlags, SocketType, eth};

pub(crate) const SEED: Seed = Seed(*b"sixteen byte key");
pub(crate) const PASS: i32 = -1;
pub(crate) const DROP: i32 = 2;
pub(crate) const REDIRECT: i32 = 7;
pub(crate) const PORT: u16 = 5000;

/// Node `n` has the host number `n`, and the source address `200 + n`.
pub(crate) fn host(is_ipv4: bool, number: u8) -> IpAddr {
    let text = if is_ipv4 {
        format!("198.18.0.{number}")
    } else {
        format!("2001:db8::{number}")
    };
    text.parse().expect("an address")
}

pub(crate) fn vip(is_ipv4: bool) -> SocketAddr {
    SocketAddr::new(host(is_ipv4, 100), PORT)
}

/// A different client for each number.
pub(crate) fn client(is_ipv4: bool, number: u32) -> SocketAddr {
    let [a, b, c, d] = number.to_be_bytes();
    let ip = match is_ipv4 {
        true => IpAddr::from([10, a ^ b, c, d]),
        false => IpAddr::from([0x20, 1, 0xd, 0xb8, 0, 9, a, b, 1, 2, 3, 4, 5, 6, c, d]),
    };
    SocketAddr::new(ip, 30_000 + u16::from(d))
}

/// The hosts from 11 on, with these weights.
pub(crate) fn pool(is_ipv4: bool, weights: &[u64], settings: BackendSettings) -> Pool {
    let port = if settings.forwarding == ForwardingMode::Nat {
        8080
    } else {
        PORT
    };
    let target = |number| Target::Endpoint(SocketAddr::new(host(is_ipv4, number), port));
    let weighted: Vec<Weighted> = (11..)
        .zip(weights)
        .map(|(number, weight)| Weighted {
            target: target(number),
            weight: *weight,
        })
        .collect();
    let table = Table::build(TableSize::DEFAULT, SEED, &weighted).expect("a table");
    let upstream = Arc::new(Upstream {
        settings,
        ..Upstream::default()
    });
    let entries = table.targets().iter().map(|target| {
        let Target::Endpoint(address) = *target else {
            unreachable!("all are endpoints")
        };
        Entry::Endpoint {
            address,
            origin: String::new(),
            upstream: Arc::clone(&upstream),
            standing: EndpointPhase::Ready,
        }
    });
    let entries = entries.collect();
    Pool::new(
        PoolId {
            route: Uid("route".into()),
            rule: 0,
        },
        Arc::new(table),
        entries,
    )
}

pub(crate) fn mode(forwarding: ForwardingMode) -> BackendSettings {
    BackendSettings {
        forwarding,
        ..BackendSettings::default()
    }
}

pub(crate) fn socket(is_ipv4: bool, protocol: Protocol) -> SocketKey {
    SocketKey {
        protocol,
        address: BindAddress::Exactly(vip(is_ipv4).ip()),
        port: PORT,
    }
}

/// One listener.
pub(crate) fn plan(socket: SocketKey, pool: Pool, settings: ClientSettings) -> Plan {
    Plan::new(1, SEED, vec![listener(("default", "main"), socket, pool, settings)])
}

pub(crate) fn listener(
    (namespace, name): (&str, &str),
    socket: SocketKey,
    pool: Pool,
    settings: ClientSettings,
) -> Listener {
    let name = ListenerName {
        namespace: namespace.into(),
        gateway: "edge".into(),
        listener: name.into(),
    };
    let route = Some(Route {
        namespace: namespace.into(),
        name: "main".into(),
        pool: Arc::new(pool),
    });
    let service = ListenerService::Opaque(OpaqueListener {
        name,
        settings: Arc::new(settings),
        route,
    });
    Listener { socket, service }
}

/// The cluster as node `number` of two sees it. Node 1 holds all floating addresses.
pub(crate) fn cluster(number: u8) -> Cluster {
    let (other, floating) = (3 - number, |home| FloatingAddress { interface: None, home });
    let addresses = [true, false].into_iter().flat_map(|is_ipv4| {
        [(100, None), (201, Some(NodeId(1))), (202, Some(NodeId(2)))]
            .map(|(last, home)| (host(is_ipv4, last), floating(home)))
    });
    let addresses: BTreeMap<_, _> = addresses.collect();
    let peer = Member {
        address: Some(host(true, other)),
        is_live: true,
    };
    Cluster {
        own_address: Some(host(true, number)),
        peers: [(NodeId(other.into()), peer)].into(),
        held: addresses.keys().copied().filter(|_| number == 1).collect(),
        addresses,
        ..Cluster::default()
    }
}

/// Two nodes that both hold all addresses, as with BGP, and know each other.
pub(crate) fn active_active(plan: &Plan) -> [Node; 2] {
    let nodes = [1, 2].map(|number| {
        let node = Node::start(number, 4096);
        node.forwarder.set_cluster(Cluster {
            held: cluster(1).held,
            ..cluster(number)
        });
        node.apply(plan);
        node
    });
    exchange(&nodes);
    nodes
}

/// Each node pulls all that the other has.
pub(crate) fn exchange([first, second]: &[Node; 2]) {
    first.pull_from(second);
    second.pull_from(first);
}

/// Exchanges changes until one node has logged a session and neither lists any.
pub(crate) fn only_close(nodes: &[Node; 2]) -> Close {
    let closes = until("the close", || {
        exchange(nodes);
        let closes = Vec::from_iter(nodes.iter().filter_map(Node::last_close));
        (!closes.is_empty() && nodes.iter().all(|node| node.sessions().is_empty())).then_some(closes)
    });
    assert_eq!(closes.len(), 1, "{closes:?}");
    closes[0]
}

/// The reason of a close, and the bytes from the client and from the endpoint.
type Close = (Reason, u64, Option<u64>);

/// Keeps the first events, the changes to pins, and the last close.
#[derive(Default)]
struct Events(Mutex<Vec<Event>>, Mutex<Vec<PinMove>>, Mutex<Option<Close>>);

impl Observer for Events {
    fn report(&self, reports: &[Report]) {
        let mut events = self.0.lock().expect("no panic");
        let room = 10_000_usize.saturating_sub(events.len());
        events.extend(reports.iter().flat_map(|report| &report.events).take(room));
        for report in reports {
            if let (Some(&Event::Closed(reason)), [sent, replied]) = (report.events.last(), report.row.bytes) {
                *self.2.lock().expect("no panic") = Some((reason, sent, report.counts_replies.then_some(replied)));
            }
        }
    }

    fn move_pins(&self, moves: &[PinMove]) {
        self.1.lock().expect("no panic").extend(moves);
    }
}

pub(crate) struct Node {
    pub(crate) forwarder: Forwarder,
    pub(crate) id: NodeId,
    events: Arc<Events>,
    namespace: Namespace,
    /// Sees every frame that the node sends.
    wire: OwnedFd,
}

impl Node {
    /// Node `number` of two, which holds the floating addresses. Moves the calling thread into its namespace.
    pub(crate) fn start(number: u8, max_flows: u32) -> Node {
        Node::start_with(number, max_flows, |events| events)
    }

    /// `observer` gets the test's own observer, and returns the one to use.
    pub(crate) fn start_with(
        number: u8,
        max_flows: u32,
        observer: impl FnOnce(Arc<dyn Observer>) -> Arc<dyn Observer>,
    ) -> Node {
        let namespace = Namespace::new();
        namespace.enter();
        let other = 3 - number;
        let script = format!(
            "ip link add eth0 type veth peer name wire; ip link set wire addrgenmode none up; ip link set eth0 up
             ip addr add 198.18.0.{number}/24 dev eth0; ip addr add 2001:db8::{number}/64 dev eth0 nodad
             ip route add default via 198.18.0.254; ip route add default via 2001:db8::254
             for n in {other} 11 12 13 254; do for a in 198.18.0.$n 2001:db8::$n; do ip neigh add $a lladdr 02:00:00:00:00:01 dev eth0; done; done"
        );
        namespace.run(&script);
        let wire =
            rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, Some(eth::ALL)).expect("a packet socket");
        let (id, events) = (NodeId(number.into()), Arc::new(Events::default()));
        let config = Config {
            node: id,
            port: 7446,
            max_flows,
            max_tries: 16,
            idle_timeout: Duration::from_secs(3600),
            udp_idle_timeout: Duration::from_secs(600),
            udp_max_flows: u32::MAX,
            udp_max_flows_per_client: u32::MAX,
            replicates: true,
        };
        let forwarder = Forwarder::start(config, observer(events.clone())).expect("threads");
        forwarder.set_cluster(cluster(number));
        Node {
            forwarder,
            id,
            events,
            namespace,
            wire,
        }
    }

    /// Node 1 with one listener.
    pub(crate) fn serving(socket: SocketKey, pool: Pool, settings: ClientSettings) -> Node {
        let node = Node::start(1, 4096);
        node.apply(&plan(socket, pool, settings));
        node
    }

    pub(crate) fn enter(&self) {
        self.namespace.enter();
    }

    /// Runs a shell script in its namespace.
    pub(crate) fn configure(&self, script: &str) {
        self.namespace.run(script);
    }

    pub(crate) fn apply(&self, plan: &Plan) {
        self.enter();
        assert_eq!(
            self.forwarder.apply(plan),
            BTreeSet::new(),
            "{:?}",
            self.forwarder.failures()
        );
    }

    pub(crate) fn run(&self, frame: &[u8]) -> TestRun {
        self.enter();
        self.forwarder.test_run(frame).expect("the program runs")
    }

    /// The frame that the program redirects.
    #[track_caller]
    pub(crate) fn forward(&self, frame: &[u8]) -> Vec<u8> {
        let run = self.run(frame);
        assert_eq!(run.action, REDIRECT);
        run.frame
    }

    pub(crate) fn sessions(&self) -> Vec<SessionRow> {
        let mut rows = Vec::new();
        self.forwarder.visit_sessions(|row| rows.push(row));
        rows
    }

    pub(crate) fn session(&self, client: SocketAddr) -> Option<SessionRow> {
        self.sessions().into_iter().find(|row| row.client == client)
    }

    pub(crate) fn state(&self, client: SocketAddr) -> Option<SessionState> {
        self.session(client).map(|row| row.state)
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.0.lock().expect("no panic").clone()
    }

    pub(crate) fn last_close(&self) -> Option<Close> {
        *self.events.2.lock().expect("no panic")
    }

    pub(crate) fn pin_moves(&self) -> Vec<PinMove> {
        self.events.1.lock().expect("no panic").clone()
    }

    /// The ingress program. Unlike [`Node::run`], several threads can run it at once.
    pub(crate) fn program(&self) -> SchedClassifier {
        self.program_named("forward")
    }

    /// One of the programs that use the flow table.
    pub(crate) fn program_named(&self, name: &'static str) -> SchedClassifier {
        let table = self.forwarder.export().expect("an export").1.expect("a flow table");
        let table = MapData::from_fd(table)
            .and_then(|map| map.info())
            .expect("a BPF map")
            .id();
        let info = loaded_programs().flatten().find(|info| {
            info.name() == name.as_bytes() && info.map_ids().ok().flatten().is_some_and(|ids| ids.contains(&table))
        });
        SchedClassifier::from_program_info(info.expect("a loaded program"), name.into()).expect("a classifier")
    }

    /// Waits for a frame that the node sends.
    pub(crate) fn sent(&self, wanted: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        until("a frame", || {
            let mut buffer = [0; 2048];
            let (length, _) = rustix::net::recv(&self.wire, &mut buffer, RecvFlags::DONTWAIT).ok()?;
            wanted(&buffer[..length]).then(|| buffer[..length].to_vec())
        })
    }

    /// Waits for the record of a flow, and returns it as node 2 would receive it. Probes go to the same port, with the sequence number 0.
    pub(crate) fn sent_record(&self) -> Vec<u8> {
        const SEQUENCE: std::ops::Range<usize> = 50..58;
        let peer = SocketAddr::new(host(true, 2), 7446);
        let mut record =
            self.sent(|frame| frames::ends(frame).is_some_and(|(_, to)| to == peer) && frame[SEQUENCE] != [0; 8]);
        // Test runs use the loopback interface, whose MAC address is zero.
        record[..6].fill(0);
        record
    }

    pub(crate) fn wait_for(&self, event: Event) {
        until(&format!("{event:?}"), || {
            self.events.0.lock().expect("no panic").contains(&event).then_some(())
        });
    }

    /// Pulls all that another node has.
    pub(crate) fn pull_from(&self, peer: &Node) {
        self.enter();
        while {
            let pull = self.forwarder.pull(peer.id).expect("the program is loaded");
            self.forwarder
                .receive(&pull, peer.forwarder.answer(&pull.request).as_deref())
        } {}
    }
}

/// Waits for a state that only a broken product does not reach.
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        #[expect(clippy::disallowed_methods, reason = "paces a poll")]
        std::thread::park_timeout(Duration::from_millis(2));
    }
}
