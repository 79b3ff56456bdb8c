//! Promise: `guideway status --check`, `/readyz` and the metrics name a read-only, hung or full disk, and the node recovers with it.
//!
//! Needs root.

use guideway_chaos_tests::hardware::WriteFault;
use guideway_chaos_tests::{Cluster, manifest, wait};

const HEALTHY: &str = "guideway_consensus_store_healthy";

/// Waits until `status --check` on a node fails with all of these words, and returns its output.
pub(crate) fn wait_problem(cluster: &Cluster, index: usize, words: &[&str]) -> String {
    wait::until(&format!("status --check fails with {words:?}"), || {
        match cluster.member(index).guideway(&["status", "--check"]) {
            Err(output) if words.iter().all(|word| output.contains(word)) => Ok(output),
            Ok(output) | Err(output) => Err(output),
        }
    })
}

pub(crate) fn wait_no_problem(cluster: &Cluster, index: usize) {
    wait::until("no problem", || cluster.member(index).guideway(&["status", "--check"]));
}

fn assert_named(cluster: &Cluster, faulty: usize, asked: usize, cause: &str) {
    cluster.api(asked).apply(&manifest::config_map("written", cause));
    let status = wait_problem(cluster, asked, &[&cluster.node(faulty).name, "StoreFailed", cause]);
    assert!(!status.contains("guideway remove"), "{status}");
    cluster.wait_sample(&[faulty], HEALTHY, &[], |healthy| healthy < 0.5);
    wait::until("/readyz names the store", || {
        let answer = cluster
            .api(faulty)
            .get("/readyz?verbose")
            .map_err(|error| error.to_string())?;
        let text = answer.text();
        (text.contains("store") && !text.contains("peer.listen"))
            .then_some(())
            .ok_or(text)
    });
}

#[test]
fn a_failed_disk_is_named_and_its_node_recovers() {
    let cluster = Cluster::start_on_hardware(3, None);
    let leader = cluster.leader(&[0, 1, 2]);
    let (faulty, asked) = ((leader + 1) % 3, (leader + 2) % 3);
    wait_no_problem(&cluster, asked);

    cluster.hardware(faulty).fail_change(1, WriteFault::ReadOnly);
    assert_named(&cluster, faulty, asked, "Read-only file system");
    cluster.hardware(faulty).repair();
    cluster.wait_sample(&[faulty], HEALTHY, &[], |healthy| healthy > 0.5);
    wait_no_problem(&cluster, asked);

    (0..3).for_each(|index| cluster.hardware(index).fill_disk());
    wait_problem(&cluster, asked, &["DiskFull", "free space"]);
    (0..3).for_each(|index| cluster.hardware(index).free_disk());
    wait_no_problem(&cluster, asked);
    cluster.wait_caught_up(&[asked, faulty, leader]);

    cluster.hardware(faulty).delay_syncs(600_000);
    assert_named(&cluster, faulty, asked, "has not returned");
}
