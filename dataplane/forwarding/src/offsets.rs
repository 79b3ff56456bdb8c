//! The mapping that joins the proxy's two connections into one. Pure. `bpf/offsets.h` has the layout.

use guideway_accounting::handover::{Connection, SocketState};

use crate::abi::{Flow, Mapping, Tuple, cookie, mode};

/// Timestamps move forward by at least this much. An echo of the proxy's last one then gives a round-trip time that Linux discards.
const TIMESTAMP_MARGIN: u32 = 1 << 22;

/// The tuple of the segments that a socket receives.
pub(crate) fn incoming(socket: &SocketState) -> Tuple {
    Tuple::tcp(socket.peer, socket.local)
}

/// `timestamps` are the latest of the client and of the endpoint, and `random` becomes the flow's ID.
pub(crate) fn mapping(connection: &Connection, timestamps: [u32; 2], random: u64) -> Mapping {
    let [client, endpoint] = &connection.sockets;
    let timestamp_offset = |own: u32, peer: u32| {
        let [high, ..] = own.wrapping_sub(peer).wrapping_add(TIMESTAMP_MARGIN).to_be_bytes();
        high.wrapping_add(1)
    };
    let [offset @ .., offset_high] = client.next_to_send.wrapping_sub(endpoint.next_to_receive).to_le_bytes();
    let mut id = random.to_le_bytes();
    id[..3].copy_from_slice(&[
        client.peer_scale | endpoint.own_scale << 4,
        endpoint.peer_scale | client.own_scale << 4,
        timestamp_offset(endpoint.timestamp, timestamps[0]),
    ]);
    if let Some(difference) = connection.handshake_difference {
        id[3..7].copy_from_slice(&difference.to_le_bytes());
    }
    let hides_ecn = u8::from(client.has_ecn || endpoint.has_ecn) * cookie::HIDES_ECN;
    Mapping {
        client: Tuple {
            padding: [
                offset_high,
                timestamp_offset(client.timestamp, timestamps[1]),
                cookie::SPLICED | cookie::HANDED_OVER | hides_ecn,
            ],
            ..incoming(client)
        },
        reply: Tuple {
            padding: offset,
            ..incoming(endpoint)
        },
        id: u64::from_le_bytes(id),
        initial: endpoint.next_to_send.wrapping_sub(client.next_to_receive),
        mode: mode::NAT,
        tries: connection.labels.tries,
        ..Mapping::default()
    }
}

/// One of the client's sequence numbers as the endpoint knows it.
pub(crate) fn toward_endpoint(flow: &Flow, sequence: u32) -> u32 {
    sequence.wrapping_add(if flow.is_handed_over() { flow.mapping.initial } else { 0 })
}
