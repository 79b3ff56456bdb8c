//! Evaluates `proxy_pass` for each server name, through the maps of `$ssl_preread_server_name`, `$ssl_preread_protocol` and
//! `$server_port`.

use std::collections::BTreeMap;

use super::Scope;
use crate::hostname_regex;
use crate::report::{Problem, is_one_of};
use crate::service::{PLAINTEXT_HOSTNAME, wider_names};
use crate::tree::{MAX_DEPTH, Node};

/// The upstream or address for each hostname or wildcard. The empty name stands for all others, and an empty target refuses.
pub(super) type Targets = BTreeMap<String, String>;

/// `port` replaces `$server_port` in a map's key. In an address, the variable is kept.
pub(super) fn targets(scope: &Scope<'_>, pass: &Node, port: u16, is_terminated: bool) -> Result<Targets, Problem> {
    let mut targets = evaluate(scope, pass.line, pass.value(), port, is_terminated, 0)?;
    // A default that refuses is written as the discard port, since a server cannot be empty.
    if targets.len() > 1
        && let Some(default) = targets.get_mut("").filter(|default| is_discard(scope, default))
    {
        default.clear();
    }
    for (name, target) in &targets {
        let fallback = wider_names(name).iter().find_map(|wider| targets.get(wider));
        if target.is_empty() && fallback.is_some_and(|fallback| !fallback.is_empty()) {
            return Err(Problem::access(
                pass.line,
                &format!("refusing {name} while serving the names around it"),
            ));
        }
    }
    targets.retain(|_, target| !target.is_empty());
    Ok(targets)
}

fn is_discard(scope: &Scope<'_>, target: &str) -> bool {
    let upstream = scope.stream.named("upstream", target).next();
    let servers = upstream.map(|upstream| Vec::from_iter(upstream.all("server").into_iter().map(Node::value)));
    servers.unwrap_or(vec![target]) == ["127.0.0.1:9"]
}

fn evaluate(
    scope: &Scope<'_>,
    line: usize,
    text: &str,
    port: u16,
    is_terminated: bool,
    depth: usize,
) -> Result<Targets, Problem> {
    let text = text.replace("${server_port}", "$server_port");
    let Some((prefix, rest)) = text.split_once('$').filter(|(_, rest)| *rest != "server_port") else {
        return Ok(Targets::from([(String::new(), text)]));
    };
    let (variable, suffix) = match rest.strip_prefix('{') {
        Some(inner) => inner.split_once('}').unwrap_or((inner, "")),
        None => rest.split_at(
            rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .unwrap_or(rest.len()),
        ),
    };
    let unsupported = || Problem::unsupported(line, &format!("a server that is chosen by ${variable}"));
    let is_defined = |map: &&Node| map.words.get(2).and_then(|name| name.strip_prefix('$')) == Some(variable);
    let map = scope
        .stream
        .named("map", &format!("${variable}"))
        .rfind(is_defined)
        .filter(|_| depth < MAX_DEPTH)
        .ok_or_else(unsupported)?;
    let default = map.last("default").map_or("", Node::value);
    let entries = map
        .children
        .iter()
        .filter(|entry| !is_one_of(entry.name(), "default hostnames volatile"));
    let mut targets = match map.value() {
        "$server_port" if !map.children.iter().any(|entry| entry.name().starts_with('~')) => {
            let found = entries.clone().find(|entry| entry.name().parse() == Ok(port));
            evaluate(
                scope,
                map.line,
                found.map_or(default, Node::value),
                port,
                is_terminated,
                depth + 1,
            )?
        }
        "$ssl_preread_server_name" if !is_terminated && scope.is_on("ssl_preread") => {
            by_name(scope, map, entries, default)?
        }
        // The protocol is empty without TLS.
        "$ssl_preread_protocol"
            if !is_terminated && scope.is_on("ssl_preread") && entries.clone().all(|entry| entry.name().is_empty()) =>
        {
            let mut targets = evaluate(scope, map.line, default, port, is_terminated, depth + 1)?;
            targets.extend(entries.map(|entry| (PLAINTEXT_HOSTNAME.to_owned(), entry.value().to_owned())));
            targets
        }
        "$ssl_server_name" if is_terminated => by_name(scope, map, entries, default)?,
        // Without `ssl_preread`, the name is empty.
        "$ssl_preread_server_name" if !is_terminated && map.last("").is_none() => {
            Targets::from([(String::new(), default.to_owned())])
        }
        other => return Err(Problem::unsupported(map.line, &format!("this map of {other}"))),
    };
    for target in targets.values_mut().filter(|target| !target.is_empty()) {
        *target = format!("{prefix}{target}{suffix}");
        if target.trim_end_matches(":$server_port").contains('$') {
            return Err(Problem::unsupported(
                map.line,
                &format!("a server that is chosen by {target}"),
            ));
        }
    }
    Ok(targets)
}

/// nginx tries exact names, then the longest wildcard, then regular expressions in order.
fn by_name<'a>(
    scope: &Scope<'_>,
    map: &Node,
    entries: impl Iterator<Item = &'a Node>,
    default: &str,
) -> Result<Targets, Problem> {
    let has_wildcards = map.last("hostnames").is_some();
    let mut targets = Targets::new();
    let (regexes, plain): (Vec<&Node>, Vec<&Node>) = entries.partition(|entry| entry.name().starts_with('~'));
    for entry in plain.into_iter().chain(regexes) {
        let key = entry.name().to_ascii_lowercase();
        let names = match key.strip_prefix('~') {
            Some(regex) => hostname_regex::names(regex.strip_prefix('*').unwrap_or(regex)),
            None if key.is_empty() && entry.value() == default => continue,
            None if has_wildcards && key.starts_with('.') => Some(vec![key[1..].to_owned(), format!("*{key}")]),
            // Without `hostnames`, these are literal strings that no client sends.
            None if !has_wildcards && key.starts_with(['*', '.']) => {
                scope.report.warn(
                    entry.line,
                    format!("{key} matches no name, because the map lacks `hostnames`"),
                );
                continue;
            }
            None => Some(vec![key.clone()]),
        };
        let is_name = |name: &String| {
            let bare = name.strip_prefix("*.").unwrap_or(name);
            !bare.is_empty() && bare.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
        };
        let names = names.filter(|names| names.iter().all(is_name));
        for name in names.ok_or_else(|| Problem::unsupported(entry.line, &format!("the pattern {key:?}")))? {
            let is_shadowed = key.starts_with('~')
                && targets
                    .keys()
                    .any(|known| known.strip_prefix('*').is_some_and(|suffix| name.ends_with(suffix)));
            if !is_shadowed {
                targets.entry(name).or_insert_with(|| entry.value().to_owned());
            }
        }
    }
    targets.insert(String::new(), default.to_owned());
    Ok(targets)
}
