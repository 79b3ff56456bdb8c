//! A model of `bpf/tracking.h` for segments that arrive in order.

use super::connection::{Kind, Segment};
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, Mapping, flag, mode};
use crate::lifetime;

pub(super) fn install(mapping: Mapping, carrier: u32, flags: u32, now: i64) -> Flow {
    Flow {
        mapping,
        flags: flags | flag::USED | flag::CHANGED,
        seen: now,
        created: now,
        sequence: [mapping.initial, 0],
        carrier,
        ..Flow::default()
    }
}

/// Returns whether the segment is a reset that the program reports as unverified.
pub(super) fn track(flow: &mut Flow, segment: &Segment, now: i64) -> bool {
    let direction = segment.direction;
    let is_valid = match (segment.kind, direction) {
        (Kind::Abort | Kind::NoSocket, _) => track_reset(flow, segment),
        (Kind::Syn, FROM_CLIENT) => true,
        (Kind::Syn, _) => track_syn_ack(flow, segment),
        (_, FROM_CLIENT) => track_client(flow, segment),
        _ => track_endpoint(flow, segment),
    };
    if is_valid {
        flow.packets[direction] += 1;
        flow.seen = flow.seen.max(now);
        flow.flags |= flag::ACTIVE[direction] | flag::SEEN[direction];
    }
    let is_finished = flow.has(flag::CLOSED) || lifetime::ending(flow).is_some();
    !is_valid && matches!(segment.kind, Kind::Abort | Kind::NoSocket) && !is_finished
}

fn track_reset(flow: &mut Flow, segment: &Segment) -> bool {
    let direction = segment.direction;
    let behind = flow.sequence[direction].wrapping_sub(segment.sequence);
    let is_exact = flow.has(flag::KNOWN[direction]) && (behind == 0 || (behind == 1 && flow.has(flag::FIN[direction])));
    let is_valid = is_exact
        || match (direction, flow.has(flag::HALF_OPEN)) {
            (FROM_CLIENT, is_half_open) => is_half_open && segment.sequence == flow.mapping.initial,
            (_, is_half_open) => !is_half_open && segment.sequence == flow.ack,
        };
    if is_valid {
        let no_socket = if segment.kind == Kind::NoSocket {
            flag::NO_SOCKET
        } else {
            0
        };
        note_end(flow, direction, flag::RST[direction] | no_socket);
    }
    is_valid
}

fn track_syn_ack(flow: &mut Flow, segment: &Segment) -> bool {
    if flow.has(flag::HALF_OPEN) {
        flow.sequence[FROM_ENDPOINT] = segment.sequence.wrapping_add(1);
        flow.flags |= flag::KNOWN[FROM_ENDPOINT];
    }
    flow.has(flag::HALF_OPEN)
}

fn track_client(flow: &mut Flow, segment: &Segment) -> bool {
    if !flow.has(flag::KNOWN[FROM_CLIENT]) {
        flow.sequence[FROM_CLIENT] = segment.sequence;
        flow.flags |= flag::KNOWN[FROM_CLIENT];
    }
    if !(flow.has(flag::FIN[FROM_CLIENT]) && flow.mapping.mode == mode::NAT) {
        flow.ack = segment.ack;
    }
    if flow.has(flag::HALF_OPEN) {
        let unacknowledged = u64::from(flow.sequence[FROM_ENDPOINT].wrapping_sub(segment.ack));
        if flow.mapping.mode == mode::DIRECT_RETURN
            || (flow.has(flag::KNOWN[FROM_ENDPOINT]) && unacknowledged <= flow.bytes[FROM_ENDPOINT])
        {
            establish(flow);
        } else if !flow.has(flag::SEEN[FROM_ENDPOINT] | flag::UNVERIFIED_ACK) {
            if flow.sequence[FROM_ENDPOINT] == 0 {
                flow.sequence[FROM_ENDPOINT] = segment.ack;
            }
            flow.flags |= flag::UNVERIFIED_ACK | flag::CHANGED;
        }
    }
    advance(flow, segment);
    true
}

fn track_endpoint(flow: &mut Flow, segment: &Segment) -> bool {
    if flow.has(flag::HALF_OPEN) {
        if segment.ack == flow.mapping.initial && segment.kind == Kind::Data(0) {
            return false;
        }
        establish(flow);
    }
    if !flow.has(flag::KNOWN[FROM_ENDPOINT]) {
        let next = flow.sequence[FROM_ENDPOINT];
        if next == 0 || segment.sequence.wrapping_sub(next) >= lifetime::UNREPORTED_BYTES {
            flow.sequence[FROM_ENDPOINT] = segment.sequence;
        }
        flow.flags |= flag::KNOWN[FROM_ENDPOINT];
    }
    advance(flow, segment);
    true
}

fn establish(flow: &mut Flow) {
    flow.flags = flow.flags & !(flag::HALF_OPEN | flag::UNVERIFIED_ACK) | flag::CHANGED;
}

fn advance(flow: &mut Flow, segment: &Segment) {
    let (direction, is_fin) = (segment.direction, segment.kind == Kind::Fin);
    let end = segment
        .sequence
        .wrapping_add(if let Kind::Data(bytes) = segment.kind { bytes } else { 1 });
    if let Ok(distance @ 1..) = u32::try_from(end.wrapping_sub(flow.sequence[direction]).cast_signed()) {
        flow.bytes[direction] += u64::from(distance - u32::from(is_fin));
        flow.sequence[direction] = end;
    }
    if is_fin && end == flow.sequence[direction] {
        note_end(flow, direction, flag::FIN[direction]);
    }
}

fn note_end(flow: &mut Flow, direction: usize, flags: u32) {
    let is_endpoint_first = direction == FROM_ENDPOINT && !flow.has(flag::FIN[FROM_CLIENT]);
    flow.flags |= flags | flag::CHANGED | if is_endpoint_first { flag::ENDPOINT_FIRST } else { 0 };
}
