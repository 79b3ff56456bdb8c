//! Routed heartbeats, and those of a node with a leader, match the golden files of the last release; see
//! `docs/reference/compatibility.md`. `tests/released.rs` has the public formats.

use crate::core::Heartbeat;
use crate::wire::{HeartbeatKey, Scope};

/// Each line is a datagram in hexadecimal, then its content in JSON.
#[test]
fn routed_heartbeats_match_the_release() {
    let golden = include_str!("../../../../../chaos-tests/released/0.7.0/formats/routed-heartbeats.txt");
    assert_eq!(golden.lines().count(), 2);
    let key = HeartbeatKey::new(b"golden");
    for line in golden.lines() {
        let (hex, json) = line.split_once(' ').expect("two fields");
        let heartbeat: Heartbeat = serde_json::from_str(json).expect("a heartbeat");
        assert_eq!(
            key.open_with(Scope::Routed, &from_hex(hex)),
            Some((heartbeat.clone(), false))
        );
        assert_eq!(
            key.seal_with(Scope::Routed, heartbeat, false),
            [from_hex(hex)],
            "{json}"
        );
    }
}

/// A line for each scope, in the same format.
#[test]
fn heartbeats_with_a_leader_match_the_release() {
    let golden = include_str!("../../../../../chaos-tests/released/0.7.0/formats/leader-heartbeats.txt");
    assert_eq!(golden.lines().count(), 2);
    let key = HeartbeatKey::new(b"golden");
    for (line, scope) in golden.lines().zip([Scope::Link, Scope::Routed]) {
        let (hex, json) = line.split_once(' ').expect("two fields");
        let heartbeat: Heartbeat = serde_json::from_str(json).expect("a heartbeat");
        assert_eq!(key.open_with(scope, &from_hex(hex)), Some((heartbeat.clone(), true)));
        assert_eq!(key.seal_with(scope, heartbeat, true), [from_hex(hex)], "{json}");
    }
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
