//! Promise: a failed `guideway join` names its cause: a wrong clock, or a port that does not answer.
//!
//! Needs root.

use std::net::TcpListener;

use guideway_chaos_tests::hardware::Hardware;
use guideway_chaos_tests::member::{self, Member};
use guideway_chaos_tests::{Addresses, program};

#[test]
fn a_failed_join_names_the_clock_or_the_firewall() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let mut first = Member::prepare(folder.path(), "first", addresses.base());
    first.guideway(&["init"]).expect("a new cluster");
    first.start();
    let token = member::invited(first.config());
    let second = Member::prepare(folder.path(), "second", addresses.endpoint(22));

    let mut hardware = Hardware::make(&folder.path().join("hardware"), &folder.path().join("disk"));
    for (offset_s, skew) in [
        (-2 * 3600, "behind"),
        (20 * 60, "ahead"),
        (5 * 365 * 24 * 3600, "ahead"),
    ] {
        hardware.move_clock(offset_s);
        let failure =
            program::run(second.command(&["join", "--token", &token]).envs(hardware.begin())).expect_err(skew);
        assert!(
            failure.contains("clock is") && failure.contains(skew) && failure.contains("NTP"),
            "{failure}"
        );
        assert!(
            !failure.contains("peer.listen") && !failure.contains("UnixTime"),
            "{failure}"
        );
    }

    let silent = TcpListener::bind((addresses.endpoint(0), 0)).expect("a free port");
    let address = silent.local_addr().expect("bound");
    let failure = second
        .guideway(&["join", "--token", &token, "--member", &address.to_string()])
        .expect_err("no answer");
    assert!(
        failure.contains("firewall") && failure.contains(&format!("TCP port {}", address.port())),
        "{failure}"
    );
    second
        .guideway(&["join", "--token", &token])
        .expect("the token is still unused");
}
