//! `option httpchk` and `http-check`.

use std::collections::BTreeSet;

use guideway_resources::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, HealthCheckHeader, HttpActiveHealthCheck,
};
use regex_lite::Regex;

use super::{Check, Connect, arguments, expectation, matcher};
use crate::haproxy::config::Statement;
use crate::probe;
use crate::report::{Problem, is_one_of};

pub(super) fn probe(
    check: &mut Check<'_, '_>,
    option: &Statement<'_>,
    steps: &[Statement<'_>],
    mut connect: Connect,
) -> Result<(ActiveHealthCheck, Connect), Problem> {
    let (method, path) = match option.args[..] {
        [] => ("OPTIONS", "/"),
        [path] if path.bytes().all(|byte| byte.is_ascii_uppercase()) => {
            let message =
                format!("HAProxy takes {path} as the URI and sends `OPTIONS {path}`; the import asks for `OPTIONS /`");
            check.context.warn(option.line, message);
            ("OPTIONS", "/")
        }
        [path] => ("OPTIONS", path),
        [method, path, ..] => (method, path),
    };
    let mut http = HttpActiveHealthCheck {
        method: Some(method.to_owned()),
        path: Some(path.to_owned()),
        ..HttpActiveHealthCheck::default()
    };
    // Before HAProxy 2.2, headers were appended to the version.
    let version = option.args.get(2).copied().unwrap_or_default();
    let (head, body) = version.split_once("\r\n\r\n").unwrap_or((version, ""));
    for header in head.lines().skip(1).filter(|header| !header.is_empty()) {
        let (name, value) = header.split_once(':').unwrap_or((header, ""));
        set_header(check, option.line, name, value.trim(), &mut http)?;
    }
    if !body.is_empty() {
        http.body = Some(probe::data(body.as_bytes()));
    }
    if let Some(host) = option.args.get(3) {
        http.hostname = Some((*host).to_owned());
    }
    // Without any `expect`, 2xx and 3xx pass. With one, only the rules count.
    let has_rules = steps.iter().any(|step| step.value() == "expect");
    let mut statuses: BTreeSet<u16> = if has_rules { 100..600 } else { 200..400 }.collect();
    let (mut has_expected, mut has_connected) = (false, false);
    for step in steps {
        let unsupported = || Problem::unsupported(step.line, &format!("this `http-check {}`", step.value()));
        match arguments(step)[..] {
            [] => {}
            // A 404 then stops new sessions, as a failure does.
            ["disable-on-404"]
                if check.server.options.get("on-marked-down").is_none() && check.proxy.last("stick").is_none() =>
            {
                statuses.remove(&404);
            }
            ["connect", ref options @ ..] if !has_connected => {
                connect = check.connect(step.line, options)?;
                has_connected = true;
            }
            // A lone `send` may follow its `expect`.
            ["send", ref settings @ ..]
                if !has_expected || steps.iter().filter(|step| step.value() == "send").count() == 1 =>
            {
                send(check, step.line, settings, &mut http)?;
            }
            ["expect", ref rest @ ..] => {
                expect(rest, &mut statuses, &mut http).ok_or_else(unsupported)?;
                has_expected = true;
            }
            _ => return Err(unsupported()),
        }
    }
    if !probe::set_statuses(&mut http, |status| statuses.contains(&status)) {
        return Err(Problem::new(option.line, "no status passes this check"));
    }
    let mut active = probe::of_type(ActiveHealthCheckType::HTTP);
    active.http = Some(http);
    Ok((active, connect))
}

fn expect(words: &[&str], statuses: &mut BTreeSet<u16>, http: &mut HttpActiveHealthCheck) -> Option<()> {
    let (is_inverted, method, pattern) = expectation(words)?;
    match method {
        "status" => {
            let ranges = probe::status_ranges(pattern.split(','))?;
            statuses.retain(|status| ranges.iter().any(|range| range.contains(status)) != is_inverted);
        }
        "rstatus" => {
            let regex = Regex::new(pattern).ok()?;
            statuses.retain(|status| regex.is_match(&status.to_string()) != is_inverted);
        }
        _ => http.expect.push(matcher(is_inverted, method, pattern)?),
    }
    Some(())
}

fn send(
    check: &mut Check<'_, '_>,
    line: usize,
    mut settings: &[&str],
    http: &mut HttpActiveHealthCheck,
) -> Result<(), Problem> {
    loop {
        match *settings {
            [] => return Ok(()),
            ["meth", method, ..] => http.method = Some(method.to_owned()),
            ["uri", path, ..] => http.path = Some(path.to_owned()),
            ["body", text, ..] => http.body = Some(probe::data(text.as_bytes())),
            ["ver", _, ..] => {}
            ["hdr", name, value, ..] if !value.contains('%') => {
                set_header(check, line, name, value, http)?;
                settings = &settings[1..];
            }
            [word, ..] => return Err(Problem::unsupported(line, &format!("this `http-check send {word}`"))),
        }
        settings = &settings[2..];
    }
}

fn set_header(
    check: &mut Check<'_, '_>,
    line: usize,
    name: &str,
    value: &str,
    http: &mut HttpActiveHealthCheck,
) -> Result<(), Problem> {
    let lower = name.to_ascii_lowercase();
    if value.is_empty() {
        return Err(Problem::new(
            line,
            format!("the check's header {name} has no value; escape its spaces"),
        ));
    }
    let is_credential = ["auth", "cookie", "key", "token"]
        .iter()
        .any(|word| lower.contains(word));
    if lower == "host" {
        http.hostname = Some(value.to_owned());
    } else if !is_one_of(&lower, "connection content-length") {
        http.headers.push(HealthCheckHeader {
            name: name.to_owned(),
            value: (!is_credential).then(|| value.to_owned()),
            secret_key_ref: is_credential.then(|| check.secret(line, value)),
        });
    }
    Ok(())
}
