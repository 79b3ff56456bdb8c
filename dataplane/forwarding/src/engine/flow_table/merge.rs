//! Finds or installs the slots for the flows of another node, or of the previous process.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use super::Pass;
use super::tracked::Tracked;
use crate::abi::{Code, Flow, Mapping, Operation, cookie, flag, mode};
use crate::engine::{FlowTable, Program};
use crate::lifecycle::{self, Event, Origin};
use crate::lifetime::SECOND;

/// The state of a handshake, which a flow keeps when it is installed from another table.
const HANDSHAKE: u32 = flag::HALF_OPEN | flag::UNVERIFIED_ACK | flag::INCONCLUSIVE;

/// A node passes deletions on for this long after a peer has read its snapshot, which may have had the flow after the peer deleted it.
const RELAY: i64 = 10 * SECOND;

/// The reports about replaced flows are kept for this long at least, and for at most so many flows.
const REPLACED_AGE: i64 = SECOND;
const MAX_REPLACED: usize = 16_384;

/// The reports about flows whose tuple a new connection has, by ID. The index no longer finds their slots, so the sweep takes them from here.
#[derive(Default)]
pub(super) struct Replaced {
    generations: [BTreeMap<u64, Vec<Flow>>; 2],
    rotated: i64,
}

impl Replaced {
    pub(super) fn take(&mut self, id: u64) -> Vec<Flow> {
        self.generations
            .iter_mut()
            .rev()
            .filter_map(|reports| reports.remove(&id))
            .flatten()
            .collect()
    }

    pub(super) fn expire(&mut self, now: i64) {
        if now >= self.rotated + REPLACED_AGE {
            (self.generations[1], self.rotated) = (std::mem::take(&mut self.generations[0]), now);
        }
    }
}

impl FlowTable {
    /// `offset` turns the flows' times into this node's. Returns the flows that were missing.
    pub(in crate::engine) fn merge(
        &mut self,
        pass: &mut Pass<'_>,
        flows: &[Flow],
        offset: i64,
        origin: Origin,
    ) -> Vec<Flow> {
        let flows = lifecycle::latest(flows, offset);
        let mut finds = Vec::from_iter(flows.iter().map(|flow| Operation::with(Code::Find, 0, flow.mapping)));
        pass.program.operate(&mut finds);
        let mut missing = Vec::new();
        for (remote, found) in flows.iter().zip(finds) {
            match pass.read(found.slot) {
                Some(local) if local.mapping.id == remote.mapping.id => self.update(pass, found.slot, remote),
                successor => {
                    if successor.is_some() && self.replaced.generations[0].len() < MAX_REPLACED {
                        self.replaced.generations[0]
                            .entry(remote.mapping.id)
                            .or_default()
                            .push(*remote);
                    }
                    missing.extend(origin.admit(remote, successor.as_ref(), &mut self.stream.log, pass.now));
                }
            }
        }
        pass.flush();
        let missing = without_reused_ports(pass.program, missing);
        self.install(pass, missing)
    }

    fn install(&mut self, pass: &mut Pass<'_>, mut flows: Vec<Flow>) -> Vec<Flow> {
        let install = |flow: &Flow| Operation::with(Code::Install, flow.flags & HANDSHAKE, flow.mapping);
        pass.operations.extend(flows.iter().map(install));
        let mut slots = pass.flush().into_iter().map(|operation| operation.slot);
        flows.retain(|remote| {
            // The program has counted why there was no room.
            let Some((slot, cell)) = slots
                .next()
                .and_then(|slot| Some((slot, pass.program.kernel.slots.get(slot)?)))
            else {
                return false;
            };
            cell.created.store(remote.created, Relaxed);
            cell.seen.store(remote.seen, Relaxed);
            self.update(pass, slot, remote);
            true
        });
        pass.flush();
        flows
    }

    pub(super) fn update(&mut self, pass: &mut Pass<'_>, slot: u32, remote: &Flow) {
        let Some(own) = pass.read(slot) else {
            return;
        };
        if !own.has(flag::CLOSED) && remote.is_handed_over() && self.handovers.attach(slot, remote) {
            Tracked::of(&mut self.tracked, slot).names = None;
        }
        if own.is_pending() && own.is_open() && remote.has_cookie_flag(cookie::SPLICED) {
            // For a flow that it has, the program only copies the offsets.
            pass.operations.push(Operation::with(Code::Install, 0, remote.mapping));
        }
        let was_in_snapshot = self.stream.snapshot_read.is_some_and(|read| pass.now < read + RELAY);
        self.step(
            pass,
            (slot, &own),
            None,
            Event::Report {
                remote,
                was_in_snapshot,
            },
        );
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
