//! Detects another tc program that keeps packets from this one.
//!
//! A probe enters the ingress of each interface that carries traffic, and passes the TCX programs and filters as a received frame does.
//! The program deletes the interface from `pending_probes`. The probe is for no MAC address, so the host's stack drops one that gets by.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{Attachments, Inputs, Program};
use crate::packets;

/// Probes that are lost in a row before the program moves to the head of the TCX programs, and before the bypass is reported.
const REPAIR_AFTER: u32 = 2;
const REPORT_AFTER: u32 = 5;

/// Consecutive lost probes, for each interface with a probe under way.
#[derive(Default)]
pub(super) struct BypassProbes(BTreeMap<u32, u32>);

impl BypassProbes {
    pub(super) fn bypassed(&self) -> impl Iterator<Item = u32> {
        self.0
            .iter()
            .filter(|(_, lost)| **lost >= REPORT_AFTER)
            .map(|(index, _)| *index)
    }

    /// Evaluates the last round of probes and sends the next. Returns the number of repairs.
    pub(super) fn probe_interfaces(
        &mut self,
        program: &mut Program,
        attachments: &mut Attachments,
        inputs: &Inputs,
    ) -> u64 {
        let mut lost = std::mem::take(&mut self.0);
        lost.retain(|index, _| program.kernel.pending_probes.remove(index).is_ok());
        let mut repairs = 0;
        for (index, address) in program.routes.used_interfaces() {
            let lost = lost.get(&index).map_or(0, |before| before.saturating_add(1));
            repairs += u64::from(lost == REPAIR_AFTER && attachments.move_first(&mut program.kernel, index));
            let socket = SocketAddr::new(address, inputs.config.port);
            let frame = [&packets::reset(socket, socket, 0, None)[..], &index.to_ne_bytes()].concat();
            if program.kernel.pending_probes.insert(&index, &0, 0).is_ok()
                && program.kernel.run("probe", &frame).is_ok()
            {
                self.0.insert(index, lost);
            }
        }
        repairs
    }
}
