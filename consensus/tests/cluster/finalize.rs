//! The cluster level rises only when the operator finalizes an upgrade, and older binaries are refused afterwards.
//!
//! A node stands for an older binary by announcing a lower level. `make test-upgrade` runs the real one.

use guideway_consensus::{FinalizeMode, Finalized, JoinError, Tuning};
use guideway_state::{Command, Outcome, Refusal};

use crate::fixture::{Cluster, Member, eventually, facts, joining, write, written};

async fn restart_at(cluster: &mut Cluster, index: usize, level: u32) {
    let member = &mut cluster.members[index];
    member.shut_down().await;
    member.facts.level = level;
    member.start().await;
    let id = member.id;
    eventually("the restart is recorded", || async {
        let is_recorded = |member: &Member| {
            let state = member.state();
            state
                .node(id)
                .is_some_and(|record| record.live && record.facts.level == level)
        };
        cluster.running().all(is_recorded)
    })
    .await;
}

async fn refusal(cluster: &Cluster) -> String {
    cluster.leader().await;
    let finalized = cluster.members[0].node().finalize(FinalizeMode::RefuseChanges).await;
    finalized.expect_err("some member is not ready").to_string()
}

fn identity_version(member: &Member) -> u64 {
    let bytes = std::fs::read(member.data_dir.join("identity.json")).expect("an identity");
    let identity: serde_json::Value = serde_json::from_slice(&bytes).expect("JSON");
    identity["version"].as_u64().expect("a version")
}

fn backup_version(member: &Member) -> String {
    let applied = member.node().watch().borrow().clone();
    let head = guideway_consensus::backup(&applied).next().expect("a head");
    String::from_utf8_lossy(&head)
        .lines()
        .next()
        .expect("a line")
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn formats_change_only_after_finalize() {
    let mut cluster = Cluster::start_at(12, 3, Tuning::default()).await;
    restart_at(&mut cluster, 0, 13).await;
    restart_at(&mut cluster, 1, 13).await;
    let message = refusal(&cluster).await;
    assert!(
        message.contains("0.8.0 or newer") && message.contains("node-3 runs 0.0.0"),
        "{message}"
    );

    // An entry that the third node cannot decode must not reach its log, even as a refused one.
    let node = cluster.members[0].node();
    let proposed = node.propose(Command::Finalize { level: 13 }).await.expect("an answer");
    assert!(
        matches!(proposed.outcome, Outcome::Refused(Refusal::NodeTooOld { .. })),
        "{proposed:?}"
    );

    restart_at(&mut cluster, 2, 13).await;
    cluster.members[2].shut_down().await;
    let message = refusal(&cluster).await;
    assert!(message.contains("node-3 is down"), "{message}");
    cluster.members[2].start().await;
    let node = cluster.members[0].node();
    eventually("a dry run passes", || async {
        node.finalize(FinalizeMode::DryRun).await.is_ok()
    })
    .await;
    for member in cluster.running() {
        assert_eq!((member.state().level(), identity_version(member)), (12, 7));
        assert_eq!(backup_version(member), "guideway-backup 7");
    }

    let raised_from = |from| Finalized {
        from,
        to: 13,
        changes: Vec::new(),
    };
    assert_eq!(
        node.finalize(FinalizeMode::RefuseChanges).await.expect("ready"),
        raised_from(12)
    );
    assert_eq!(
        node.finalize(FinalizeMode::RefuseChanges).await.expect("done"),
        raised_from(13)
    );
    eventually("every data directory is marked", || async {
        cluster.running().all(|member| identity_version(member) == 8)
    })
    .await;
    assert_eq!(backup_version(&cluster.members[2]), "guideway-backup 8");
    node.propose(write("after", 1)).await.expect("committed");
    restart_at(&mut cluster, 0, 13).await;
    cluster.equal_states().await;
    assert_eq!(written(&cluster.members[0].state(), "after"), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_binary_join_reports_required_version() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    assert_eq!(identity_version(&cluster.members[0]), 8);
    let directory = tempfile::tempdir().expect("a directory");
    let mut old = facts("old", "127.0.0.1:1".parse().expect("an address"));
    old.level = 12;
    let joined = guideway_consensus::join(directory.path(), joining(cluster.members[0].token().await, old)).await;
    let Err(JoinError::Unreachable { problem, .. }) = joined else {
        panic!("{joined:?}");
    };
    assert!(
        problem.contains("upgrade that node to Guideway 0.8.0 or newer"),
        "{problem}"
    );
    assert_eq!(cluster.members[0].state().nodes().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_member_is_excluded_from_quorum() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let old = &mut cluster.members[2];
    old.shut_down().await;
    old.facts.level = 12;
    old.start().await;
    let id = old.id;
    eventually("it is marked down", || async {
        cluster.members[0].state().node(id).is_some_and(|record| !record.live)
    })
    .await;
    cluster.members[1].shut_down().await;
    let proposed = cluster.members[0].node().propose(write("alone", 1)).await;
    assert!(proposed.is_err(), "{proposed:?}");
}
