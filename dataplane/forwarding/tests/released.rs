//! The program and its loader accept and produce the replication records, stream messages, slots and handover state of
//! the last release; see `docs/reference/compatibility.md`.
//!
//! A line of `forwarding.txt` is `CASE MESSAGE HEX`, as [`Case::capture`] got it from the release on a little-endian host.

mod handovers;
mod leases_and_mtus;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aya::maps::{Array, IterableMap, Map, MapData};
use guideway_forwarding::Reason;
use guideway_maglev::Seed;
use guideway_plan::lease::{WriterLease, WriterLeases};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;
use guideway_plan::{NodeId, Plan};
use rustix::time::{ClockId, clock_gettime};
use serde::Deserialize;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{Node, REDIRECT, client, host, mode, plan, pool, socket, until, vip};

const CASES: [Case; 4] = [
    Case::new("nat-tcp-ipv4", ForwardingMode::Nat, Protocol::Tcp, true),
    Case::new("nat-tcp-ipv6", ForwardingMode::Nat, Protocol::Tcp, false),
    Case::new("nat-udp-ipv6", ForwardingMode::Nat, Protocol::Udp, false),
    Case::new(
        "direct-return-tcp-ipv4",
        ForwardingMode::DirectReturn,
        Protocol::Tcp,
        true,
    ),
];

/// A connection to a single writer.
const LEASED: Case = Case {
    is_leased: true,
    ..Case::new("leased-tcp-ipv4", ForwardingMode::Nat, Protocol::Tcp, true)
};

/// The source ports of records.
const SPREAD_PORTS: Range<u16> = 49_152..49_408;

const SLOT_BYTES: usize = 184;
const BPF_F_MMAPABLE: u32 = 1 << 10;
const PAYLOAD: &[u8] = b"request";

// Offsets in a slot; see `slot-layout.txt`. The first two also apply to the mapping in a record.
const NAT_PORT: Range<usize> = 74..76;
const ID: Range<usize> = 80..88;
const FLAGS: Range<usize> = 96..100;
const SEEN: Range<usize> = 104..112;
const CONNECT_US: Range<usize> = 156..160;
const CREATED: Range<usize> = 160..168;

/// `ACTIVE`, `SEEN` and `CHANGED`, which depend on when the last sweep ran.
const SWEPT_FLAGS: u32 = 0xf | 1 << 17;

// Offsets in the frame of a record over IPv4.
const IP_HEADER: usize = 14;
const SOURCE_PORT: Range<usize> = 34..36;
const AUTHENTICATED: Range<usize> = 42..154;
const MAPPING: usize = 58;
const MAC: Range<usize> = 154..162;

#[test]
fn released_records_are_accepted() {
    for case in cases() {
        let (golden, node) = (case.golden(), case.start(2));
        assert_eq!(receive(&node, &golden["empty-response"]), golden["first-request"]);
        assert!(!case.is_forwarded(&node), "{case:?}");
        node.run(&golden["record"]);
        assert!(case.is_forwarded(&node), "{case:?}");
        let session = until("the takeover", || node.sessions().pop());
        assert_eq!(
            session.endpoint.map(|endpoint| endpoint.ip()),
            Some(host(case.is_ipv4, 11))
        );
    }
}

#[test]
fn released_stream_is_accepted() {
    for case in cases() {
        let (golden, node) = (case.golden(), case.start(2));
        receive(&node, &golden["empty-response"]);
        assert_eq!(receive(&node, &golden["snapshot"]), golden["next-request"]);
        case.assert_resumed(&node);
        receive(&node, &golden["deletion"]);
        assert!(!case.is_forwarded(&node), "{case:?}");
    }
}

#[test]
fn released_flow_table_is_inherited() {
    for case in cases() {
        let golden = case.golden();
        let node = Node::start(1, 4096);
        let table = flow_table(&golden["slot"]);
        node.forwarder
            .take_over(&golden["handover"], Some(table))
            .expect("a supported format");
        assert_eq!(node.forwarder.export().expect("an export").0, golden["handover"]);
        case.serve(&node);
        node.forwarder.activate();
        case.assert_resumed(&node);
    }
}

#[test]
fn output_matches_the_release() {
    for case in cases() {
        assert_eq!(
            case.normalize(&case.capture()),
            case.normalize(&case.golden()),
            "{case:?}"
        );
    }
}

type Messages = BTreeMap<String, Vec<u8>>;

pub(crate) fn golden(case: &str) -> Messages {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../chaos-tests/released");
    let text = std::fs::read_to_string(format!("{directory}/0.7.0/formats/forwarding.txt")).expect("a golden file");
    let lines = text
        .lines()
        .filter_map(|line| line.strip_prefix(case)?.trim().split_once(' '));
    lines
        .map(|(message, hex)| (message.to_owned(), from_hex(hex)))
        .collect()
}

fn cases() -> impl Iterator<Item = Case> {
    CASES.into_iter().chain([LEASED])
}

/// One flow through node 1.
#[derive(Clone, Copy, Debug)]
struct Case {
    name: &'static str,
    mode: ForwardingMode,
    protocol: Protocol,
    is_ipv4: bool,
    is_leased: bool,
}

impl Case {
    const fn new(name: &'static str, mode: ForwardingMode, protocol: Protocol, is_ipv4: bool) -> Case {
        Case {
            name,
            mode,
            protocol,
            is_ipv4,
            is_leased: false,
        }
    }

    fn golden(self) -> Messages {
        golden(self.name)
    }

    fn plan(self) -> Plan {
        let pool = pool(self.is_ipv4, &[1], mode(self.mode));
        plan(socket(self.is_ipv4, self.protocol), pool, ClientSettings::default())
    }

    fn start(self, number: u8) -> Node {
        let node = Node::start(number, 4096);
        self.serve(&node);
        node
    }

    fn serve(self, node: &Node) {
        let leases = self.leases(Duration::from_secs(3600));
        node.forwarder.set_writer_leases(|| leases);
        node.apply(&self.plan());
    }

    fn leases(self, remaining: Duration) -> Arc<WriterLeases> {
        let lease = WriterLease {
            writer: Some(SocketAddr::new(host(self.is_ipv4, 11), 8080)),
            until: Instant::now() + remaining,
            admits: true,
            hold: Duration::ZERO,
            awaits_first_writer: false,
        };
        let pool = pool(self.is_ipv4, &[1], mode(self.mode)).number;
        Arc::new(self.is_leased.then_some((pool, lease)).into_iter().collect())
    }

    /// A client packet with [`PAYLOAD`].
    fn packet(self, sequence: u32) -> Vec<u8> {
        let path = (client(self.is_ipv4, 1), vip(self.is_ipv4), IN);
        match self.protocol {
            Protocol::Tcp => tcp(path, "", (sequence, Some(501)), PAYLOAD),
            Protocol::Udp => udp(path, PAYLOAD),
        }
    }

    /// Whether the node forwards the flow's next packet exactly as the release did.
    fn is_forwarded(self, node: &Node) -> bool {
        let run = node.run(&self.packet(108));
        run.action == REDIRECT && run.frame == self.golden()["next-packet"]
    }

    /// The node forwards the flow, and continues its byte count.
    fn assert_resumed(self, node: &Node) {
        assert!(self.is_forwarded(node), "{self:?}");
        let session = until("the takeover", || node.sessions().pop());
        assert_eq!(session.bytes[0], 2 * PAYLOAD.len() as u64, "{self:?}");
    }

    /// Opens the flow, and sends [`PAYLOAD`] once.
    fn open(self, node: &Node) {
        if self.protocol == Protocol::Tcp {
            let syn = node.forward(&syn(client(self.is_ipv4, 1), vip(self.is_ipv4)));
            if self.mode == ForwardingMode::Nat {
                let (source, endpoint) = ends(&syn).expect("TCP");
                node.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
            }
        }
        node.forward(&self.packet(101));
    }

    /// Opens and closes the flow, and returns the messages of both nodes.
    fn capture(self) -> Messages {
        let [first, second] = [1, 2].map(|number| self.start(number));
        let request = || next_request(&second);
        let answer = |request: &[u8]| first.forwarder.answer(request).expect("a response");
        let first_request = request();
        let empty_response = answer(&first_request);
        receive(&second, &empty_response);
        first.pull_from(&second);
        let (handover, table) = first.forwarder.export().expect("an export");

        self.open(&first);
        let record = first.sent_record();
        until("a sweep", || (first.forwarder.session_count() == 1).then_some(()));
        let table = Map::Array(MapData::from_fd(table.expect("a flow table")).expect("a BPF map"));
        let table: Array<MapData, [u8; SLOT_BYTES]> = table.try_into().expect("the released slot size");
        let (slot, snapshot) = (table.get(&0, 0).expect("a slot").to_vec(), answer(&first_request));

        let next_packet = first.forward(&self.packet(108));
        assert!(first.forwarder.close_session(first.sessions()[0].id, Reason::Killed));
        until("a sweep", || (first.forwarder.session_count() == 0).then_some(()));
        let messages = [
            ("first-request", first_request),
            ("empty-response", empty_response),
            ("next-request", request()),
            ("record", record),
            ("slot", slot),
            ("snapshot", snapshot),
            ("next-packet", next_packet),
            ("deletion", answer(&request())),
            ("handover", handover),
        ];
        messages.map(|(name, bytes)| (name.to_owned(), bytes)).into()
    }

    /// Checks the random fields against each other and clears them, so that two captures can be compared.
    fn normalize(self, messages: &Messages) -> Normalized {
        let (mut record, slot) = (messages["record"].clone(), &messages["slot"]);
        let key = decode(&messages["empty-response"]).0.status.record_key;
        let mac = guideway_maglev::hash(Seed(bytemuck::cast(key)), &record[AUTHENTICATED]);
        assert_eq!(
            record[MAC],
            mac.to_le_bytes(),
            "SipHash-2-4 with the key from the stream"
        );
        let (source, _) = ends(&messages["next-packet"]).expect("TCP or UDP");
        let port = if self.mode == ForwardingMode::Nat {
            source.port()
        } else {
            0
        };
        let clear_mapping = |mapping: &mut [u8]| {
            assert_eq!(mapping[NAT_PORT], port.to_be_bytes());
            assert_eq!(mapping[ID], slot[ID]);
            mapping[NAT_PORT].fill(0);
            mapping[ID].fill(0);
        };
        let clear_slot = |slot: &[u8]| {
            let mut slot = slot.to_vec();
            clear_mapping(&mut slot);
            let flags = bytemuck::pod_read_unaligned::<u32>(&slot[FLAGS]) & !SWEPT_FLAGS;
            slot[FLAGS].copy_from_slice(&flags.to_le_bytes());
            for time in [SEEN, CONNECT_US, CREATED] {
                slot[time].fill(0);
            }
            slot
        };
        clear_mapping(&mut record[MAPPING..]);
        let (from, _) = ends(&record).expect("UDP");
        assert!(SPREAD_PORTS.contains(&from.port()), "{from}");
        record[SOURCE_PORT].fill(0);
        let responses = ["empty-response", "snapshot", "deletion"].map(|name| {
            let (mut header, flows) = decode(&messages[name]);
            assert_eq!(flows.len() % SLOT_BYTES, 0);
            (header.now, header.status.record_key) = (0, [0; 2]);
            header.next = header.next.map(|(_session, snapshot, _position)| (0, snapshot, 0));
            let progress = header.progress.as_mut().expect("progress");
            progress.merged.iter_mut().for_each(|(_, receipt)| *receipt = (0, 0));
            // On a busy machine, the peer may have been silent for long enough to count as lost.
            progress.gap = None;
            // The number of earlier changes depends on the sweeps.
            (header, flows.chunks(SLOT_BYTES).next_back().map(clear_slot))
        });
        Normalized {
            record: record[IP_HEADER..MAC.start].to_vec(),
            slot: clear_slot(slot),
            responses,
        }
    }
}

#[derive(Debug, PartialEq)]
struct Normalized {
    record: Vec<u8>,
    slot: Vec<u8>,
    /// Each with its last flow.
    responses: [(Header, Option<Vec<u8>>); 3],
}

/// The header of a stream response and the progress after it, as the release declares them.
#[derive(Debug, PartialEq, Deserialize)]
struct Header {
    status: Status,
    now: i64,
    floor: u64,
    next: Option<(u64, Option<u32>, u64)>,
    has_more: bool,
    progress: Option<Progress>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Progress {
    /// Each peer with the session and the time of its receipt.
    merged: Vec<(u32, (u64, i64))>,
    gap: Option<(i64, i64)>,
    is_retiring: bool,
    is_inherited: bool,
    begins_snapshot: bool,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Status {
    is_running: bool,
    has_table: bool,
    has_flows: bool,
    record_key: [u64; 2],
    held: Vec<IpAddr>,
    local: Vec<IpAddr>,
    addresses: Vec<IpAddr>,
}

/// An update without proxied connections: whether it begins a snapshot, the changes, the cursor, and whether there is more.
type Connections = (bool, Vec<()>, (u64, u64, Option<()>), bool);

/// The rest of a message whose lists are empty: the labels, the connections, and then the sessions' IDs, the listeners in mode Auto with
/// NAT, those that have failed, and the local endpoints.
type Lists = (Vec<()>, Connections, [Vec<()>; 4]);

/// The header of a response, and the flows that follow it.
fn decode(response: &[u8]) -> (Header, &[u8]) {
    let message = response.strip_prefix(&[5]).expect("stream version 5");
    let (header, rest) = postcard::take_from_bytes(message).expect("a header");
    let (_, flows) = postcard::take_from_bytes::<Lists>(rest).expect("empty lists");
    (header, flows)
}

/// The table of a previous process, with one flow that has just begun.
fn flow_table(slot: &[u8]) -> OwnedFd {
    let mut slot: [u8; SLOT_BYTES] = slot.try_into().expect("a slot");
    // Both processes of an upgrade have the same clock.
    let now = clock_gettime(ClockId::Monotonic).tv_sec * 1_000_000_000;
    slot[SEEN].copy_from_slice(&now.to_le_bytes());
    slot[CREATED].copy_from_slice(&now.to_le_bytes());
    let mut table = Array::<MapData, [u8; SLOT_BYTES]>::create(1, BPF_F_MMAPABLE).expect("a BPF map");
    table.set(0, &slot, 0).expect("a writable map");
    table
        .map()
        .fd()
        .as_fd()
        .try_clone_to_owned()
        .expect("a file descriptor")
}

/// Gives node 2 a response from node 1; returns the request that it answers.
pub(crate) fn receive(node: &Node, response: &[u8]) -> Vec<u8> {
    let next = || node.forwarder.pull(NodeId(1)).expect("a loaded program");
    let request = next_request(node);
    // On a busy machine, the node repeats its request to learn the peer's clock.
    while node.forwarder.receive(&next(), Some(response)) && next_request(node) == request {}
    request
}

/// Node 2's next request to node 1.
fn next_request(node: &Node) -> Vec<u8> {
    node.forwarder.pull(NodeId(1)).expect("a loaded program").request
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
