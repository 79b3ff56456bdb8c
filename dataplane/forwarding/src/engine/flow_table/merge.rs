//! Applies the flows of another node, or of the previous process, to the flow table.

use std::sync::atomic::Ordering::Relaxed;

use super::orphans::may_end_unnoticed;
use super::tracked::{Tracked, state, tenths};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, Flow, Mapping, Operation, cookie, flag, mode};
use crate::engine::{FlowTable, Program, now};
use crate::kernel::Slot;
use crate::lifetime::{SECOND, UNREPORTED_BYTES};

/// The flags that mean the same on every node, and are never cleared.
const SHARED: u32 =
    flag::FIN[0] | flag::FIN[1] | flag::RST[0] | flag::RST[1] | flag::NO_SOCKET | flag::ENDPOINT_FIRST | flag::STICKY;

/// The state of a handshake, which a flow keeps when it is installed from another table.
const HANDSHAKE: u32 = flag::HALF_OPEN | flag::UNVERIFIED_ACK | flag::INCONCLUSIVE;

/// A node passes deletions on for this long after a peer has read its snapshot, which may have had the flow after the peer deleted it.
const RELAY: i64 = 10 * SECOND;

/// A packet this much later than the last that the carrier knew of overrules its idle timeout.
const LATER: i64 = 2 * SECOND;

impl FlowTable {
    /// `offset` turns the flows' times into this node's. `own` is this node's number if they come from a peer: one that it has carried
    /// and no longer has is a stale replica. Returns how many flows were missing.
    pub(in crate::engine) fn merge(
        &mut self,
        program: &mut Program,
        flows: &[Flow],
        offset: i64,
        own: Option<u32>,
    ) -> u64 {
        // Of the changes to one flow, only the last counts. But a close is final unless it is a timeout: a peer that has forgotten the flow
        // may have got it back from this node.
        let mut flows: Vec<&Flow> = flows.iter().rev().collect();
        flows.sort_by_cached_key(|flow| (flow.mapping.id, !flow.is_closed_for_good()));
        flows.dedup_by_key(|flow| flow.mapping.id);
        flows.sort_by_cached_key(|flow| flow.created);
        let mut finds: Vec<Operation> = flows
            .iter()
            .map(|flow| Operation::with(Code::Find, 0, flow.mapping))
            .collect();
        program.operate(&mut finds);
        let (mut operations, mut missing) = (Vec::new(), Vec::new());
        for (&(mut remote), found) in flows.into_iter().zip(finds) {
            (remote.seen, remote.created) = (
                remote.seen.saturating_add(offset),
                remote.created.saturating_add(offset),
            );
            match program.kernel.slots.get(found.slot).map(|slot| slot.read()) {
                Some(local) if local.mapping.id == remote.mapping.id => {
                    self.update(program, found.slot, &local, &remote, &mut operations)
                }
                _ if remote.has(flag::CLOSED) => self.stream.log.remember_close(now(), &remote),
                Some(local) if local.created > remote.created => {}
                _ if own == Some(remote.carrier) && remote.created > self.created => {}
                _ if self.stream.log.remembers_close(&remote) => {}
                _ => {
                    // As after a takeover, the handshake may have finished in the table that this node has lost.
                    if own == Some(remote.carrier) && remote.has(flag::HALF_OPEN) {
                        remote.term = remote.term.saturating_add(1);
                    }
                    missing.push(remote);
                }
            }
        }
        program.operate(&mut operations);
        let missing = without_reused_ports(program, missing);
        self.install(program, &missing, own)
    }

    fn install(&mut self, program: &mut Program, flows: &[Flow], own: Option<u32>) -> u64 {
        let install = |flow: &Flow| Operation::with(Code::Install, flow.flags & HANDSHAKE, flow.mapping);
        let mut installs: Vec<Operation> = flows.iter().map(install).collect();
        program.operate(&mut installs);
        let (mut operations, mut installed) = (Vec::new(), 0);
        for (remote, Operation { slot, .. }) in flows.iter().zip(installs) {
            // The program has counted why there was no room.
            let Some(cell) = program.kernel.slots.get(slot) else {
                continue;
            };
            cell.created.store(remote.created, Relaxed);
            cell.seen.store(remote.seen, Relaxed);
            let local = cell.read();
            Tracked::of(&mut self.tracked, slot).state |= state::IMPORTED;
            self.update(program, slot, &local, remote, &mut operations);
            // It may have ended in the table that this node has lost.
            if own == Some(remote.carrier) && may_end_unnoticed(remote) {
                self.orphans.add(slot, &cell.read(), now(), false);
            }
            installed += 1;
        }
        program.operate(&mut operations);
        installed
    }

    fn update(&mut self, program: &Program, slot: u32, own: &Flow, remote: &Flow, operations: &mut Vec<Operation>) {
        let Some(cell) = program.kernel.slots.get(slot).filter(|_| !own.has(flag::CLOSED)) else {
            return;
        };
        program.kernel.dirty.mark(slot);
        let tracked = Tracked::of(&mut self.tracked, slot);
        if remote.is_handed_over() && self.handovers.attach(slot, remote) {
            tracked.names = None;
        }
        if own.is_pending() && remote.has_cookie_flag(cookie::SPLICED) {
            // For a flow that it has, the program only copies the offsets.
            operations.push(Operation::with(Code::Install, 0, remote.mapping));
        }
        (self.orphans).note_bytes(
            slot,
            remote,
            remote.bytes[FROM_CLIENT].saturating_sub(own.bytes[FROM_CLIENT]),
        );
        let mut added = remote.flags & SHARED | flag::CHANGED | merge_counters(cell, tracked, own, remote);
        if remote.has(flag::EXPIRED) && own.seen > remote.seen + LATER {
            // Taking the flow over announces it again. A FIN that only the other node has seen still counts.
            cell.term.fetch_max(remote.term, Relaxed);
            cell.flags.fetch_or(added | flag::ACTIVE[FROM_CLIENT], Relaxed);
            return;
        }
        if cell.seen.fetch_max(remote.seen, Relaxed) < remote.seen && own.has(flag::STRAY_SYN) {
            // The answer has passed the other node.
            cell.flags
                .fetch_and(!(flag::STRAY_SYN | flag::SECOND_STRAY_SYN), Relaxed);
        }
        if (remote.term, remote.carrier) > (own.term, own.carrier) {
            cell.carrier.store(remote.carrier, Relaxed);
            cell.term.store(remote.term, Relaxed);
            operations.push(Operation::on(Code::CountReplica, slot));
        }
        if own.has(flag::HALF_OPEN) && !remote.has(flag::HALF_OPEN) {
            operations.push(Operation::on(Code::Establish, slot));
        }
        if remote.has(flag::CLOSED) {
            added |= remote.flags & (flag::CLOSED | flag::ABORTED | flag::EXPIRED);
            cell.seen.store(now(), Relaxed);
            // After a partition, peers that have forgotten the flow get it back from this node's reports of a takeover.
            let has_reported_takeover = own.term > 0 && tracked.reported > 0;
            tracked.reported = tenths(now());
            let lingers = remote.is_tcp() && !remote.has(flag::HALF_OPEN);
            if !lingers || own.has(flag::COUNTED) {
                operations.push(Operation::on(if lingers { Code::Release } else { Code::Unlink }, slot));
            }
            if has_reported_takeover || self.stream.snapshot_read.is_some_and(|read| now() < read + RELAY) {
                self.stream.log.push(now(), *remote);
            }
        }
        cell.flags.fetch_or(added, Relaxed);
    }
}

/// Merges bytes, packets and sequence numbers into `cell`. Returns the flags to add.
fn merge_counters(cell: &Slot, tracked: &mut Tracked, own: &Flow, remote: &Flow) -> u32 {
    let mut added = 0;
    merge_turn(cell, own, remote);
    let (own, remote) = (&with_missed_replies(own, remote), &with_missed_replies(remote, own));
    for direction in [FROM_CLIENT, FROM_ENDPOINT] {
        let known = flag::KNOWN[direction];
        let bytes = merged_bytes(own, remote, direction);
        let gained = bytes.saturating_sub(cell.bytes[direction].fetch_max(bytes, Relaxed));
        if bytes < own.bytes[direction] {
            cell.bytes[direction].store(bytes, Relaxed);
        }
        let is_ahead = gained > 0 && bytes > own.bytes[direction];
        // The other node has counted these in its metrics.
        tracked.accounted[direction] += gained;
        let has_new_fin = remote.has(flag::FIN[direction]) && !own.has(flag::FIN[direction]);
        if remote.has(known) && (is_ahead || has_new_fin || !own.has(known)) {
            cell.sequence[direction].store(remote.sequence[direction], Relaxed);
            let gap = if direction == FROM_CLIENT { flag::GAP } else { 0 };
            cell.flags.fetch_and(!(flag::SEEN[direction] | gap), Relaxed);
            added |= known;
        }
        if cell.packets[direction].fetch_max(remote.packets[direction], Relaxed) < remote.packets[direction]
            && direction == FROM_CLIENT
        {
            cell.ack.store(remote.ack, Relaxed);
        }
    }
    added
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
fn merge_turn(cell: &Slot, own: &Flow, remote: &Flow) {
    let [known, reported] = [own, remote].map(|flow| flow.bytes[FROM_CLIENT]);
    if remote.has(flag::HALF_OPEN) || reported < known {
        return;
    }
    if remote.has(flag::REQUESTED) && reported > known {
        cell.flags.fetch_or(flag::REQUESTED, Relaxed);
    } else if own.has(flag::REQUESTED) && !remote.has(flag::REQUESTED) {
        cell.flags.fetch_and(!flag::REQUESTED, Relaxed);
        // The next request may have passed meanwhile.
        if cell.bytes[FROM_CLIENT].load(Relaxed) > reported {
            cell.flags.fetch_or(flag::REQUESTED, Relaxed);
        }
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

/// Leaves out the NAT flows whose source port a later flow has by now.
fn without_reused_ports(program: &mut Program, flows: Vec<Flow>) -> Vec<Flow> {
    let find = |flow: &Flow| {
        Operation::with(
            Code::Find,
            0,
            Mapping {
                client: flow.mapping.reply,
                ..flow.mapping
            },
        )
    };
    let mut finds: Vec<Operation> = flows.iter().map(find).collect();
    program.operate(&mut finds);
    let is_latest = |flow: &Flow, slot| {
        program
            .kernel
            .slots
            .get(slot)
            .is_none_or(|other| other.read().created <= flow.created)
    };
    let kept = flows
        .into_iter()
        .zip(finds)
        .filter(|(flow, found)| flow.mapping.mode != mode::NAT || is_latest(flow, found.slot));
    kept.map(|(flow, _)| flow).collect()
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
}
