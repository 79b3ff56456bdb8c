//! Packet traces in the program.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use aya::maps::{Array, Map, MapData};
use aya::programs::{TestRun as _, TestRunOptions};
use guideway_accounting::Tracer;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientSettings, Why};
use guideway_plan::trace::{PacketKind, Step, TraceEvent, TraceFilter, TraceQuery};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{Node, client, mode, pool, socket, until, vip};
use crate::floods::{DENIED, with_acl};

/// One trace on a node.
pub(crate) struct Trace {
    tracer: Arc<Tracer>,
    query: TraceQuery,
}

impl Trace {
    pub(crate) fn start(node: &Node, client: SocketAddr, namespace: Option<&str>) -> Trace {
        let filter = TraceFilter {
            client: client.ip().to_string().parse().expect("an address"),
            to: vip(client.is_ipv4()),
            protocol: None,
            namespace: namespace.map(str::to_owned),
            skip_data: false,
        };
        let query = TraceQuery {
            user: "ann".to_owned(),
            name: "test".to_owned(),
            filter,
            after: None,
            stop: false,
        };
        let mut trace = Trace {
            tracer: Arc::default(),
            query,
        };
        node.forwarder.set_tracer(Arc::clone(&trace.tracer));
        trace.read(node);
        trace
    }

    /// The steps since the last read.
    pub(crate) fn steps(&mut self, node: &Node) -> Vec<Step> {
        self.read(node).into_iter().map(|event| event.step).collect()
    }

    fn read(&mut self, node: &Node) -> Vec<TraceEvent> {
        self.tracer.renew(&self.query, Instant::now()).expect("the only trace");
        node.forwarder.sync_traces();
        let page = self.tracer.page(&self.query).expect("it exists");
        self.query.after = Some(page.cursor);
        page.events
    }

    fn lost(&self) -> u64 {
        self.query.after.expect("a page").lost
    }
}

fn serving(is_ipv4: bool, protocol: Protocol, forwarding: ForwardingMode) -> Node {
    let pool = pool(is_ipv4, &[1], mode(forwarding));
    Node::serving(socket(is_ipv4, protocol), pool, with_acl(is_ipv4))
}

fn dropped(reason: &str) -> Step {
    Step::Dropped(reason.to_owned())
}

#[test]
fn a_trace_has_only_its_clients_packets_with_their_verdicts() {
    for is_ipv4 in [true, false] {
        let node = serving(is_ipv4, Protocol::Tcp, ForwardingMode::Nat);
        let (own, to) = (client(is_ipv4, 1), vip(is_ipv4));
        let mut trace = Trace::start(&node, own, None);
        // With a TTL of 1 it gets no second chance.
        node.run(&tcp((own, to, 1), "", (101, Some(1)), &[]));
        node.run(&tcp((own, to, IN), "SF", (100, None), &[]));
        node.forward(&syn(client(is_ipv4, 2), to));
        node.run(&syn(own, SocketAddr::new(to.ip(), 1)));
        let (source, endpoint) = ends(&node.forward(&syn(own, to))).expect("TCP");
        node.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
        node.forward(&tcp((own, to, IN), "", (101, Some(501)), &[]));
        node.run(&tcp((own, to, 1), "", (101, Some(501)), b"secret"));
        let events = trace.read(&node);
        let selected = Step::Selected {
            why: Why::Table,
            attempt: 1,
            source: Some(source),
        };
        let seen = (events.iter()).map(|event| (event.packet.expect("a packet").kind, event.step.clone()));
        assert_eq!(
            seen.collect::<Vec<_>>(),
            [
                (PacketKind::Segment(16), dropped("no_mapping")),
                (PacketKind::Malformed, dropped("malformed")),
                (PacketKind::Segment(2), selected),
                (PacketKind::Segment(18), Step::Forwarded),
                (PacketKind::Segment(16), Step::Established),
                (PacketKind::Segment(16), dropped("ttl_expired")),
            ]
        );
        assert_eq!((events[3].client, events[3].endpoint), (own, Some(endpoint)));
    }
}

#[test]
fn lost_events_are_counted_but_not_for_another_namespace() {
    const PACKETS: u64 = 3000;
    let node = serving(true, Protocol::Udp, ForwardingMode::Nat);
    let frame = udp((client(true, DENIED), vip(true), IN), b"x");
    for (namespace, expected) in [("default", PACKETS), ("other", 0)] {
        let mut trace = Trace::start(&node, client(true, DENIED), Some(namespace));
        (0..PACKETS).for_each(|_| drop(node.run(&frame)));
        let steps = trace.steps(&node);
        assert!(steps.iter().all(|step| *step == dropped("acl_denied")));
        assert_eq!(steps.len() as u64 + trace.lost(), expected);
        assert_eq!((steps.is_empty(), trace.lost() == 0), (expected == 0, expected == 0));
    }
}

#[test]
fn packets_without_a_flow_name_their_endpoint() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::DirectReturn);
    let own = client(true, 500_000);
    let (mut trace, mut numbers) = (Trace::start(&node, own, None), 0..);
    let event = until("the listener is flooded", || {
        (numbers.by_ref().take(500)).for_each(|number| drop(node.run(&syn(client(true, number), vip(true)))));
        let port = u16::try_from(numbers.start / 500).expect("few rounds");
        node.run(&syn(SocketAddr::new(own.ip(), port), vip(true)));
        trace
            .read(&node)
            .into_iter()
            .find(|event| event.step == Step::Stateless)
    });
    assert_eq!(
        event.endpoint,
        Some(SocketAddr::new(crate::bed::host(true, 11), vip(true).port()))
    );
}

#[test]
fn the_program_stops_tracing_without_its_process() {
    let pool = pool(true, &[1], mode(ForwardingMode::Nat));
    let node = Node::serving(socket(true, Protocol::Udp), pool, ClientSettings::default());
    let program = node.program();
    let maps = program
        .info()
        .and_then(|info| info.map_ids())
        .expect("an info")
        .expect("map IDs");
    let mut maps = maps.into_iter().map(|id| MapData::from_id(id).expect("a map"));
    let counts = maps.find(|map| map.info().is_ok_and(|info| info.name() == b"trace_counts"));
    let counts = Array::<_, [u64; 2]>::try_from(Map::Array(counts.expect("the map"))).expect("an array");
    let _trace = Trace::start(&node, client(true, 1), None);
    let frame = udp((client(true, 1), vip(true), IN), b"x");
    node.forward(&frame);
    drop(node.forwarder);
    let is_traced = || {
        let before = counts.get(&0, 0).expect("the first trace");
        let options = TestRunOptions {
            data_in: Some(&frame),
            ..TestRunOptions::default()
        };
        program.test_run(options).expect("the program runs");
        counts.get(&0, 0).expect("the first trace") != before
    };
    assert!(is_traced());
    until("the lease expires", || (!is_traced()).then_some(()));
}
