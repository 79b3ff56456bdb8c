//! `tcp-check` sequences. A probe has one request and one expected response.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{arguments, drop_step};
use crate::config::Statement;
use crate::context::{Context, Problem};
use crate::units;

/// Translates the first exchange. A Redis role check is translated whole, because Redis takes its commands pipelined.
pub(super) fn probe(context: &Context<'_>, steps: &[Statement<'_>]) -> Result<Value, Problem> {
    let is_role = |text: &str| text.starts_with("role:");
    let is_redis = steps
        .iter()
        .any(|step| step.value() == "expect" && step.after("string").is_some_and(is_role));
    let mut active = json!({ "type": "TCP" });
    let (mut request, mut response): (Vec<u8>, Vec<u8>) = (Vec::new(), Vec::new());
    let (mut has_begun, mut has_ended) = (false, false);
    for step in steps {
        let words = arguments(step);
        let binary = words.last().and_then(|digits| hex::decode(digits).ok());
        // A `\xNN` escape that is not UTF-8 has been replaced.
        let is_intact = !words.iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER));
        match (&words[..], binary) {
            ([], _) => continue,
            (["send", "QUIT\r\n"] | ["expect", "string", "+OK" | "+PONG"], _) if is_redis => {}
            _ if has_ended || !is_intact => {
                has_ended = true;
                drop_step(context, "tcp-check", step);
            }
            (["connect"] | ["connect", "default" | "linger"], _) if !has_begun => {}
            (["connect", "port", port], _) if !has_begun => {
                active["overrides"]["port"] = json!(units::port(step.line, port)?)
            }
            (["send", text], _) => request.extend(text.bytes()),
            (["send-binary", _], Some(bytes)) => request.extend(bytes),
            (["expect", "string", text], _) => response.extend(text.bytes()),
            (["expect", "binary", _], Some(bytes)) => response.extend(bytes),
            _ => {
                has_ended = true;
                drop_step(context, "tcp-check", step);
            }
        }
        has_begun = true;
        has_ended |= !response.is_empty();
    }
    for (field, bytes) in [("send", request), ("receive", response)] {
        if !bytes.is_empty() {
            active["tcp"][field] = payload(&bytes);
        }
    }
    Ok(active)
}

fn payload(bytes: &[u8]) -> Value {
    if bytes
        .iter()
        .all(|byte| byte.is_ascii_graphic() || b" \r\n".contains(byte))
    {
        json!({ "type": "Text", "text": String::from_utf8_lossy(bytes) })
    } else {
        json!({ "type": "Binary", "binary": STANDARD.encode(bytes) })
    }
}
