//! A packet that wakes, opens or ends a flow marks its slot. Otherwise only the census, seconds later, would notice it.

use aya::maps::{Array, Map, MapData, MapInfo};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{Node, client, mode, pool, socket, until, vip};
use crate::packets::serving;
use crate::selection::STICKY;

const FLOW_BYTES: usize = 184;
const FLAGS: std::ops::Range<usize> = 96..100;
/// `ACTIVE` in both directions, and `CHANGED`.
const UNVISITED: u32 = 3 | 1 << 17;

fn array<T: aya::Pod>(node: &Node, name: &str) -> Array<MapData, T> {
    let ids = node.program().info().and_then(|info| info.map_ids()).expect("root");
    let is_named = |id: &u32| MapInfo::from_id(*id).is_ok_and(|info| info.name() == name.as_bytes());
    let id = ids
        .into_iter()
        .flatten()
        .find(is_named)
        .expect("the program has the map");
    Array::try_from(Map::Array(MapData::from_id(id).expect("root"))).expect("an array")
}

/// Reads the flags of the first slot, which are 0 while it is free.
pub(crate) fn first_slot_flags(node: &Node) -> impl Fn() -> u32 + use<> {
    let flows = array::<[u8; FLOW_BYTES]>(node, "flows");
    move || u32::from_ne_bytes(flows.get(&0, 0).expect("a slot")[FLAGS].try_into().expect("four bytes"))
}

/// Forwards a frame while the first flow is idle. Returns the dirty bits that it set, and the forwarded frame.
fn marks(node: &Node, frame: &[u8]) -> (u64, Vec<u8>) {
    let flags = first_slot_flags(node);
    let mut dirty = array::<u64>(node, "dirty_slots");
    until("the sweep has visited the flow", || {
        (flags() & UNVISITED == 0).then_some(())
    });
    // This stops the sweep.
    node.forwarder.stand_by();
    dirty.set(0, &0, 0).expect("a word");
    let forwarded = node.forward(frame);
    let bits = dirty.get(&0, 0).expect("a word");
    node.forwarder.activate();
    (bits, forwarded)
}

#[track_caller]
fn assert_marks(node: &Node, frame: &[u8]) -> Vec<u8> {
    let (bits, forwarded) = marks(node, frame);
    assert_eq!(bits, 1);
    forwarded
}

#[test]
fn segments_mark_the_slot_of_an_idle_nat_flow() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::Nat);
    let from_client = (client(true, 1), vip(true), IN);
    let (source, endpoint) = ends(&assert_marks(&node, &syn(from_client.0, from_client.1))).expect("TCP");
    let from_endpoint = (endpoint, source, IN);
    assert_marks(&node, &tcp(from_endpoint, "S", (500, Some(101)), &[]));
    assert_marks(&node, &tcp(from_client, "", (101, Some(501)), &[]));
    assert_marks(&node, &tcp(from_client, "", (101, Some(501)), &[0; 8]));
    assert_marks(&node, &tcp(from_endpoint, "", (501, Some(109)), &[0; 8]));
    assert_marks(&node, &tcp(from_client, "F", (109, Some(509)), &[]));
}

#[test]
fn segments_mark_the_slot_of_an_idle_direct_return_flow() {
    let node = serving(false, Protocol::Tcp, ForwardingMode::DirectReturn);
    let from_client = (client(false, 1), vip(false), IN);
    assert_marks(&node, &syn(from_client.0, from_client.1));
    assert_marks(&node, &tcp(from_client, "", (101, Some(501)), &[]));
    assert_marks(&node, &tcp(from_client, "", (101, Some(501)), &[0; 8]));
    assert_marks(&node, &tcp(from_client, "F", (109, Some(501)), &[]));
}

#[test]
fn datagrams_mark_the_slot_of_an_idle_flow() {
    let node = serving(true, Protocol::Udp, ForwardingMode::Nat);
    let request = udp((client(true, 1), vip(true), IN), b"x");
    let (source, endpoint) = ends(&assert_marks(&node, &request)).expect("UDP");
    let response = udp((endpoint, source, IN), b"y");
    // The first response makes the flow eligible for the fast path.
    for frame in [&response, &request, &response] {
        assert_marks(&node, frame);
    }
}

#[test]
fn new_flow_marks_the_affinity_entry_of_its_client() {
    let mut pool = pool(true, &[1], mode(ForwardingMode::Nat));
    pool.affinity.kind = STICKY;
    let node = Node::serving(socket(true, Protocol::Udp), pool, ClientSettings::default());
    let from_port = |port| udp(((client(true, 1).ip(), port).into(), vip(true), IN), b"x");
    // Slots are taken in order: the first flow, its affinity entry, the second flow.
    assert_eq!(marks(&node, &from_port(1)).0, 0b011);
    assert_eq!(marks(&node, &from_port(2)).0, 0b110);
}
