//! Heartbeats and the handover state keep the formats of the last release; see `docs/reference/compatibility.md`.

use guideway_vip::HandoverState;
use guideway_vip::core::Heartbeat;
use guideway_vip::wire::HeartbeatKey;
use serde_json::Value;

/// Each line is a datagram in hexadecimal, then its content in JSON.
#[test]
fn heartbeats_match_the_release() {
    let key = HeartbeatKey::new(b"golden");
    let golden = golden("heartbeats.txt");
    assert_eq!(golden.lines().count(), 4);
    for line in golden.lines() {
        let (hex, json) = line.split_once(' ').expect("two fields");
        let heartbeat: Heartbeat = serde_json::from_str(json).expect("a heartbeat");
        assert_eq!(key.open(&from_hex(hex)).as_ref(), Some(&heartbeat));
        assert_eq!(key.seal(heartbeat), [from_hex(hex)], "{json}");
    }
}

#[test]
fn handover_state_matches_the_release() {
    for file in ["handover-addresses.json", "handover-hooks.json"] {
        let json = golden(file);
        let state: HandoverState = serde_json::from_str(&json).expect("a handover state");
        let expected: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(serde_json::to_value(state).expect("JSON"), expected, "{file}");
    }
}

fn golden(name: &str) -> String {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../chaos-tests/released");
    std::fs::read_to_string(format!("{directory}/0.7.0/formats/{name}")).expect("a golden file")
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
