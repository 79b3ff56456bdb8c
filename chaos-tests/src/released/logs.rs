//! Stored logs that are hard to replay, in `chaos-tests/released/VERSION/logs/`.
//!
//! A log holds commands, and a conditional write names a `resourceVersion`. If a replay changed one status differently, it would
//! refuse a write that was acknowledged, or accept one that was refused.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::data;
use crate::member::Member;
use crate::{Addresses, Api, api, manifest, repository, samples, wait};

/// The stored logs name the members' addresses, so the cluster has a block of its own.
pub const NETWORK: [u8; 3] = [127, 63, 1];

/// The members of the recorded cluster.
pub const MEMBERS: [&str; 3] = ["one", "two", "three"];

/// The ConfigMap that only the leader has in its log.
pub const UNCOMMITTED: &str = "uncommitted";

/// The responses of the release's API for a fixture.
#[derive(Debug, Serialize, Deserialize)]
pub struct Expected {
    /// The index in [`MEMBERS`] of the last leader.
    pub leader: usize,
    /// Every stored object.
    pub objects: Vec<Value>,
}

/// The directory of a release's fixture.
pub fn directory(version: &str, fixture: &str) -> PathBuf {
    let releases = repository::root().join("chaos-tests/released");
    releases.join(version).join("logs").join(fixture)
}

/// Reads a fixture's [`Expected`].
pub fn expected(fixture: &Path) -> Expected {
    let json = std::fs::read(fixture.join(data::EXPECTED)).expect("expectations");
    serde_json::from_slice(&json).expect("JSON")
}

/// Records three nodes with different snapshot points, refused entries, and an entry that only the leader has.
pub fn record_cluster(into: &Path) {
    let (addresses, directory) = (
        Addresses::claim_block(NETWORK),
        tempfile::tempdir().expect("a directory"),
    );
    let mut members: Vec<Member> = Vec::new();
    // The last one takes no snapshot.
    for ((name, host), log_bytes) in MEMBERS.into_iter().zip(1..).zip(["1MiB", "3MiB", "64MiB"]) {
        let mut member = Member::prepare(directory.path(), name, addresses.host(host));
        member.set(&format!("store.snapshot_log_bytes = \"{log_bytes}\""));
        member.enrol(members.first());
        member.start();
        members.push(member);
    }
    let api = members[0].api();
    wait::until("three voters", || api.voters(3));
    write_conditionally(&api, &addresses, "early");
    members[1].force_snapshot();
    write_conditionally(&api, &addresses, "middle");
    let snapshot_bytes = |member: &Member| samples::sum(&member.metrics(), "guideway_consensus_snapshot_bytes", &[]);
    let before = snapshot_bytes(&members[0]);
    let filler = manifest::config_map("filler", &"x".repeat(300_000));
    wait::until("another snapshot on the first node", || {
        api.apply(&filler);
        api.delete(&filler);
        (snapshot_bytes(&members[0]) != before)
            .then_some(())
            .ok_or("there is none".to_owned())
    });
    write_conditionally(&api, &addresses, "late");
    let sizes = Vec::from_iter(members.iter().map(snapshot_bytes));
    assert!(sizes[0] != sizes[1] && sizes[2] == 0.0, "snapshots of {sizes:?} bytes");

    let objects = data::objects(&api);
    let is_leader = |member: &Member| samples::sum(&member.metrics(), "guideway_consensus_is_leader", &[]) == 1.0;
    let leader = members.iter().position(is_leader).expect("a leader");
    for (index, member) in members.iter_mut().enumerate() {
        if index != leader {
            member.kill();
        }
    }
    let response = members[leader].api().create(&manifest::config_map(UNCOMMITTED, "x"));
    assert_eq!(response.expect("a response").status, 504, "the outcome must be unknown");
    members[leader].kill();
    for member in &members {
        data::pack(member, &into.join(member.name()));
    }
    write(into, &Expected { leader, objects });
}

/// Records a node whose log has the entries of an earlier release, a `Finalize`, and conditional writes after it.
pub fn record_finalized(into: &Path, earlier: &Path) {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), data::NODE, addresses.base());
    data::unpack(earlier, node.data_dir());
    node.start();
    let api = node.api();
    write_conditionally(&api, &addresses, "before");
    wait::until("finalizing", || node.guideway(&["cluster", "finalize"]));
    write_conditionally(&api, &addresses, "after");
    let objects = data::objects(&api);
    node.kill();
    data::pack(&node, into);
    write(into, &Expected { leader: 0, objects });
}

/// Creates a service, and updates its objects at the versions that their status changes have left. One write is stale.
fn write_conditionally(api: &Api, addresses: &Addresses, name: &str) {
    let endpoints = [0, 1].map(|number| (addresses.endpoint(number), 8080).into());
    let gateway = manifest::gateway(name, &[("main", addresses.free_port())]);
    let mut route = manifest::tcp_route_to_backend(name, name, "main", name);
    api.apply_all(&[manifest::backend(name, &endpoints[..1]), gateway.clone(), route.clone()]);
    api.wait_condition(&gateway, "Programmed", "True");
    let mut stale = api.read(&route);
    api.apply(&manifest::backend(name, &endpoints));
    route["metadata"]["labels"] = json!({"write": "acknowledged"});
    api.apply(&route);
    stale["metadata"]["labels"] = json!({"write": "refused"});
    let refused = api.send("PUT", &api::path_of(&stale), &stale).expect("a response");
    assert_eq!(refused.status, 409);

    // The API refuses a stale write without proposing it. Only the state machine refuses a name that is taken.
    let index = || {
        samples::sum(
            &api.get("/metrics").expect("metrics").text(),
            "guideway_consensus_applied_index",
            &[],
        )
    };
    let before = index();
    assert_eq!(api.create(&gateway).expect("a response").status, 409);
    wait::until("the refused entry", || {
        (index() > before).then_some(()).ok_or("not in the log".to_owned())
    });
}

fn write(into: &Path, expected: &Expected) {
    let json = serde_json::to_string_pretty(expected).expect("JSON");
    std::fs::write(into.join(data::EXPECTED), json + "\n").expect("written");
}
