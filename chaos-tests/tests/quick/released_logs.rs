//! Promise: the logs that a release wrote are replayed to the same result. A cluster that is too old to be served comes up with a majority
//! of its nodes, with every acknowledged write and no refused one.

use std::net::TcpStream;
use std::path::Path;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::{data, logs};
use guideway_chaos_tests::{Addresses, api, credentials, manifest, samples, wait};
use serde_json::Value;

#[test]
fn three_nodes_of_the_first_release_come_up_with_a_majority() {
    let fixture = logs::directory("0.1.0", "cluster");
    let leader = logs::expected(&fixture).leader;
    let [first, second] = [1, 2].map(|step| (leader + step) % 3);
    // The entry that only the leader has is committed if that node is in the majority, and is overwritten if it is not.
    come_up(&fixture, [first, second, leader], false);
    come_up(&fixture, [leader, first, second], true);
}

fn come_up(fixture: &Path, order: [usize; 3], is_tail_committed: bool) {
    let (addresses, directory) = (
        Addresses::claim_block(logs::NETWORK),
        tempfile::tempdir().expect("a directory"),
    );
    let members = order.map(|index| {
        let host = addresses.host(u8::try_from(index + 1).expect("few members"));
        let member = Member::prepare(directory.path(), logs::MEMBERS[index], host);
        data::unpack(&fixture.join(member.name()), member.data_dir());
        member
    });
    let expected = logs::expected(fixture).objects;
    let gateway = expected
        .iter()
        .find(|object| object["kind"] == "Gateway")
        .expect("a Gateway");
    let port = u16::try_from(gateway["spec"]["listeners"][0]["port"].as_u64().expect("a port")).expect("a port");

    let mut processes = vec![members[0].spawn()];
    wait::until("the remedy in the log", || {
        let tail = processes[0].tail();
        tail.contains("start a majority of the nodes").then_some(()).ok_or(tail)
    });
    for port in [port, 7443] {
        assert!(
            TcpStream::connect((members[0].address(), port)).is_err(),
            "port {port} is served"
        );
    }

    processes.push(members[1].spawn());
    members[..2].iter().for_each(wait_until_ready);
    let has_backup = |member: &&Member| member.data_dir().join("level-6.backup").exists();
    assert!(members.iter().filter(has_backup).count() >= 1);
    processes.push(members[2].spawn());
    wait_until_ready(&members[2]);

    let is_tail = |object: &Value| object["metadata"]["name"] == logs::UNCOMMITTED;
    let tail = api::path_of(&manifest::config_map(logs::UNCOMMITTED, ""));
    for member in &members {
        let api = member.api();
        assert_eq!(data::levels(&api)[0], 12);
        data::assert_objects(&api, &expected, |object| !data::is_built_in(object) && !is_tail(object));
        assert_eq!(api.get(&tail).expect("a response").is_success(), is_tail_committed);
        wait::until("the listener", || {
            TcpStream::connect((member.address(), port)).map_err(|error| error.to_string())
        });
        wait_for_snapshot(member);
    }
}

#[test]
fn conditional_writes_after_a_finalize_keep_their_outcome() {
    let fixture = logs::directory("0.5.0", "finalized");
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), data::NODE, addresses.base());
    data::unpack(&fixture, node.data_dir());
    let expected = logs::expected(&fixture).objects;
    let is_acknowledged = |object: &&Value| object["metadata"]["labels"]["write"] == "acknowledged";
    assert_eq!(expected.iter().filter(is_acknowledged).count(), 2);
    node.start();
    // The node finalizes the level of the last release, which adds to the built-in roles.
    data::assert_objects(&node.api(), &expected, |object| !data::is_built_in(object));

    // The release took no snapshot after its Finalize.
    wait_for_snapshot(&node);
    node.kill();
    node.start();
    data::assert_objects(&node.api(), &expected, |object| !data::is_built_in(object));
}

fn wait_until_ready(member: &Member) {
    wait::until("a kubeconfig", || member.guideway(&["kubeconfig"]));
    credentials::show(&member.kubeconfig(), &format!("{}:7443", member.address()));
    wait::until(&format!("{} is ready", member.name()), || {
        let response = member.api().get("/readyz").map_err(|error| error.to_string())?;
        response.is_success().then_some(()).ok_or(response.text())
    });
}

/// Waits until the process has built a snapshot.
fn wait_for_snapshot(member: &Member) {
    wait::until("a snapshot", || {
        let built = samples::sum(&member.metrics(), "guideway_consensus_snapshot_seconds_count", &[]);
        (built > 0.0).then_some(()).ok_or("there is none".to_owned())
    });
}
