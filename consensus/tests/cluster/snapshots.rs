//! Log compaction, and snapshot transfer to lagging nodes.

use guideway_consensus::Tuning;

use crate::fixture::{Cluster, eventually, long_write, write, written};

fn tuning() -> Tuning {
    Tuning {
        snapshot_log_bytes: 200_000,
        entries_kept: 5,
        ..Tuning::default()
    }
}

/// Writes enough for every running node to compact its log, and waits for that.
async fn write_past_snapshots(cluster: &Cluster, mark: &str) {
    for number in 0..120 {
        let key = format!("{mark}-{number}");
        cluster.members[0]
            .node()
            .propose(long_write(&key, 8_000))
            .await
            .expect("committed");
    }
    cluster.members[0]
        .node()
        .propose(write(mark, 1))
        .await
        .expect("committed");
    eventually("the logs are compacted", || async {
        cluster
            .running()
            .all(|member| member.node().status().log_bytes < 500_000)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_small_changes_cause_snapshot() {
    let tuning = Tuning {
        entries_kept: 5,
        ..Tuning::default()
    };
    let cluster = Cluster::start(1, tuning).await;
    let node = cluster.members[0].node();
    let mut longest = 0;
    for number in 0..600 {
        node.propose(write(&format!("small-{number}"), 1))
            .await
            .expect("committed");
        longest = longest.max(node.status().log_bytes);
    }
    eventually("the log is compacted", || async {
        node.status().log_bytes < longest / 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_receives_snapshot() {
    let mut cluster = Cluster::start(3, tuning()).await;
    cluster.members[2].crash();
    write_past_snapshots(&cluster, "first").await;
    write_past_snapshots(&cluster, "second").await;
    cluster.members[2].start().await;
    cluster.voters(3).await;
    cluster.equal_states().await;
    assert_eq!(written(&cluster.members[2].state(), "first"), Some(1));
    assert!(cluster.members[2].node().status().log_bytes < 500_000);

    // The received snapshot and the entries after it survive a restart.
    cluster.members[0]
        .node()
        .propose(write("third", 3))
        .await
        .expect("committed");
    cluster.equal_states().await;
    cluster.members[2].crash();
    cluster.members[2].start().await;
    cluster.voters(3).await;
    cluster.equal_states().await;
    assert_eq!(written(&cluster.members[2].state(), "third"), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_and_restart_from_snapshots() {
    let mut cluster = Cluster::start(1, tuning()).await;
    write_past_snapshots(&cluster, "first").await;
    cluster.join().await;
    cluster.voters(2).await;
    cluster.equal_states().await;
    assert_eq!(written(&cluster.members[1].state(), "first"), Some(1));
    for member in &mut cluster.members {
        member.crash();
    }
    for member in &mut cluster.members {
        member.start().await;
    }
    cluster.voters(2).await;
    cluster.equal_states().await;
    assert_eq!(written(&cluster.members[0].state(), "first"), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_entries_are_purged_by_their_size() {
    let tuning = Tuning {
        snapshot_log_bytes: 2 << 20,
        ..Tuning::default()
    };
    let cluster = Cluster::start(1, tuning).await;
    let node = cluster.members[0].node();
    for number in 0..60 {
        node.propose(long_write(&format!("large-{number}"), 200_000))
            .await
            .expect("committed");
    }
    // A snapshot that comes due while another is written waits for more entries.
    eventually("the log is within its limit", || async {
        node.propose(long_write("more", 10_000)).await.expect("committed");
        node.status().log_bytes <= 2 << 20
    })
    .await;
}
