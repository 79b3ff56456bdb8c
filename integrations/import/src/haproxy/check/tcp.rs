//! `tcp-check` sequences.

use serde_json::{Value, json};

use super::{Check, Connect, arguments, expectation, matcher};
use crate::haproxy::config::Statement;
use crate::probe;
use crate::report::Problem;

/// The probe, and its first connection.
pub(super) fn probe(
    check: &mut Check<'_, '_>,
    rules: &[Statement<'_>],
    mut first: Connect,
) -> Result<(Value, Connect), Problem> {
    let mut steps: Vec<Value> = Vec::new();
    let mut has_begun = false;
    for rule in rules {
        let words = arguments(rule);
        let unsupported = || Problem::unsupported(rule.line, &format!("this `tcp-check {}`", rule.value()));
        // A `\xNN` escape that is not UTF-8 has been replaced.
        if words.iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(Problem::new(
                rule.line,
                "this text is not UTF-8; use `send-binary` or `expect binary`",
            ));
        }
        match words[..] {
            [] => continue,
            ["connect", ref options @ ..] if !has_begun => first = check.connect(rule.line, options)?,
            ["connect", ref options @ ..] => {
                let next = check.connect(rule.line, options)?;
                let is_alike = next.address == first.address
                    && next.sends_proxy == first.sends_proxy
                    && (!next.is_tls || next.sni == first.sni)
                    && (next.port.is_some() || first.port.is_none());
                if !is_alike {
                    return Err(unsupported());
                }
                if steps.first().is_none_or(|step| step["connect"].is_null()) {
                    steps.insert(0, json!({ "connect": { "tls": first.is_tls } }));
                }
                let mut step = json!({ "connect": { "tls": next.is_tls } });
                if let Some(port) = next.port {
                    step["connect"]["port"] = json!(port);
                }
                steps.push(step);
                first.is_tls |= next.is_tls;
            }
            ["send", text] if is_credential(text) => {
                steps.push(json!({ "send": { "secretKeyRef": check.secret(rule.line, text) } }))
            }
            ["send", text] => steps.push(json!({ "send": probe::data(text.as_bytes()) })),
            ["send-binary", digits] => {
                let bytes = hex::decode(digits)
                    .map_err(|_| Problem::new(rule.line, "`send-binary` needs pairs of hexadecimal digits"))?;
                append(&mut steps, &bytes);
            }
            ["expect", ref rest @ ..] => {
                let found =
                    expectation(rest).and_then(|(is_inverted, method, pattern)| matcher(is_inverted, method, pattern));
                steps.push(json!({ "expect": found.ok_or_else(unsupported)? }));
            }
            _ => return Err(unsupported()),
        }
        has_begun = true;
    }
    let mut active = json!({ "type": "TCP" });
    if !steps.is_empty() {
        active["tcp"]["steps"] = json!(steps);
    }
    Ok((active, first))
}

/// Joins consecutive binary sends, since people write one per field and a probe has few steps.
fn append(steps: &mut Vec<Value>, bytes: &[u8]) {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    let mut joined = steps
        .last()
        .and_then(|step| STANDARD.decode(step["send"]["binary"].as_str()?).ok())
        .unwrap_or_default();
    if !joined.is_empty() {
        steps.pop();
    }
    joined.extend(bytes);
    steps.push(json!({ "send": { "binary": STANDARD.encode(joined) } }));
}

fn is_credential(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    ["auth", "login", "pass"].iter().any(|word| text.contains(word))
}
