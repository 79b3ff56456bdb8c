//! Split brain, as a negative control: `guideway recover` runs on a partitioned leader whose peers are alive. Both
//! sides then acknowledge writes, which the `writes` oracle must catch.
//!
//! Nodes never split by themselves, so this violates the precondition of `recover` on purpose.

use std::io::Write;

use super::faults::Injection;
use super::oracle::writes::Writes;
use super::schedule::Fault;
use super::writers::{self, StopWriters, Workload};
use crate::{Cluster, wait};

/// Writes per side after the split: several per counter.
const WRITES: u64 = 80;

/// Splits a cluster during writes, and checks the acknowledged ones. The split is not healed, because the logs have
/// diverged. Needs root, and moves the calling thread into a network namespace.
///
/// # Panics
/// When one side does not write.
pub fn split(journal: &mut dyn Write) -> Writes {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let workload = Workload::new(&cluster);
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    let leader = cluster.leader(&nodes);
    let ask = (leader + 1) % cluster.size();
    let apis: Vec<_> = nodes.iter().map(|node| (cluster.api(*node), *node as u64)).collect();
    let made = |cluster: &Cluster, node| writers::values(&cluster.api(node)).iter().sum::<u64>();
    std::thread::scope(|scope| {
        let _end = StopWriters(&workload);
        for (api, seed) in &apis {
            scope.spawn(|| workload.work(api, *seed));
        }
        let injection = Injection {
            fault: Fault::CutOff,
            victim: leader,
            ask,
            draw: 0,
        };
        injection.inject(&mut cluster);
        cluster.recover(leader);
        for node in [leader, ask] {
            let enough = made(&cluster, node) + WRITES;
            wait::until("a side writes", || match made(&cluster, node) {
                count if count >= enough => Ok(()),
                count => Err(format!("{count} of {enough}")),
            });
        }
    });
    for node in [leader, ask] {
        writeln!(journal, "node {node} has {} writes", made(&cluster, node)).ok();
    }
    workload.history.check(&writers::values(&cluster.api(ask)))
}
