//! The handover format matches the golden file of Guideway 0.2.0; see `docs/compatibility.md`.

use serde_json::Value;

use super::Payload;

/// Each line is a [`Payload`] in hexadecimal, then in JSON. Together they have every field and enum variant.
#[test]
fn payloads_match_the_release() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../chaos-tests/released/0.2.0/formats/handover-sessions.txt"
    );
    let golden = std::fs::read_to_string(path).expect("a golden file");
    assert_eq!(golden.lines().count(), 3);
    for line in golden.lines() {
        let (hex, json) = line.split_once(' ').expect("two fields");
        let payload: Payload = postcard::from_bytes(&from_hex(hex)).expect("a payload");
        let released = serde_json::from_str(json).expect("JSON");
        assert_equivalent("payload", &serde_json::to_value(&payload).expect("JSON"), &released);
        assert_eq!(super::encode(&payload), from_hex(hex));
    }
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
