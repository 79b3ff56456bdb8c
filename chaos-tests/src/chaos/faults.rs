//! Injects and heals faults. The run confirms that a fault took effect before it continues.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::schedule::Fault;
use crate::hardware::Kept;
use crate::{Cluster, manifest, process, wait};

/// The peer port.
const PEER_PORT: u16 = 7444;

/// The one-way delay of a distant node: a WAN link, well below the liveness timeout.
const DISTANCE_MS: u32 = 25;

/// The delay of each sync on a slow disk.
const SYNC_DELAY_MS: u32 = 300;

/// The clock jump; certificates tolerate five minutes.
const JUMP_S: i64 = 240;

/// Missed writes that force a snapshot transfer: more than the 1 000 entries kept after a snapshot, and enough bytes
/// for two snapshots.
const MISSED_WRITES: usize = 2500;
const MISSED_BYTES: usize = 1024;

/// The log entries that a restored disk lacks, at least.
const LOST_ENTRIES: u64 = 20;

const BULK_WRITERS: usize = 8;

/// A fault and its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Injection {
    pub(super) fault: Fault,
    pub(super) victim: usize,
    /// An unaffected node, for API requests.
    pub(super) ask: usize,
    /// Seeds the fault's random choices.
    pub(super) draw: u64,
}

/// The affected nodes: the victim, or for a partition the largest minority.
pub(super) fn group(fault: Fault, victim: usize, size: usize) -> Vec<usize> {
    match fault {
        Fault::CutOff | Fault::Deaf => (0..(size - 1) / 2).map(|more| (victim + more) % size).collect(),
        Fault::Rolling => Vec::new(),
        _ => vec![victim],
    }
}

impl Injection {
    /// Injects the fault and waits until it takes effect. Returns the restarted nodes.
    pub(super) fn inject(self, cluster: &mut Cluster) -> Vec<usize> {
        let Injection { victim, ask, .. } = self;
        match self.fault {
            Fault::Kill | Fault::LeftBehind => cluster.kill(victim),
            Fault::PowerCut => cluster.cut_power(&[victim], Kept::Some(self.draw)),
            Fault::RestoredDisk => restore_disk(cluster, victim),
            Fault::LoneStart => {
                let served = plan_generation(cluster, victim);
                cluster.cut_power(&[victim], Kept::Some(self.draw));
                self.wait_until_noticed(cluster);
                self.partition(cluster);
                cluster.start_again(victim);
                wait::until("the node serves its last plan", || {
                    match plan_generation(cluster, victim) {
                        generation if generation >= served => Ok(()),
                        generation => Err(format!("generation {generation} instead of {served}")),
                    }
                });
            }
            Fault::Freeze => process::signal(cluster.node(victim).pid, Signal::STOP),
            Fault::CutOff | Fault::Deaf | Fault::Loss => self.partition(cluster),
            Fault::Distance => {
                cluster.move_away(victim, DISTANCE_MS);
                let node = cluster.listener(victim, PEER_PORT);
                wait::until("the latency takes effect", || {
                    let begun = Instant::now();
                    TcpStream::connect(node).map_err(|error| error.to_string())?;
                    let took = begun.elapsed();
                    let is_far = took >= 2 * Duration::from_millis(DISTANCE_MS.into());
                    is_far.then_some(()).ok_or_else(|| format!("{took:?}"))
                });
            }
            Fault::SlowDisk => self.slow_disk(cluster),
            Fault::FullDisk => {
                cluster.hardware(victim).fill_disk();
                let mut number = 0;
                wait::until("a write is refused with 507", || {
                    number += 1;
                    let object = manifest::config_map(&format!("full-{}-{number}", self.draw), "0");
                    let response = cluster.api(ask).create(&object);
                    match response.map_err(|error| error.to_string())?.status {
                        507 => Ok(()),
                        status => Err(status.to_string()),
                    }
                });
            }
            Fault::Clock => self.move_clock(cluster),
            Fault::Rolling => return rolling_restart(cluster),
            Fault::Replace => {
                cluster.remove(victim, ask);
                return Vec::new();
            }
        }
        if self.fault.is_noticed() {
            self.wait_until_noticed(cluster);
        }
        Vec::new()
    }

    fn wait_until_noticed(self, cluster: &Cluster) {
        for hit in group(self.fault, self.victim, cluster.size()) {
            wait::until("the others count the node as down", || {
                let live = cluster.node(hit).field(&cluster.api(self.ask), "/status/live")?;
                if live == false { Ok(()) } else { Err(live.to_string()) }
            });
        }
    }

    /// Heals the fault. Returns the restarted nodes.
    pub(super) fn heal(self, cluster: &mut Cluster) -> Vec<usize> {
        let Injection { victim, ask, .. } = self;
        if self.fault == Fault::LeftBehind {
            // Only after the probes, because a flow that is idle beyond the grace period may move.
            write_bulk(cluster, ask);
        }
        // After a long freeze, the workers' watchdog may end the node.
        let ended = match self.fault {
            Fault::Kill | Fault::PowerCut | Fault::LeftBehind | Fault::RestoredDisk => true,
            Fault::LoneStart => {
                cluster.in_box(victim, "nft delete table inet chaos");
                cluster.wait_ready(victim);
                return vec![victim];
            }
            Fault::Freeze => {
                process::signal(cluster.node(victim).pid, Signal::CONT);
                wait::until("the node answers or has ended", || answers_or_ended(cluster, victim))
            }
            Fault::CutOff | Fault::Deaf | Fault::Loss => {
                for hit in group(self.fault, victim, cluster.size()) {
                    cluster.in_box(hit, "nft delete table inet chaos");
                }
                false
            }
            Fault::Distance => {
                cluster.move_back();
                false
            }
            Fault::SlowDisk => {
                cluster.hardware(victim).delay_syncs(0);
                false
            }
            Fault::FullDisk => {
                cluster.hardware(victim).free_disk();
                false
            }
            Fault::Clock => {
                cluster.hardware(victim).move_clock(0);
                false
            }
            Fault::Replace => {
                cluster.join_again(victim, ask);
                return vec![victim];
            }
            Fault::Rolling => return Vec::new(),
        };
        if ended {
            cluster.kill(victim);
            cluster.start_again(victim);
        }
        for hit in group(self.fault, victim, cluster.size()) {
            cluster.wait_ready(hit);
        }
        if self.fault == Fault::LeftBehind {
            cluster.wait_sample(&[victim], "guideway_consensus_snapshots_received_total", &[], |count| {
                count > 0.0
            });
        }
        if ended { vec![victim] } else { Vec::new() }
    }

    /// Drops peer traffic between the affected nodes and the rest.
    fn partition(self, cluster: &Cluster) {
        let (all, none, some) = ("drop", "accept", "numgen random mod 100 < 20 drop");
        let [inbound, outbound] = match self.fault {
            Fault::CutOff | Fault::LoneStart => [all, all],
            Fault::Deaf => [all, none],
            _ => [some, some],
        };
        let hit = group(self.fault, self.victim, cluster.size());
        let rest = (0..cluster.size()).filter(|node| !hit.contains(node));
        let rest: Vec<String> = rest.map(|node| cluster.node(node).address.to_string()).collect();
        let rest = rest.join(", ");
        let mut script = "add table inet chaos\n".to_owned();
        for (hook, side, verdict) in [("input", "saddr", inbound), ("output", "daddr", outbound)] {
            script += &format!("add chain inet chaos {hook} {{ type filter hook {hook} priority 0; }}\n");
            for end in ["sport", "dport"] {
                script +=
                    &format!("add rule inet chaos {hook} ip {side} {{ {rest} }} tcp {end} {PEER_PORT} {verdict}\n");
            }
        }
        for node in hit {
            cluster.in_box(node, &format!("nft -f - <<'END'\n{script}END"));
        }
    }

    fn slow_disk(self, cluster: &Cluster) {
        let took = || cluster.sample(&[self.victim], "guideway_consensus_fsync_seconds_sum", &[]);
        let before = took();
        cluster.hardware(self.victim).delay_syncs(SYNC_DELAY_MS);
        wait::until("a sync is slow", || {
            let more = took() - before;
            if more > f64::from(SYNC_DELAY_MS) / 1000.0 {
                Ok(())
            } else {
                Err(more.to_string())
            }
        });
    }

    fn move_clock(self, cluster: &Cluster) {
        let jump = if self.draw.is_multiple_of(2) { JUMP_S } else { -JUMP_S };
        let hardware = cluster.hardware(self.victim);
        let before = hardware.moved_times();
        hardware.move_clock(jump);
        wait::until("the node reads the shifted clock", || match hardware.moved_times() {
            count if count > before => Ok(()),
            count => Err(count.to_string()),
        });
    }
}

/// Leaves the node dead, with the disk that it had a few writes earlier.
fn restore_disk(cluster: &mut Cluster, node: usize) {
    let pid = cluster.node(node).pid;
    process::signal(pid, Signal::STOP);
    wait::until_equal("whether the node has stopped", &true, || process::is_stopped(pid));
    let snapshot = cluster.hardware(node).snapshot();
    process::signal(pid, Signal::CONT);
    let applied = own_status(cluster, node, "/status/appliedIndex");
    wait::until("the node has newer entries", || {
        match own_status(cluster, node, "/status/appliedIndex") {
            index if index >= applied + LOST_ENTRIES => Ok(()),
            index => Err(format!("{index} after {applied}")),
        }
    });
    cluster.kill(node);
    cluster.hardware(node).restore(snapshot);
}

fn plan_generation(cluster: &Cluster, node: usize) -> u64 {
    own_status(cluster, node, "/status/planGeneration")
}

fn own_status(cluster: &Cluster, node: usize, pointer: &str) -> u64 {
    wait::until(pointer, || {
        let value = cluster.node(node).field(&cluster.api(node), pointer)?;
        value.as_u64().ok_or_else(|| value.to_string())
    })
}

/// Restarts the nodes one by one, like a rolling upgrade.
fn rolling_restart(cluster: &mut Cluster) -> Vec<usize> {
    let all: Vec<usize> = (0..cluster.size()).collect();
    for node in &all {
        cluster.restarted(*node).signal(Signal::TERM);
        cluster.restarted(*node).wait();
        cluster.restart(*node);
        crate::mesh::wait_settled(cluster, &all);
    }
    all
}

/// Writes enough that a node that is down will need a snapshot.
fn write_bulk(cluster: &Cluster, ask: usize) {
    let api = cluster.api(ask);
    std::thread::scope(|scope| {
        for writer in 0..BULK_WRITERS {
            let api = &api;
            scope.spawn(move || {
                let mut object = manifest::config_map(&format!("bulk-{writer}"), "0");
                api.apply(&object);
                let path = crate::api::path_of(&object);
                for round in 0..MISSED_WRITES / BULK_WRITERS {
                    object["data"]["value"] = format!("{round:0>MISSED_BYTES$}").into();
                    // Failed writes are not retried; the caller checks that a snapshot was received.
                    api.send("PUT", &path, &object).ok();
                }
            });
        }
    });
}

fn answers_or_ended(cluster: &Cluster, victim: usize) -> Result<bool, String> {
    if !process::is_running(cluster.node(victim).pid) {
        return Ok(true);
    }
    let response = cluster.api(victim).get("/livez").map_err(|error| error.to_string())?;
    if response.status == 200 {
        Ok(false)
    } else {
        Err(response.text())
    }
}
