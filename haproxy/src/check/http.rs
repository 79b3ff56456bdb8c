//! `option httpchk` and `http-check`.

use serde_json::{Value, json};

use super::{arguments, drop_step};
use crate::config::Statement;
use crate::context::{Context, Problem};
use crate::units;

/// HAProxy accepts every 2xx and 3xx by default; these are the ones in use.
const DEFAULT_STATUSES: [u16; 11] = [200, 201, 202, 203, 204, 301, 302, 303, 304, 307, 308];

pub(super) fn probe(context: &Context<'_>, option: &Statement<'_>, steps: &[Statement<'_>]) -> Result<Value, Problem> {
    let (method, path) = match option.args[..] {
        [] => ("OPTIONS", "/"),
        [path] => ("OPTIONS", path),
        [method, path, ..] => (method, path),
    };
    let mut http = json!({ "method": method, "path": path, "expectedStatuses": DEFAULT_STATUSES });
    // Before HAProxy 2.2, headers were appended to the version.
    let version = option.args.get(2..).unwrap_or_default().join(" ");
    for header in version.lines().skip(1).filter(|header| !header.is_empty()) {
        let (name, value) = header.split_once(':').unwrap_or((header, ""));
        set_header(context, option.line, name, value.trim(), &mut http);
    }
    let mut active = json!({ "type": "HTTP" });
    let mut has_expected = false;
    for step in steps {
        match arguments(step)[..] {
            [] => {}
            ["connect"] | ["connect", "default"] if !has_expected => {}
            ["connect", "port", port] if !has_expected => {
                active["overrides"]["port"] = json!(units::port(step.line, port)?)
            }
            ["send", ref settings @ ..] if !has_expected => send(context, step, settings, &mut http),
            ["expect", "status", list] => match list.split(',').map(str::parse::<u16>).collect::<Result<Vec<_>, _>>() {
                Ok(statuses) => http["expectedStatuses"] = json!(statuses),
                Err(_) => drop_step(context, "http-check", step),
            },
            ["expect", "string", text] if http["expectedResponse"].is_null() => {
                http["expectedResponse"] = json!({ "type": "Text", "text": text });
            }
            _ => drop_step(context, "http-check", step),
        }
        has_expected |= step.value() == "expect";
    }
    if !http["path"].as_str().is_some_and(|path| path.starts_with('/')) {
        context.warn(option.line, "the check's URI is not a path; / is used");
        http["path"] = json!("/");
    }
    active["http"] = http;
    Ok(active)
}

fn send(context: &Context<'_>, step: &Statement<'_>, mut settings: &[&str], http: &mut Value) {
    loop {
        let length = match *settings {
            [] => return,
            ["meth", method, ..] => {
                http["method"] = json!(method);
                2
            }
            ["uri", path, ..] => {
                http["path"] = json!(path);
                2
            }
            ["ver", _, ..] => 2,
            ["hdr", name, value, ..] => {
                set_header(context, step.line, name, value, http);
                3
            }
            _ => return drop_step(context, "http-check", step),
        };
        settings = &settings[length..];
    }
}

fn set_header(context: &Context<'_>, line: usize, name: &str, value: &str, http: &mut Value) {
    if name.eq_ignore_ascii_case("host") && !value.contains('%') {
        http["hostname"] = json!(value);
    } else {
        context.warn(line, format!("the check's header {name} is not translated"));
    }
}
