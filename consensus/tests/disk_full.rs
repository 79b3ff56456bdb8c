//! A full disk, on a small tmpfs. Needs root, which mounts it; fails where it cannot be mounted.

use std::fs::OpenOptions;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::{Config, Consensus, Names, ProposeError, StoreHealth, Tuning};
use guideway_plan::node::{Incarnation, NodeStats};
use rustix::mount::{MountFlags, UnmountFlags};
use tempfile::TempDir;

use fixture::{Cluster, TIMEOUT, eventually, facts, init, long_write, write, written};

#[expect(dead_code, reason = "the other target uses the rest")]
#[path = "cluster/fixture.rs"]
mod fixture;

/// A tmpfs of its own; unmounted at the end.
struct SmallDisk {
    directory: TempDir,
}

impl SmallDisk {
    fn mount(megabytes: u64) -> SmallDisk {
        let directory = tempfile::tempdir().expect("a directory");
        let options = std::ffi::CString::new(format!("size={megabytes}m")).expect("no zero byte");
        rustix::mount::mount(
            "tmpfs",
            directory.path(),
            "tmpfs",
            MountFlags::empty(),
            options.as_c_str(),
        )
        .expect("this test mounts a tmpfs, which needs root (CAP_SYS_ADMIN)");
        SmallDisk { directory }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Fills the disk until `left` bytes remain, and returns the filler file.
    fn fill(&self, left: u64) -> PathBuf {
        let path = self.path().join("filler");
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(&path)
            .expect("a file");
        let block = vec![0; 4096];
        loop {
            let figures = rustix::fs::statvfs(self.path()).expect("figures");
            if figures.f_bavail * figures.f_frsize <= left || file.write_all(&block).is_err() {
                return path;
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        rustix::mount::unmount(self.directory.path(), UnmountFlags::DETACH).expect("unmounted");
    }
}

fn tuning() -> Tuning {
    Tuning {
        free_space_mark: 8 << 20,
        ballast_bytes: 4 << 20,
        request_deadline: Duration::from_secs(2),
        ..Tuning::default()
    }
}

async fn start(data_dir: &Path) -> Consensus {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let facts = facts("node-1", address);
    if !data_dir.join("identity.json").exists() {
        init(data_dir, &facts).await.expect("a cluster");
    }
    let config = Config {
        data_dir: data_dir.to_owned(),
        peer_listen: address,
        facts,
        names: Names::default(),
        incarnation: Incarnation(1),
        figures: Arc::new(NodeStats::default),
        answers: Arc::new(|request| Box::pin(async { request })),
        ledger: guideway_consensus::no_audit_sink(),
        entries: guideway_consensus::as_written(),
        tuning: tuning(),
    };
    Consensus::start(config).await.expect("it starts")
}

#[tokio::test(flavor = "multi_thread")]
async fn low_space_refuses_writes_until_freed() {
    let disk = SmallDisk::mount(64);
    let node = start(&disk.path().join("data")).await;
    node.propose(write("before", 1)).await.expect("committed");
    let filler = disk.fill(6 << 20);
    let mut refused = None;
    eventually("the node notices", || async {
        matches!(node.status().store, StoreHealth::LowSpace { .. })
    })
    .await;
    eventually("a write is refused", || {
        let outcome = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(node.propose(write("during", 2)))
        });
        refused = outcome.err();
        let done = refused.is_some();
        async move { done }
    })
    .await;
    let error = refused.expect("refused");
    assert!(!error.may_have_happened());
    let text = error.to_string();
    match error {
        ProposeError::DiskFull {
            node: 1,
            path,
            free_bytes,
            mark_bytes,
            ..
        } => {
            assert!(path.starts_with(disk.path()));
            assert!(free_bytes < mark_bytes, "{text}");
        }
        other => panic!("{other}"),
    }
    assert!(text.contains("free space"), "{text}");
    let read = node.linearizable().await.expect("reads go on");
    assert_eq!(
        (written(&read.state, "before"), written(&read.state, "during")),
        (Some(1), None)
    );

    std::fs::remove_file(filler).expect("removed");
    eventually("writes resume", || async {
        node.propose(write("after", 3)).await.is_ok()
    })
    .await;
    assert_eq!(node.status().store, StoreHealth::Healthy);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_store_reopens_when_space_returns() {
    let disk = SmallDisk::mount(64);
    let node = start(&disk.path().join("data")).await;
    let mut last = 0;
    node.propose(write("written-0", 0)).await.expect("committed");
    // Fill the disk completely, so that writes admitted before the next sample fail.
    let filler = disk.fill(0);
    for number in 1..200 {
        match node.propose(long_write(&format!("long-{number}"), 300_000)).await {
            Ok(_) => {}
            Err(
                ProposeError::DiskFull { .. } | ProposeError::Unconfirmed { .. } | ProposeError::StoreFailed { .. },
            ) => {
                break;
            }
            Err(other) => panic!("{other}"),
        }
        if node.propose(write(&format!("written-{number}"), number)).await.is_ok() {
            last = number;
        }
    }
    // The state can be read, whatever has become of the store.
    let key = format!("written-{last}");
    assert_eq!(written(&node.watch().borrow().state, &key), Some(last));
    std::fs::remove_file(filler).expect("removed");
    let recovered = async {
        eventually("writes resume", || async {
            node.propose(write("after", 7)).await.is_ok()
        })
        .await;
    };
    tokio::time::timeout(TIMEOUT, recovered).await.expect("in time");
    let read = node.linearizable().await.expect("read");
    assert_eq!(
        (written(&read.state, &key), written(&read.state, "after")),
        (Some(last), Some(7))
    );
    node.shutdown().await;

    let again = start(&disk.path().join("data")).await;
    let read = again.linearizable().await.expect("read");
    assert_eq!(
        (written(&read.state, &key), written(&read.state, "after")),
        (Some(last), Some(7))
    );
    again.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_reports_store_failure() {
    let disk = SmallDisk::mount(64);
    let node = start(&disk.path().join("data")).await;
    node.propose(write("before", 1)).await.expect("committed");
    let filler = disk.fill(0);
    // Membership commands bypass the space check, and eventually hit the full disk.
    eventually("the store fails", || async {
        drop(
            node.propose(guideway_state::Command::NodeUp {
                node: node.node_id(),
                incarnation: Incarnation(1),
                facts: facts(&"n".repeat(100_000), SocketAddr::from(([127, 0, 0, 1], 1))),
            })
            .await,
        );
        matches!(node.status().store, StoreHealth::Failed { .. })
    })
    .await;
    assert_eq!(written(&node.watch().borrow().state, "before"), Some(1));
    let error = node.propose(write("during", 2)).await.expect_err("refused");
    assert!(
        matches!(error, ProposeError::StoreFailed { .. } | ProposeError::DiskFull { .. }),
        "{error}"
    );
    std::fs::remove_file(filler).expect("removed");
    eventually("writes resume", || async {
        node.propose(write("after", 3)).await.is_ok()
    })
    .await;
    eventually("the store is healthy", || async {
        node.status().store == StoreHealth::Healthy
    })
    .await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn low_space_on_follower_refuses_writes() {
    let disk = SmallDisk::mount(64);
    let mut cluster = Cluster::start(2, tuning()).await;
    let leader = cluster.leader().await;
    let id = cluster.join_in(&disk.path().join("data")).await;
    cluster.voters(3).await;
    let filler = disk.fill(2 << 20);
    let mut refused = None;
    eventually("the leader refuses", || {
        let outcome = tokio::task::block_in_place(|| {
            let propose = cluster.members[leader].node().propose(write("key", 1));
            tokio::runtime::Handle::current().block_on(propose)
        });
        refused = outcome.err();
        let done = refused.is_some();
        async move { done }
    })
    .await;
    match refused.expect("refused") {
        ProposeError::DiskFull { node, name, path, .. } => {
            assert_eq!(node, id.0);
            assert!(name.is_some_and(|name| name != node.to_string()));
            assert!(path.starts_with(disk.path()));
        }
        other => panic!("{other}"),
    }
    std::fs::remove_file(filler).expect("removed");
    eventually("writes resume", || async {
        cluster.members[0].node().propose(write("key", 2)).await.is_ok()
    })
    .await;
    cluster.equal_states().await;
    for member in &mut cluster.members {
        member.shut_down().await;
    }
}
