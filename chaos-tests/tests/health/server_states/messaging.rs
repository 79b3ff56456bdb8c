//! Postfix and Mosquitto.

use std::net::TcpStream;

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::mosquitto::Mosquitto;
use guideway_chaos_tests::postfix::Postfix;
use rustix::process::Signal;
use serde_json::json;

use super::{Check, free_address};

#[test]
fn postfix() {
    let cluster = Cluster::start_single();
    let address = free_address(&cluster, 0);
    // The clients in `mynetworks` have no limit.
    let server = Postfix::start_with(address, "mynetworks =");
    let check = Check::start(&cluster, "mail", address, json!({"type": "SMTP"}));
    check.passes();
    assert_eq!(check.shown_type(), "SMTP");

    let connect = || TcpStream::connect(address).expect("Postfix listens");
    let mut clients = Vec::from_iter((0..50).map(|_| connect()));
    check.stays_up_while_full("too many connections", || clients.push(connect()));
    clients.clear();
    check.passes();
    drop(server);
    check.fails("refused");

    for (number, name, settings, answer) in [
        (1, "rejecting", "smtpd_client_restrictions = reject", "554 5.7.1"),
        (
            2,
            "closing",
            "smtpd_client_restrictions = check_client_access static:{421 closing}",
            "421 4.",
        ),
    ] {
        let address = free_address(&cluster, number);
        let _server = Postfix::start_with(address, &format!("smtpd_delay_reject = no\n{settings}"));
        Check::start(&cluster, name, address, json!({"type": "SMTP"})).fails(answer);
    }
}

#[test]
fn postfix_at_its_process_limit() {
    let cluster = Cluster::start_single();
    let address = free_address(&cluster, 0);
    let _server = Postfix::start_with(address, "default_process_limit = 1");
    let check = Check::start(&cluster, "mail", address, json!({"type": "SMTP"}));
    check.passes();
    let _client = TcpStream::connect(address).expect("Postfix listens");
    check.fails("timeout");
}

#[test]
fn mosquitto() {
    let cluster = Cluster::start_single();
    let server = Mosquitto::start_with(
        cluster.addresses().endpoint(0),
        cluster.free_port(),
        "max_connections 1",
    );
    let active = json!({"type": "MQTT", "unhealthyThreshold": 1});
    let check = Check::start(&cluster, "broker", server.address(), active);
    // The broker refuses the probe, which has no login.
    check.passes();
    assert_eq!(check.shown_type(), "MQTT");

    // Debian's Mosquitto counts a closed connection twice, so each probe makes room for another client.
    let mut clients = Vec::new();
    check.wait("fails", |health, _| {
        clients.extend((0..5).map(|_| TcpStream::connect(server.address()).expect("Mosquitto listens")));
        health == "Down"
    });
    clients.clear();
    check.passes();
    server.signal(Signal::TERM);
    check.fails("refused");
}
