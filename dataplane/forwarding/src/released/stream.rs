//! The replication stream's messages, with every field and with flows that the proxy has handed over, match those of the last release.
//! `tests/released/handovers.rs` gives the same golden responses to the real program.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_accounting::handover::quic::QuicPath;
use guideway_accounting::handover::{Connection, HelloLabels, ProxiedConnection, SessionLabels, SocketState};
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{ListenerName, Why};
use guideway_plan::session::{LocalSessionId, SessionUid};

use crate::abi::{Flow, Mapping, flag};
use crate::connections::SharedList;
use crate::lifecycle::{Arrival, Progress, Receipt, Receipts};
use crate::stream::{self, Cursor, Header, Labels, Request, Status};
use crate::term::{Intent, Term};
use crate::{offsets, quic};

const NOW: i64 = 1 << 40;

#[test]
fn responses_match_the_release() {
    for response in responses() {
        let bytes = golden_message(response.case, "response");
        assert_eq!(response.encode(), bytes, "{}", response.case);
        let decoded = stream::Response::decode(&bytes).expect("a response");
        assert_eq!(decoded.header.status, response.status);
        assert_eq!(decoded.progress, response.progress);
        assert_eq!(decoded.labels, response.labels);
        assert_eq!(decoded.flows, response.flows);
    }
}

#[test]
fn request_matches_the_release() {
    let bytes = golden_message("cursors", "request");
    assert_eq!(request().encode(), bytes);
    assert_eq!(Request::decode(&bytes), Some(request()));
}

/// The upgrade section `proxied-connections`.
#[test]
fn exported_connections_match_the_release() {
    let hex = String::from_iter(connections().lock().export().iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(hex + "\n", super::golden("0.7.0/formats/proxied-connections.txt"));
}

fn golden_message(case: &str, message: &str) -> Vec<u8> {
    let golden = super::golden("0.7.0/formats/forwarding.txt");
    let prefix = format!("{case} {message} ");
    let hex = golden.lines().find_map(|line| line.strip_prefix(&prefix));
    let hex = hex.expect("a golden message");
    let byte = |offset| u8::from_str_radix(&hex[offset..][..2], 16).expect("hexadecimal digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// From a reader in the middle of a snapshot.
fn request() -> Request {
    Request {
        wants_flows: true,
        flows: Some(Cursor {
            session: 4,
            snapshot: Some(4096),
            position: 5,
        }),
        connections: Some(connections().lock().end()),
    }
}

/// Of a node that has merged the changes of node 2, and has lost node 3.
fn receipts() -> Receipts {
    let mut receipts = Receipts::default();
    let arrival = Arrival {
        peer: 2,
        progress: &Progress::default(),
        receipt: Some(Receipt { session: 6, time: 7 }),
        offset: 0,
        previous: None,
    };
    receipts.note(arrival, (1, 4), NOW);
    receipts.note_loss(3, NOW / 2, NOW);
    receipts
}

/// One proxied connection on a floating address.
fn connections() -> SharedList {
    let (list, labels) = (SharedList::new(7), connection().labels);
    list.lock().floating = [host(100, 0).ip()].into();
    list.lock().apply(&ProxiedConnection {
        client: ([10, 0, 0, 2], 30_002).into(),
        local: host(100, 5000),
        listener: labels.listener,
        route: labels.route,
        is_open: true,
    });
    list
}

struct Response {
    case: &'static str,
    labels: Labels,
    status: Status,
    progress: Progress,
    flows: Vec<Flow>,
}

impl Response {
    fn encode(&self) -> Vec<u8> {
        let header = Header {
            status: self.status.clone(),
            now: NOW,
            floor: 3,
            next: Some(Cursor {
                session: 4,
                snapshot: None,
                position: 5,
            }),
            has_more: false,
        };
        let response = stream::Response {
            header,
            progress: self.progress.clone(),
            labels: self.labels.clone(),
            connections: connections().lock().read(None),
            flows: self.flows.clone(),
        };
        response.encode()
    }
}

/// From node 1 of `tests/bed.rs`: with labels and Auto listeners, with the latter, twice with neither, and with each kind of progress.
fn responses() -> [Response; 7] {
    let plain = Status {
        is_running: true,
        has_table: true,
        has_flows: true,
        record_key: [1, 2],
        held: [host(100, 0).ip(), host(201, 0).ip()].into(),
        addresses: vec![host(1, 0).ip()],
        ..Status::default()
    };
    let connection = connection();
    let socket = connection.labels.socket;
    let auto = Status {
        auto_nat: [(socket, None), (socket, Some(PoolNumber(300)))].into(),
        auto_failed: [(socket, Some(PoolNumber(301)))].into(),
        local_endpoints: [(host(1, 8080), true), (host(1, 8081), false)].into(),
        ..plain.clone()
    };
    let spliced = offsets::mapping(&connection, [5_000, 77_000], 0x1122_3344_5566_7788);
    let with_difference = Connection {
        handshake_difference: Some(0xa1b2_c3d4),
        ..self::connection()
    };
    let with_difference = offsets::mapping(&with_difference, [5_000, 77_000], 0x1122_3344_5566_7788);
    let path = QuicPath {
        client: client(),
        listener: host(100, 5000),
        pool: PoolNumber(0x0102_0304),
        endpoint: host(11, 8080),
    };
    let tuple = quic::client_tuples(&path).nth(1).expect("the tuple of a further flow");
    let quic = quic::mapping(&path, tuple, host(201, 20_000), Duration::from_secs(600), 9);
    let labels = vec![(spliced.id, Arc::new(connection.labels))];
    let response = |case, status: &Status, flows| Response {
        case,
        labels: Labels::new(),
        status: status.clone(),
        progress: Progress::default(),
        flows,
    };
    let with_progress = |case, progress| Response {
        progress,
        ..response(case, &plain, Vec::new())
    };
    let mut retiring = receipts();
    retiring.is_retiring = true;
    let mut inherited = receipts();
    inherited.is_inherited = true;
    [
        Response {
            labels,
            ..response("handed-over", &auto, vec![flow(spliced)])
        },
        response("auto", &auto, Vec::new()),
        response("quic", &plain, vec![flow(quic)]),
        response("handshake-difference", &plain, vec![flow(with_difference)]),
        with_progress("begins-snapshot", receipts().progress(true)),
        with_progress("retiring", retiring.progress(false)),
        with_progress("inherited", inherited.progress(false)),
    ]
}

fn host(number: u8, port: u16) -> SocketAddr {
    ([198, 18, 0, number], port).into()
}

fn client() -> SocketAddr {
    ([10, 0, 0, 1], 30_001).into()
}

fn flow(mapping: Mapping) -> Flow {
    Flow {
        mapping,
        flags: flag::USED | flag::KNOWN[0] | flag::KNOWN[1],
        seen: NOW,
        created: NOW,
        sequence: [101, 501],
        ack: 501,
        carrier: 1,
        term: Term::FIRST.next(Intent::Carry).pack(),
        ..Flow::default()
    }
}

fn connection() -> Connection {
    let listener = ListenerName {
        namespace: "default".into(),
        gateway: "edge".into(),
        listener: "main".into(),
    };
    let labels = SessionLabels {
        uid: SessionUid(0x0123_4567_89ab_cdef),
        socket: SocketKey {
            protocol: Protocol::Tcp,
            address: BindAddress::Exactly(host(100, 0).ip()),
            port: 5000,
        },
        listener: Arc::new(listener),
        route: "default/main".into(),
        client: ([203, 0, 113, 7], 40_000).into(),
        peer: Some(client()),
        hello: Some(HelloLabels {
            name: Some("shop.test".into()),
            protocols: Some("h2,http/1.1".into()),
            minor_version: 3,
        }),
        why: Some(Why::Redispatch),
        tries: 2,
    };
    let toward_client = SocketState {
        local: host(100, 5000),
        peer: client(),
        next_to_send: 501,
        next_to_receive: 101,
        timestamp: 0x3000_0000,
        own_scale: 7,
        peer_scale: 9,
        has_ecn: true,
    };
    let toward_endpoint = SocketState {
        local: host(201, 20_000),
        peer: host(11, 8080),
        next_to_send: 0x4050_6070,
        next_to_receive: 0x8090_a0b0,
        timestamp: 0x5000_0000,
        own_scale: 8,
        peer_scale: 6,
        has_ecn: false,
    };
    Connection {
        handshake_difference: None,
        performance: Default::default(),
        needs_lease: false,
        is_answered: true,
        id: LocalSessionId {
            protocol: Protocol::Tcp,
            worker: 1,
            index: 2,
            generation: 3,
        },
        labels,
        sockets: [toward_client, toward_endpoint],
        age: Duration::ZERO,
        bytes: [0; 2],
        has_ended: [false; 2],
    }
}
