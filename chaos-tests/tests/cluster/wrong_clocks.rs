//! Promise: one wrong clock does not move the cluster's time, a cluster whose time has moved recovers, and `guideway status` names
//! the clock.
//!
//! Needs root.

use std::time::Duration;

use guideway_chaos_tests::{Cluster, manifest, wait};
use jiff::Timestamp;

use crate::cluster::disk_faults::{wait_no_problem, wait_problem};

const YEAR_S: i64 = 365 * 24 * 3600;

fn ban_for_a_day(cluster: &Cluster, index: usize, address: &str) -> Result<String, String> {
    cluster.member(index).guideway(&["ban", address, "--for", "24h"])
}

/// Writes an object through a node, and returns how far its creation time is from the test's clock.
fn time_error(cluster: &Cluster, index: usize, name: &str) -> Result<Duration, String> {
    let answer = cluster.api(index).create(&manifest::config_map(name, "1"));
    let object = answer.map_err(|error| error.to_string())?.json();
    let created = object["metadata"]["creationTimestamp"].as_str();
    let created: Timestamp = created.ok_or(object.to_string())?.parse().expect("a time");
    let now = std::time::UNIX_EPOCH.elapsed().expect("a time after 1970");
    Ok(created
        .duration_since(Timestamp::UNIX_EPOCH)
        .unsigned_abs()
        .abs_diff(now))
}

fn wait_time_error(cluster: &Cluster, index: usize, prefix: &str) -> Duration {
    let mut number = 0;
    wait::until("a write", || {
        number += 1;
        time_error(cluster, index, &format!("{prefix}-{number}"))
    })
}

#[test]
fn one_wrong_clock_moves_nothing_and_is_named() {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let leader = cluster.leader(&[0, 1, 2]);
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    ban_for_a_day(&cluster, other, "203.0.113.1").expect("banned");

    cluster.hardware(leader).move_clock(YEAR_S);
    assert!(wait_time_error(&cluster, other, "ahead") < Duration::from_secs(3600));
    wait_problem(&cluster, other, &[&cluster.node(leader).name, "ClockSkew", "NTP"]);
    cluster.hardware(leader).move_clock(0);
    wait_no_problem(&cluster, other);
    ban_for_a_day(&cluster, other, "203.0.113.2").expect("banned");
    let bans = cluster.api(other).list("/apis/guideway.dev/v1alpha1/bans", 10);
    assert_eq!(bans.expect("listed").len(), 2);

    for (offset_s, skew) in [(-20 * 60, "20 minutes behind"), (20 * 60, "20 minutes ahead of")] {
        cluster.kill(third);
        cluster.hardware(third).move_clock(offset_s);
        // Its own API takes the new cluster's client certificate for not yet valid, so the others are asked.
        cluster.start_again(third);
        let status = wait_problem(&cluster, other, &[&cluster.node(third).name, skew, "NTP"]);
        assert!(!status.contains("guideway remove"), "{status}");
    }
}

#[test]
fn a_cluster_whose_time_has_moved_ahead_recovers() {
    let mut cluster = Cluster::start_on_hardware(3, None);
    let leader = cluster.leader(&[0, 1, 2]);
    // Every clock jumps, by less than the certificates last.
    (0..3).for_each(|index| cluster.hardware(index).move_clock(3 * 24 * 3600));
    let mut round = 0;
    wait::until("the cluster's time has moved", || {
        round += 1;
        let error = time_error(&cluster, leader, &format!("moved-{round}"))?;
        (error > Duration::from_secs(24 * 3600))
            .then_some(())
            .ok_or(format!("{error:?}"))
    });
    for index in 0..3 {
        cluster.kill(index);
        cluster.hardware(index).move_clock(0);
    }
    (0..3).for_each(|index| cluster.start_again(index));
    wait::until("a Ban of a day is accepted", || {
        ban_for_a_day(&cluster, 0, "203.0.113.1")
    });
    assert!(wait_time_error(&cluster, 0, "recovered") < Duration::from_secs(3600));
    cluster.remove(2, 0);
    cluster.join_again(2, 0);
    wait_no_problem(&cluster, 0);
}
