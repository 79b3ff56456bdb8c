//! Upgrades a three-node cluster from the previous release under traffic: `upgrade PREVIOUS_BINARY`. `make test-upgrade` runs it.
//!
//! Node by node, with one node taken back and upgraded again, then finalized. No acknowledged write is lost, no UDP flow
//! changes its endpoint, and no TCP connection fails but through the node that restarts.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "reports its steps")]

use std::path::{Path, PathBuf};

use guideway_chaos_tests::member::{self, Member};
use guideway_chaos_tests::upgrade::Workload;
use guideway_chaos_tests::{Addresses, binary, program, wait};

const NEEDED: &str = "upgrade that node to Guideway";

fn main() {
    let previous = PathBuf::from(std::env::args_os().nth(1).expect("usage: upgrade PREVIOUS_BINARY"));
    let current = binary::guideway();
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut nodes = found(&previous, &addresses, directory.path());
    let mut workload = Workload::start(&addresses, &nodes);
    println!("three nodes run the previous release");

    for index in 0..2 {
        workload.restart(&mut nodes, index, |node| node.use_binary(&current));
        println!("upgraded node-{}", index + 1);
    }
    let refusal = nodes[0]
        .guideway(&["cluster", "finalize"])
        .expect_err("one node is not upgraded");
    assert!(refusal.contains("node-3 runs 0."), "{refusal}");
    workload.restart(&mut nodes, 2, |node| node.use_binary(&current));
    println!("upgraded node-3; finalizing was refused before that");

    // The previous binary then has to read a snapshot and a log that the new one wrote.
    nodes[1].force_snapshot();
    let status = nodes[0].guideway(&["status"]).expect("a status");
    assert!(status.contains("Run `guideway cluster finalize`"), "{status}");
    workload.restart(&mut nodes, 1, |node| node.use_binary(&previous));
    println!("took node-2 back to the previous release");
    let old_copy = directory.path().join("copy");
    workload.restart(&mut nodes, 1, |node| {
        copy(node.data_dir(), &old_copy);
        node.use_binary(&current);
    });
    println!("upgraded node-2 again");

    workload.during(&mut nodes, None, |nodes| {
        let said = wait::until("finalizing", || {
            nodes[0].guideway(&["cluster", "finalize", "--accept-changes"])
        });
        assert!(said.starts_with("cluster level raised"), "{said}");
        print!("{said}");
    });
    workload.during(&mut nodes, Some(1), |nodes| is_refused(nodes, &previous, &old_copy));
    println!("the previous release cannot open a data directory, rejoin from an old copy, or join anew");
    println!("{}", workload.summary());
    println!("1 passed, 0 failed");
}

/// Three voters on this binary.
fn found(binary: &Path, addresses: &Addresses, directory: &Path) -> Vec<Member> {
    let mut nodes: Vec<Member> = Vec::new();
    for number in 1..=3 {
        let [a, b, c, _] = addresses.base().octets();
        let mut node = Member::prepare(directory, &format!("node-{number}"), [a, b, c, number].into());
        node.use_binary(binary);
        node.set("store.snapshot_log_bytes = \"1MiB\"\naccess_log.to = \"off\"");
        match nodes.first() {
            None => node.guideway(&["init"]).expect("a cluster"),
            Some(first) => {
                let printed = wait::until("a join token", || first.guideway(&["invite"]));
                let token = printed.lines().find(|line| !line.starts_with('#')).expect("a token");
                node.guideway(&["join", "--token", token]).expect("a member")
            }
        };
        node.start();
        nodes.push(node);
    }
    wait::until("three voters", || nodes[0].api().voters(3));
    nodes
}

/// The previous binary gets nowhere in a finalized cluster. Leaves the second node running the current one.
fn is_refused(nodes: &mut [Member], previous: &Path, old_copy: &Path) {
    let [first, node, third] = nodes else {
        panic!("three nodes")
    };
    node.stop();
    node.use_binary(previous);
    let mut process = node.spawn();
    assert_eq!(process.wait().code(), Some(4), "{}", process.tail());

    let kept = old_copy.with_file_name("kept");
    std::fs::rename(node.data_dir(), &kept).expect("moved aside");
    copy(old_copy, node.data_dir());
    let process = node.spawn();
    wait::until("a member names the version that the old node needs", || {
        let mut lines = first.output().into_iter().chain(third.output());
        lines.find(|line| line.contains(NEEDED)).ok_or_else(|| process.tail())
    });
    drop(process);
    std::fs::remove_dir_all(node.data_dir()).expect("removed");
    std::fs::rename(&kept, node.data_dir()).expect("moved back");

    let mut late = Member::prepare(old_copy, "late", node.address());
    late.use_binary(previous);
    let refusal = late
        .guideway(&["join", "--token", &member::invited(first.config())])
        .expect_err("too old");
    assert!(refusal.contains(NEEDED), "{refusal}");
    node.use_binary(&binary::guideway());
    node.start();
}

fn copy(from: &Path, to: &Path) {
    program::must(program::command("cp").arg("--archive").arg(from).arg(to));
}
