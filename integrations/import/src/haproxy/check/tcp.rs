//! `tcp-check` sequences.

use guideway_resources::resource::{ActiveHealthCheck, Blob, HealthCheckConnect, HealthCheckData, HealthCheckStep};

use super::{Check, Connect, arguments, expectation, matcher};
use crate::haproxy::config::Statement;
use crate::probe;
use crate::report::Problem;

/// The probe, and its first connection.
pub(super) fn probe(
    check: &mut Check<'_, '_>,
    rules: &[Statement<'_>],
    mut first: Connect,
) -> Result<(ActiveHealthCheck, Connect), Problem> {
    let mut steps: Vec<HealthCheckStep> = Vec::new();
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
                if steps.first().is_none_or(|step| step.connect.is_none()) {
                    steps.insert(0, connect(None, first.is_tls));
                }
                steps.push(connect(next.port, next.is_tls));
                first.is_tls |= next.is_tls;
            }
            ["send", text] if is_credential(text) => steps.push(probe::send(HealthCheckData {
                secret_key_ref: Some(check.secret(rule.line, text)),
                ..HealthCheckData::default()
            })),
            ["send", text] => steps.push(probe::send(probe::data(text.as_bytes()))),
            ["send-binary", digits] => {
                let bytes = hex::decode(digits)
                    .map_err(|_| Problem::new(rule.line, "`send-binary` needs pairs of hexadecimal digits"))?;
                append(&mut steps, bytes);
            }
            ["expect", ref rest @ ..] => {
                let found =
                    expectation(rest).and_then(|(is_inverted, method, pattern)| matcher(is_inverted, method, pattern));
                steps.push(probe::expect(found.ok_or_else(unsupported)?));
            }
            _ => return Err(unsupported()),
        }
        has_begun = true;
    }
    Ok((probe::of_steps(steps), first))
}

fn connect(port: Option<u16>, is_tls: bool) -> HealthCheckStep {
    let tls = Some(is_tls);
    HealthCheckStep {
        connect: Some(HealthCheckConnect { port, tls }),
        ..HealthCheckStep::default()
    }
}

/// Joins consecutive binary sends, since people write one per field and a probe has few steps.
fn append(steps: &mut Vec<HealthCheckStep>, bytes: Vec<u8>) {
    match steps.last_mut().and_then(|step| step.send.as_mut()?.binary.as_mut()) {
        Some(Blob(joined)) => joined.extend(bytes),
        None => steps.push(probe::send(HealthCheckData {
            binary: Some(Blob(bytes)),
            ..HealthCheckData::default()
        })),
    }
}

fn is_credential(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    ["auth", "login", "pass"].iter().any(|word| text.contains(word))
}
