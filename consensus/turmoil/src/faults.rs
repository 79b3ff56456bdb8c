//! Network and node fault injection.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use turmoil::Sim;

use crate::cluster::NODES;

/// Duration of a fault, and of the pause after it, in milliseconds.
const LENGTH: std::ops::Range<u64> = 200..4000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A two-way partition.
    CutOff,
    /// Inbound traffic is dropped.
    Deaf,
    /// Outbound traffic is dropped.
    Mute,
    /// Traffic is held, then released in a burst.
    HeldBack,
    /// Intercontinental latency.
    Far,
    /// The process crashes.
    Crash,
}

const FAULTS: [Fault; 6] = [
    Fault::CutOff,
    Fault::Deaf,
    Fault::Mute,
    Fault::HeldBack,
    Fault::Far,
    Fault::Crash,
];

/// Injects random faults, one at a time.
pub(crate) struct Faults {
    random: SmallRng,
    present: Option<(Fault, &'static str)>,
    next: Duration,
    /// Injection counts by fault name.
    pub(crate) counts: BTreeMap<String, u64>,
}

impl Faults {
    pub(crate) fn new(random: SmallRng) -> Faults {
        Faults {
            random,
            present: None,
            next: Duration::ZERO,
            counts: BTreeMap::new(),
        }
    }

    /// Heals the current fault or injects the next, when due.
    pub(crate) fn go_on(&mut self, sim: &mut Sim<'_>) {
        if sim.elapsed() < self.next {
            return;
        }
        self.next = sim.elapsed() + Duration::from_millis(self.random.random_range(LENGTH));
        if self.present.is_some() {
            return self.heal(sim);
        }
        let fault = FAULTS[self.random.random_range(0..FAULTS.len())];
        let victim = NODES[self.random.random_range(0..NODES.len())];
        *self.counts.entry(format!("{fault:?}")).or_default() += 1;
        self.present = Some((fault, victim));
        for other in others(victim) {
            match fault {
                Fault::CutOff => sim.partition(victim, other),
                Fault::Deaf => sim.partition_oneway(other, victim),
                Fault::Mute => sim.partition_oneway(victim, other),
                Fault::HeldBack => sim.hold(victim, other),
                Fault::Far => sim.set_link_latency(victim, other, Duration::from_millis(150)),
                Fault::Crash => {}
            }
        }
        if matches!(fault, Fault::Crash) {
            sim.crash(victim);
        }
    }

    /// Heals the current fault.
    pub(crate) fn heal(&mut self, sim: &mut Sim<'_>) {
        let Some((fault, victim)) = self.present.take() else {
            return;
        };
        for other in others(victim) {
            match fault {
                Fault::CutOff | Fault::Deaf | Fault::Mute => sim.repair(victim, other),
                Fault::HeldBack => sim.release(victim, other),
                Fault::Far => sim.set_link_latency(victim, other, Duration::from_millis(1)),
                Fault::Crash => {}
            }
        }
        if matches!(fault, Fault::Crash) {
            sim.bounce(victim);
        }
    }
}

fn others(victim: &str) -> impl Iterator<Item = &'static str> {
    NODES.into_iter().filter(move |node| *node != victim)
}
