//! Power cuts of all nodes at once, while writers write.
//!
//! Source: docs/correctness.md, a write is acknowledged after a majority has synced it. Then no set of power cuts can take it, and
//! every node starts from what its disk has.

use std::io::Write;
use std::sync::atomic::Ordering;

use super::oracle::state;
use super::oracle::writes::Writes;
use super::writers::{self, Desk, EndOfWork};
use crate::hardware::Kept;
use crate::{Cluster, wait};

/// Writes that are acknowledged before each cut.
const WRITES: u64 = 40;

/// Cuts the power of every node once for each of `cuts`, which say what the disks keep of what was not synced, and judges the
/// writes. If `syncs` is false the disks only say that they sync. Needs root, and moves the calling thread into a network namespace.
///
/// # Panics
/// When the nodes do not come back, or the hardware has missed something that was done to a disk.
pub fn blackouts(cuts: &[Kept], syncs: bool, journal: &mut dyn Write) -> Writes {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let desk = Desk::new(&cluster);
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    if !syncs {
        nodes.iter().for_each(|node| cluster.hardware(*node).leave_out_syncs());
    }
    let apis: Vec<_> = nodes.iter().map(|node| (cluster.api(*node), *node as u64)).collect();
    let mut differs = Vec::new();
    std::thread::scope(|scope| {
        let _end = EndOfWork(&desk);
        for (api, seed) in &apis {
            scope.spawn(|| desk.work(api, *seed));
        }
        for kept in cuts {
            let enough = desk.ledger.acknowledged() + WRITES;
            wait::until("writes are acknowledged", || match desk.ledger.acknowledged() {
                acknowledged if acknowledged >= enough => Ok(()),
                acknowledged => Err(format!("{acknowledged} of {enough}")),
            });
            let acknowledged = desk.ledger.acknowledged();
            writeln!(journal, "{acknowledged} writes, then a cut of all: {kept:?}").ok();
            cluster.cut_power(&nodes, *kept);
            nodes.iter().for_each(|node| cluster.start_again(*node));
            nodes.iter().for_each(|node| cluster.wait_ready(*node));
            let judged = desk.at_rest(|| [state::same_everywhere(&cluster), desk.judge_objects(&cluster.api(0))]);
            differs.extend(judged.into_iter().filter_map(Result::err));
        }
    });
    let mut writes = desk.ledger.judge(&writers::values(&cluster.api(0)));
    writes.faults.extend(differs);
    let tries = desk.tries.load(Ordering::Relaxed);
    writeln!(journal, "{} of {tries} writes acknowledged", writes.acknowledged).ok();
    writes
}
