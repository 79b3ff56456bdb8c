//! The upgrade format matches the golden files of the last release; see `docs/reference/compatibility.md`.

use serde_json::{Value, json};

use super::Payload;

/// Each line is a [`Payload`] in hexadecimal, then in JSON. Together they have every field and enum variant.
#[test]
fn payloads_match_the_release() {
    let golden = golden("0.7.0/formats/handover-sessions.txt");
    assert_eq!(golden.lines().count(), 3);
    for line in golden.lines() {
        let (hex, json) = line.split_once(' ').expect("two fields");
        let payload: Payload = postcard::from_bytes(&from_hex(hex)).expect("a payload");
        let released = serde_json::from_str(json).expect("JSON");
        assert_equivalent("payload", &serde_json::to_value(&payload).expect("JSON"), &released);
        assert_eq!(super::encode(&payload), from_hex(hex));
    }
}

/// The line is a worker's part in hexadecimal, then its flows and their QUIC state in JSON.
#[test]
fn quic_state_matches_the_release() {
    let golden = golden("0.7.0/formats/handover-quic.txt");
    let (hex, json) = golden.trim_end().split_once(' ').expect("two fields");
    let bytes = from_hex(hex);
    let Ok((Payload::Worker(mut worker), trailer)) = postcard::take_from_bytes(&bytes) else {
        panic!("not a worker's part");
    };
    worker.read_trailer(trailer).expect("QUIC state");
    let flows: Vec<Value> = worker.flows.iter().map(|flow| json!([flow, flow.quic])).collect();
    assert_equivalent("flows", &flows.into(), &serde_json::from_str(json).expect("JSON"));
    assert_eq!(worker.into_payload(), bytes);
}

/// The trailer of a worker's part has the QUIC state of each flow, and then whether each profile needs a lease.
#[test]
fn leases_of_sessions_match_the_release() {
    let bytes = from_hex(golden("0.7.0/formats/handover-leases.txt").trim_end());
    let Ok((Payload::Worker(mut worker), trailer)) = postcard::take_from_bytes(&bytes) else {
        panic!("not a worker's part");
    };
    worker.read_trailer(trailer).expect("leases");
    let leased = Vec::from_iter(worker.profiles.iter().map(|profile| profile.needs_lease));
    assert!(leased[0] && !leased[1..].contains(&true), "{leased:?}");
    assert_eq!(worker.into_payload(), bytes);
}

fn golden(file: &str) -> String {
    let path = format!("{}/../chaos-tests/released/{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("a golden file")
}

/// Postcard encodes fields by position, so a field may be renamed but not moved.
fn assert_equivalent(path: &str, actual: &Value, released: &Value) {
    match (actual, released) {
        (Value::Object(actual), Value::Object(released)) if actual.len() == released.len() => {
            for ((name, value), (old_name, old_value)) in actual.iter().zip(released) {
                // An object with one key is an enum variant.
                let is_renamed = actual.len() > 1 && !released.contains_key(name) && !actual.contains_key(old_name);
                assert!(
                    name == old_name || is_renamed,
                    "{path}: {old_name} is decoded as {name}"
                );
                assert_equivalent(&format!("{path}.{name}"), value, old_value);
            }
        }
        (Value::Array(actual), Value::Array(released)) if actual.len() == released.len() => {
            for (index, (value, old_value)) in actual.iter().zip(released).enumerate() {
                assert_equivalent(&format!("{path}[{index}]"), value, old_value);
            }
        }
        _ => assert_eq!(actual, released, "{path}"),
    }
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&text[offset..][..2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
