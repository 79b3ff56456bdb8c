//! Merges the bytes, packets and sequence numbers of two copies of a flow.

use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::lifetime::UNREPORTED_BYTES;

/// The furthest that one copy's sequence number is taken to be ahead of another's.
const MAX_DISTANCE: u32 = 1 << 30;

/// Returns the bytes that `flow` has gained.
pub(super) fn merge(flow: &mut Flow, remote: &Flow) -> [u64; 2] {
    merge_turn(flow, remote);
    let (own, remote) = (
        with_skipped_bytes(&with_missed_replies(flow, remote), remote),
        with_missed_replies(remote, flow),
    );
    let before = flow.bytes;
    for direction in [FROM_CLIENT, FROM_ENDPOINT] {
        let known = flag::KNOWN[direction];
        flow.bytes[direction] = merged_bytes(&own, &remote, direction);
        let is_ahead = flow.bytes[direction] > own.bytes[direction];
        let has_new_fin = remote.has(flag::FIN[direction]) && !own.has(flag::FIN[direction]);
        if remote.has(known) && (is_ahead || has_new_fin || !own.has(known)) {
            let gap = if direction == FROM_CLIENT { flag::GAP } else { 0 };
            flow.sequence[direction] = remote.sequence[direction];
            flow.flags = flow.flags & !(flag::SEEN[direction] | gap) | known;
        }
        flow.packets[direction] = own.packets[direction].max(remote.packets[direction]);
    }
    if has_better_ack(&remote, &own) {
        flow.ack = remote.ack;
    }
    [FROM_CLIENT, FROM_ENDPOINT].map(|direction| flow.bytes[direction].saturating_sub(before[direction]))
}

/// Whether `flow` has the client's later acknowledgement. With NAT that of its FIN stays, because it shows which side has closed first.
fn has_better_ack(flow: &Flow, other: &Flow) -> bool {
    let has_fin = [flow, other].map(|copy| copy.has(flag::FIN[FROM_CLIENT]));
    if flow.mapping.mode == mode::NAT && has_fin != [false; 2] {
        return !has_fin[1];
    }
    // A node that takes a flow over counts its packets on from an old report, so the numbers are the better evidence.
    let is_ahead = |one: &Flow, other: &Flow| {
        one.is_tcp()
            && one.has(flag::SEEN[FROM_CLIENT])
            && !one.has(flag::HALF_OPEN)
            && one.seen >= other.seen
            && one.ack.wrapping_sub(other.ack) < MAX_DISTANCE
    };
    is_ahead(flow, other) || (flow.packets[FROM_CLIENT] > other.packets[FROM_CLIENT] && !is_ahead(other, flow))
}

/// The program does not count across a jump of more than [`UNREPORTED_BYTES`]. A report from before the jump shows how far it was.
fn with_skipped_bytes(flow: &Flow, earlier: &Flow) -> Flow {
    let mut flow = *flow;
    for direction in [FROM_CLIENT, FROM_ENDPOINT] {
        let distance = flow.sequence[direction].wrapping_sub(earlier.sequence[direction]);
        let follows =
            flow.is_tcp() && flow.has(flag::SEEN[direction]) && flow.seen > earlier.seen && distance < MAX_DISTANCE;
        let is_comparable = earlier.has(flag::KNOWN[direction]) && !earlier.has(flag::HALF_OPEN | flag::FIN[direction]);
        let total =
            (earlier.bytes[direction] + u64::from(distance)).saturating_sub(flow.has(flag::FIN[direction]).into());
        // A smaller difference comes from a copy that was read while a packet passed.
        if follows && is_comparable && total > flow.bytes[direction] + u64::from(UNREPORTED_BYTES / 2) {
            flow.bytes[direction] = total;
        }
    }
    flow
}

/// The sequence number from which a node counts the endpoint's bytes: that of the first reply that it saw, or of the client's first ACK.
fn first_reply(flow: &Flow) -> Option<u32> {
    let next = flow.sequence[FROM_ENDPOINT];
    let counted = flow.bytes[FROM_ENDPOINT] + u64::from(flow.has(flag::FIN[FROM_ENDPOINT]));
    let is_set = flow.has(flag::KNOWN[FROM_ENDPOINT]) || (next != 0 && !flow.is_pending());
    (flow.is_tcp() && is_set).then_some(next.wrapping_sub((counted & 0xffff_ffff) as u32))
}

/// Adds the replies that had passed before this copy of the flow saw its first, so that both copies count from the same number.
fn with_missed_replies(flow: &Flow, other: &Flow) -> Flow {
    let mut flow = *flow;
    // A half-open flow has the number from the SYN-ACK, which an unverified ACK must not change.
    let may_be_late = flow.has(flag::KNOWN[FROM_ENDPOINT]) && !flow.has(flag::HALF_OPEN);
    if may_be_late && let Some((own, earlier)) = first_reply(&flow).zip(first_reply(other)) {
        // A copy that is read while its FIN passes is off by one.
        if let missed @ 2..UNREPORTED_BYTES = own.wrapping_sub(earlier) {
            flow.bytes[FROM_ENDPOINT] += u64::from(missed);
        }
    }
    flow
}

/// A flow without [`flag::REQUESTED`] says that its count of the client's bytes is answered. So the greater count decides, and of equal
/// ones the answered.
fn merge_turn(flow: &mut Flow, remote: &Flow) {
    let (known, reported) = (flow.bytes[FROM_CLIENT], remote.bytes[FROM_CLIENT]);
    if remote.has(flag::HALF_OPEN) || reported < known {
        return;
    }
    if !remote.has(flag::REQUESTED) {
        flow.flags &= !flag::REQUESTED;
    } else if reported > known {
        flow.flags |= flag::REQUESTED;
    }
}

/// The greater count, unless that is of a node which has missed the FIN, and counted it as a byte of the next segment.
fn merged_bytes(own: &Flow, remote: &Flow, direction: usize) -> u64 {
    let mut counts = [own, remote].map(|flow| (flow.bytes[direction], flow.has(flag::FIN[direction])));
    counts.sort_unstable();
    match counts {
        [(exact, true), (more, false)] if more == exact + 1 => exact,
        [_, (more, _)] => more,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fin_that_passed_another_node_is_no_byte() {
        let flow = |bytes, flags| Flow {
            bytes: [bytes, 0],
            flags,
            ..Flow::default()
        };
        let fin = flag::FIN[FROM_CLIENT];
        for (one, other, expected) in [
            (flow(5, fin), flow(6, 0), 5),
            (flow(5, 0), flow(6, fin), 6),
            (flow(5, 0), flow(6, 0), 6),
        ] {
            assert_eq!(merged_bytes(&one, &other, FROM_CLIENT), expected);
            assert_eq!(merged_bytes(&other, &one, FROM_CLIENT), expected);
        }
    }

    #[test]
    fn bulk_transfer_that_changes_nodes_is_counted_whole() {
        let copy = |bytes, next: u32, seen| {
            let mut flow = Flow {
                flags: flag::KNOWN[FROM_CLIENT] | flag::SEEN[FROM_CLIENT],
                bytes: [bytes, 0],
                sequence: [next, 0],
                seen,
                ..Flow::default()
            };
            flow.mapping.client.protocol = crate::abi::TCP;
            flow
        };
        // The new node knew of 1 MB, and has seen 30 MB since the old node's last packet.
        let (mut new, old) = (copy(31_000_000, 29_999_990, 2), copy(20_000_000, u32::MAX - 9, 1));
        merge(&mut new, &old);
        assert_eq!((new.bytes, new.sequence), ([50_000_000, 0], [29_999_990, 0]));
    }
}
