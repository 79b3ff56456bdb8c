//! Validation at initialization and startup.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use guideway_consensus::{Config, Consensus, InitError, LeaderContact, Names, StartError, Tuning};
use guideway_plan::NodeId;
use guideway_plan::node::{Incarnation, NodeStats};
use guideway_resources::level;
use guideway_state::{Command, Refusal};

use crate::fixture::{Cluster, eventually, facts, founding, init};

fn config(data_dir: &std::path::Path, peer_listen: SocketAddr) -> Config {
    Config {
        data_dir: data_dir.to_owned(),
        peer_listen,
        facts: facts("node-1", peer_listen),
        names: Names::default(),
        incarnation: Incarnation(1),
        figures: std::sync::Arc::new(NodeStats::default),
        answers: std::sync::Arc::new(|request| Box::pin(async { request })),
        ledger: guideway_consensus::no_audit_sink(),
        entries: guideway_consensus::as_written(),
        tuning: Tuning::default(),
    }
}

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

async fn refused(config: Config) -> StartError {
    match Consensus::start(config).await {
        Ok(_) => panic!("it started"),
        Err(error) => error,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_directory_fails_to_start() {
    let directory = tempfile::tempdir().expect("a directory");
    let error = refused(config(directory.path(), loopback())).await;
    assert!(matches!(error, StartError::NotInitialised { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains("init") && text.contains("join"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn init_rejects_unsupported_level() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut old = facts("node-1", loopback());
    old.level = level::OLDEST - 1;
    match init(directory.path(), &old).await {
        Err(InitError::Refused(refusal)) => {
            assert!(matches!(*refusal, Refusal::NodeTooOld { needed: 6, .. }), "{refusal:?}");
        }
        other => panic!("no binary applies that level: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_key_file_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    init(directory.path(), &facts("node-1", loopback()))
        .await
        .expect("created");
    for name in ["node.key", "ca.key", "ca.crt"] {
        let file = directory.path().join("identity").join(name);
        let kept = std::fs::read(&file).expect("exists");
        std::fs::remove_file(&file).expect("removed");
        let error = refused(config(directory.path(), loopback())).await;
        assert!(matches!(error, StartError::Credentials(_)), "{error}");
        assert!(error.to_string().contains(name), "{error}");
        std::fs::write(&file, kept).expect("written");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_keys_are_owner_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let data_dir = directory.path().join("data");
    init(&data_dir, &facts("node-1", loopback())).await.expect("created");
    let mode = |path: &std::path::Path| path.metadata().expect("exists").permissions().mode() & 0o777;
    let identity = data_dir.join("identity");
    assert_eq!((mode(&data_dir), mode(&identity)), (0o700, 0o700));
    for (name, wanted) in [
        ("node.key", 0o600),
        ("ca.key", 0o600),
        ("ca.crt", 0o644),
        ("node.crt", 0o644),
    ] {
        assert_eq!(mode(&identity.join(name)), wanted, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_runs_once_and_requires_init_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let facts = facts("node-1", loopback());
    let wrong = guideway_consensus::init(
        directory.path(),
        Command::RemoveNode { node: NodeId(1) },
        founding("127.0.0.1:1"),
    )
    .await;
    assert!(matches!(wrong, Err(InitError::NotInitCluster)));
    let first = init(directory.path(), &facts).await;
    assert_eq!(first.expect("created"), NodeId(1));
    let second = init(directory.path(), &facts).await;
    assert!(matches!(second, Err(InitError::NotEmpty { node: NodeId(1), .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_init_can_be_retried() {
    let directory = tempfile::tempdir().expect("a directory");
    let facts = facts("node-1", loopback());
    init(directory.path(), &facts).await.expect("created");
    std::fs::remove_file(directory.path().join("identity.json")).expect("exists");
    init(directory.path(), &facts).await.expect("created again");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_is_locked() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    let error = refused(config(&cluster.members[0].data_dir, loopback())).await;
    assert!(matches!(error, StartError::Io { .. }), "{error}");
    assert!(error.to_string().contains("lock"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_timeouts_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let facts = facts("node-1", loopback());
    init(directory.path(), &facts).await.expect("created");
    let mut config = config(directory.path(), loopback());
    config.tuning.heartbeat_interval = std::time::Duration::from_secs(1);
    let error = refused(config).await;
    assert!(matches!(error, StartError::Tuning { .. }), "{error}");
}

/// Otherwise a slow upgrade would end with the node giving up its floating addresses.
#[tokio::test(flavor = "multi_thread")]
async fn the_leader_is_not_lost_before_peers_are_accepted() {
    let (mut upgraded, mut control) = tokio::join!(
        Cluster::start(2, Tuning::default()),
        Cluster::start(2, Tuning::default())
    );
    upgraded.members[0].serving.send_replace(false);
    for cluster in [&mut upgraded, &mut control] {
        cluster.members.iter_mut().for_each(|member| member.crash());
        cluster.members[0].start().await;
    }
    let is_lost = |cluster: &Cluster| {
        std::future::ready(matches!(
            cluster.members[0].node().leader_contact(),
            LeaderContact::Lost(_)
        ))
    };
    eventually("the node that started later has lost the leader", || is_lost(&control)).await;
    assert_eq!(upgraded.members[0].node().leader_contact(), LeaderContact::Awaited);
    upgraded.members[0].serving.send_replace(true);
    eventually("the leader is lost", || is_lost(&upgraded)).await;
}
