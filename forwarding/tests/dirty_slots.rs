//! A packet that wakes, opens or ends a flow marks its slot. Otherwise only the census, seconds later, would notice it.

use aya::maps::{Array, Map, MapData, MapInfo};
use guideway_plan::node::Protocol;
use guideway_plan::resource::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp};
use crate::bed::{Node, client, until, vip};
use crate::packets::serving;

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

#[test]
fn packets_mark_the_slot_of_an_idle_flow() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::Nat);
    let flows = array::<[u8; FLOW_BYTES]>(&node, "flows");
    let mut dirty = array::<u64>(&node, "dirty_slots");
    let mut assert_marks = |what: &str, frame: &[u8]| {
        until("the sweep has visited the flow", || {
            let flags = flows.get(&0, 0).expect("a slot")[FLAGS].try_into().expect("four bytes");
            (u32::from_ne_bytes(flags) & UNVISITED == 0).then_some(())
        });
        // This stops the sweep.
        node.forwarder.stand_by();
        dirty.set(0, 0, 0).expect("a word");
        let forwarded = node.forward(frame);
        assert_eq!(dirty.get(&0, 0).expect("a word"), 1, "{what}");
        node.forwarder.activate();
        forwarded
    };
    let from_client = (client(true, 1), vip(true), IN);
    let (source, endpoint) = ends(&assert_marks("SYN", &syn(from_client.0, from_client.1))).expect("TCP");
    let from_endpoint = (endpoint, source, IN);
    assert_marks("SYN-ACK", &tcp(from_endpoint, "S", (500, Some(101)), &[]));
    assert_marks("ACK", &tcp(from_client, "", (101, Some(501)), &[]));
    assert_marks("request", &tcp(from_client, "", (101, Some(501)), &[0; 8]));
    assert_marks("response", &tcp(from_endpoint, "", (501, Some(109)), &[0; 8]));
    assert_marks("FIN", &tcp(from_client, "F", (109, Some(509)), &[]));
}
