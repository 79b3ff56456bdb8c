//! Flows that need a lease, and records of path MTUs.

use std::net::SocketAddr;
use std::time::Duration;

use super::{AUTHENTICATED, CASES, Case, LEASED, MAC, MAPPING, Messages, receive};
use crate::bed::frames::{IN, ends, tcp};
use crate::bed::{DROP, REDIRECT, client, host, until, vip};
use crate::packets::{connect, too_big};

/// Its client's path MTU is 1 300 bytes.
const PATH_MTU: Case = Case {
    name: "path-mtu",
    ..CASES[0]
};

/// The offset of the mode in a mapping, and its value in the record of a path MTU.
const MODE: usize = 92;
const MODE_PATH_MTU: u8 = 4;

#[test]
fn released_leased_flow_needs_a_lease() {
    let (golden, node) = (LEASED.golden(), LEASED.start(2));
    receive(&node, &golden["empty-response"]);
    node.run(&golden["record"]);
    node.forwarder.set_writer_leases(|| LEASED.leases(Duration::ZERO));
    assert_eq!(node.run(&LEASED.packet(108)).action, DROP);
    LEASED.serve(&node);
    assert!(LEASED.is_forwarded(&node));
}

#[test]
fn released_path_mtu_is_accepted() {
    let (golden, node) = (PATH_MTU.golden(), PATH_MTU.start(2));
    receive(&node, &golden["snapshot"]);
    let (source, endpoint) = ends(&node.forward(&PATH_MTU.packet(101))).expect("TCP");
    let is_whole = |packet_bytes: usize| {
        let reply = tcp(
            (endpoint, source, IN),
            "",
            (501, Some(101)),
            &vec![0; packet_bytes - 40],
        );
        node.run(&reply).action == REDIRECT
    };
    assert!(is_whole(1301));
    node.run(&golden["record"]);
    assert_eq!([1300, 1301].map(is_whole), [true, false]);
}

#[test]
fn path_mtu_record_matches_the_release() {
    let content = |messages: Messages| messages["record"][AUTHENTICATED].to_vec();
    assert_eq!(content(capture_path_mtu()), content(PATH_MTU.golden()));
}

/// The response of node 1 with one connection, and its record after an ICMP error about that.
fn capture_path_mtu() -> Messages {
    let [first, second] = [1, 2].map(|number| PATH_MTU.start(number));
    let request = super::next_request(&second);
    first.pull_from(&second);
    let (client, vip) = (client(true, 1), vip(true));
    connect(&first, client, vip);
    until("a sweep", || (first.forwarder.session_count() == 1).then_some(()));
    let snapshot = first.forwarder.answer(&request).expect("a response");

    let quote = tcp((vip, client, IN), "", (501, Some(101)), &[0; 1400]);
    first.run(&too_big((host(true, 254), vip.ip(), IN), &quote));
    let peer = SocketAddr::new(host(true, 2), 7446);
    let mut record = first.sent(|frame| {
        ends(frame).is_some_and(|(_, to)| to == peer)
            && frame.len() == MAC.end
            && frame[MAPPING + MODE] == MODE_PATH_MTU
    });
    // Test runs use the loopback interface, whose MAC address is zero.
    record[..6].fill(0);
    [("snapshot".to_owned(), snapshot), ("record".to_owned(), record)].into()
}
