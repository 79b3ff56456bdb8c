//! Promise: with default settings a cluster elects leaders and takes writes on disks that sync in 500 ms and links with
//! 300 ms round trips, and goes back to its fast timeouts afterwards. Where it cannot write, the error names the cause.
//!
//! Needs root.

use guideway_chaos_tests::{Api, Cluster, manifest, wait};

const SCALE: &str = "guideway_consensus_timeout_scale";

#[test]
fn a_leader_is_replaced_on_slow_disks_across_a_slow_link() {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let leader = cluster.leader(&[0, 1, 2]);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    // The two survivors need each other, so every vote and write crosses the link.
    cluster.move_away(others[0], 150);
    (0..3).for_each(|index| cluster.hardware(index).delay_syncs(500));
    cluster.kill(leader);
    cluster.api(others[0]).apply(&manifest::config_map("elected", "1"));
    let gateway = manifest::gateway("slow", &[("main", 8000)]);
    for (index, object) in others.into_iter().zip([&gateway, &manifest::config_map("second", "1")]) {
        let created = cluster.api(index).create(object).expect("an answer");
        assert_eq!(created.status, 201, "{}\n{}", created.text(), cluster.output());
    }
    cluster.api(others[1]).wait_condition(&gateway, "Programmed", "True");
    let log = cluster.restarted(others[1]).output().join("\n");
    assert!(log.contains("Raft timeouts are stretched"), "{log}");

    cluster.move_back();
    (0..3).for_each(|index| cluster.hardware(index).delay_syncs(0));
    for index in others {
        cluster.wait_sample(&[index], SCALE, &[], |scale| (0.5..1.5).contains(&scale));
    }
}

#[test]
fn a_write_that_finds_no_leader_names_the_cause() {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let leader = cluster.leader(&[0, 1, 2]);
    let [asked, stalled] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.hardware(stalled).delay_syncs(600_000);
    cluster.kill(leader);
    let api = cluster.api(asked);
    let cause = format!(
        "2 of 3 voters are reachable: an fdatasync on {} has not returned",
        cluster.node(stalled).name
    );
    wait_refusal(&api, &cause);
    cluster.kill(stalled);
    wait_refusal(&api, "no majority of the cluster (1 of 3 voters reachable)");
}

fn wait_refusal(api: &Api, wanted: &str) {
    wait::until(wanted, || {
        let answer = api
            .create(&manifest::config_map("refused", "1"))
            .map_err(|error| error.to_string())?;
        answer
            .text()
            .contains(wanted)
            .then_some(())
            .ok_or_else(|| answer.text())
    });
}
