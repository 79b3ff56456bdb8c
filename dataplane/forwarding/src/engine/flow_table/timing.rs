//! Reads the measurements that `bpf/timing.h` takes of a flow.

use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::Duration;

use guideway_accounting::Side;
use guideway_accounting::measurement::{EndpointReset, Measurement};
use guideway_plan::session::Performance;

use crate::abi::{AWAITS_REQUEST, FROM_CLIENT, FROM_ENDPOINT, Flow, LONG_TIME, LONG_TIME_SHIFT, RESPONSES, flag, mode};
use crate::engine::Program;
use crate::kernel::TimingSlot;
use crate::session::Reason;

fn decode(time: u16) -> u32 {
    match time & LONG_TIME {
        0 => time.into(),
        _ => u32::from(time & !LONG_TIME) << LONG_TIME_SHIFT,
    }
}

fn encode(micros: u32) -> u16 {
    match u16::try_from(micros) {
        Ok(time @ ..LONG_TIME) => time,
        Ok(_) | Err(_) => {
            LONG_TIME | u16::try_from(micros >> LONG_TIME_SHIFT).map_or(u16::MAX, |units| units.min(LONG_TIME - 1))
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "only differences are used")]
fn low_half(count: u32) -> u16 {
    count as u16
}

impl Program {
    /// With DirectReturn the node sees no replies, and so measures nothing.
    fn timing(&self, slot: u32, flow: &Flow) -> Option<&TimingSlot> {
        self.kernel.timings.get(slot).filter(|_| flow.mapping.mode == mode::NAT)
    }

    pub(super) fn connect_time(&self, slot: u32, flow: &Flow) -> Option<Duration> {
        let micros = self.timing(slot, flow)?.connect_us.load(Relaxed);
        (micros > 0 && !flow.has(flag::STRAY_SYN)).then(|| Duration::from_micros(micros.into()))
    }

    pub(super) fn performance(&self, slot: u32, flow: &Flow) -> Performance {
        let known = |micros: u32| (micros > 0).then_some(micros);
        self.timing(slot, flow)
            .map_or_else(Performance::default, |timing| Performance {
                response_us: known(decode(timing.longest.load(Relaxed))),
                rtt_us: timing.rtt_us.each_ref().map(|micros| known(micros.load(Relaxed))),
                retransmits: (timing.retransmits.each_ref()).map(|count| flow.is_tcp().then(|| count.load(Relaxed))),
            })
    }

    /// Continues the figures of a connection that the proxy has handed over.
    pub(super) fn inherit_performance(&self, slot: u32, performance: &Performance, is_tls: bool) {
        let Some(timing) = self.kernel.timings.get(slot) else {
            return;
        };
        timing
            .longest
            .fetch_max(encode(performance.response_us.unwrap_or(0)), Relaxed);
        timing.is_tls.store(is_tls.into(), Relaxed);
        for side in [FROM_CLIENT, FROM_ENDPOINT] {
            let retransmits = performance.retransmits[side].unwrap_or(0);
            timing.rtt_us[side].store(performance.rtt_us[side].unwrap_or(0), Relaxed);
            timing.retransmits[side].fetch_add(retransmits, Relaxed);
            timing.counted_retransmits[side].store(low_half(retransmits), Relaxed);
        }
    }

    /// Takes the retransmissions and the samples since the last call, and asks for another.
    pub(super) fn take_measurements(&self, slot: u32, flow: &Flow, wants_samples: bool) -> Vec<Measurement> {
        let (Some(timing), Some(cell)) = (self.timing(slot, flow), self.kernel.slots.get(slot)) else {
            return Vec::new();
        };
        let written = timing.written.load(Acquire);
        let new = usize::from(written.wrapping_sub(timing.read.swap(written, Relaxed))).min(RESPONSES);
        let response =
            |age: usize| timing.responses[(usize::from(written) + RESPONSES - 1 - age) % RESPONSES].load(Relaxed);
        let time = |micros: u32| Duration::from_micros(micros.into());
        let mut taken = Vec::new();
        if wants_samples {
            taken.reserve_exact(if flow.is_tcp() { new + 2 } else { new });
            taken.extend((0..new).map(|age| Measurement::ResponseTime(time(decode(response(age))))));
        }
        for side in Side::BOTH.into_iter().filter(|_| flow.is_tcp()) {
            if wants_samples && let rtt_us @ 1.. = timing.rtt_us[side.index()].load(Relaxed) {
                taken.push(Measurement::RoundTripTime(side, time(rtt_us)));
            }
            let all = low_half(timing.retransmits[side.index()].load(Relaxed));
            let counted = &timing.counted_retransmits[side.index()];
            if let new @ 1.. = all.wrapping_sub(counted.load(Relaxed)) {
                counted.store(all, Relaxed);
                taken.push(Measurement::Retransmits(side, new.into()));
            }
        }
        if flow.is_tcp() && flow.sample == 0 {
            cell.sample.store(AWAITS_REQUEST, Relaxed);
        }
        taken
    }

    /// The reason to report for a flow: a reset that only follows a complete exchange is a close.
    pub(super) fn close_reason(&self, slot: u32, flow: &Flow, reason: Reason) -> Reason {
        let Some(timing) = self.timing(slot, flow).filter(|_| reason == Reason::BackendRst) else {
            return reason;
        };
        let (answered, next) = (timing.answered.load(Relaxed), flow.sequence[FROM_CLIENT]);
        let reset = EndpointReset {
            has_answered: flow.bytes[FROM_ENDPOINT] > 0,
            is_tls: timing.is_tls.load(Relaxed) != 0,
            closed_by: Side::BOTH.into_iter().find(|side| flow.has(flag::FIN[side.index()])),
            unanswered_bytes: if answered == 0 { 0 } else { next.wrapping_sub(answered) },
            bytes_after_fin: flow.sequence[FROM_ENDPOINT].wrapping_sub(flow.ack),
        };
        match reset.ordinary_close() {
            Some(Side::Client) => Reason::ClientFin,
            Some(Side::Endpoint) => Reason::BackendFin,
            None => reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_order_and_lose_at_most_a_sixteenth() {
        let times = [1, 32_767, 32_768, 40_000, 900_000, 67_000_000];
        assert!(times.map(encode).is_sorted() && encode(u32::MAX) == u16::MAX);
        assert!(
            times
                .iter()
                .all(|time| (time - time / 16..=*time).contains(&decode(encode(*time))))
        );
    }
}
