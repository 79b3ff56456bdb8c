//! `use_backend` and `default_backend`. A name that is computed from the SNI or the `Host` becomes one switch per backend.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::haproxy::Context;
use crate::haproxy::condition::{self, Client, Condition, Matcher, NameSource};
use crate::haproxy::config::{Proxy, Statement};
use crate::report::{Problem, is_one_of};

/// A longer map leaves its service out.
const MAX_MAP_ENTRIES: usize = 4096;

pub(crate) struct Switch<'a> {
    pub(crate) line: usize,
    /// `None` closes the connection.
    pub(crate) backend: Option<&'a str>,
    pub(crate) condition: Rc<Condition>,
    /// The key of a map entry.
    pub(crate) sni: Option<Matcher>,
}

impl<'a> Switch<'a> {
    /// A switch without a condition.
    pub(crate) fn always(line: usize, backend: &'a str) -> Switch<'a> {
        let condition = Condition {
            is_negated: false,
            alternatives: vec![Vec::new()],
        };
        Switch {
            line,
            backend: Some(backend),
            condition: Rc::new(condition),
            sni: None,
        }
    }

    pub(crate) fn holds(&self, client: &Client<'_>) -> bool {
        self.sni.as_ref().is_none_or(|sni| sni.matches(client)) && self.condition.holds(client)
    }

    pub(crate) fn matchers(&self) -> impl Iterator<Item = &Matcher> {
        self.condition.matchers().chain(&self.sni)
    }
}

/// The switches of a frontend in the order of evaluation, the default last.
pub(crate) fn switches<'a>(context: &Context<'a>, proxy: &Proxy<'a>) -> Result<Vec<Switch<'a>>, Problem> {
    let section = proxy.section;
    let own = (section.kind == "listen").then_some((section.line, section.name.as_str()));
    let default = proxy
        .last("default_backend")
        .map(|rule| (rule.line, rule.value()))
        .or(own);
    let mut switches = Vec::new();
    let mut add = |rule: Statement<'a>| {
        let line = rule.line;
        let condition = Condition::parse(context, proxy, line, rule.args.get(1..).unwrap_or_default())?;
        let condition = Rc::new(condition.stateless(line)?);
        let entries = match rule.value() {
            name if name.contains("%[") => computed(context, line, name)?,
            name => vec![(None, Some(name))],
        };
        // HAProxy uses the default backend if a computed name does not exist.
        switches.extend(entries.into_iter().map(|(sni, backend)| Switch {
            line,
            backend: backend.or(default.map(|(_, name)| name)),
            condition: Rc::clone(&condition),
            sni,
        }));
        Ok(())
    };
    context.first_of(Vec::from_iter(
        proxy.all("use_backend").into_iter().filter_map(|rule| add(rule).err()),
    ))?;
    switches.extend(default.map(|(line, name)| Switch::always(line, name)));
    Ok(switches)
}

/// An SNI, or all others, and the backend if it exists.
type Entry<'a> = (Option<Matcher>, Option<&'a str>);

/// Expands `PREFIX%[SNI]SUFFIX` and `PREFIX%[SNI,map(FILE,DEFAULT)]SUFFIX`.
fn computed<'a>(context: &Context<'a>, line: usize, name: &str) -> Result<Vec<Entry<'a>>, Problem> {
    let unsupported = || {
        Problem::unsupported(
            line,
            "a backend name that is not the SNI, the `Host`, or their `map`, `map_str` or `map_end`",
        )
    };
    let (prefix, rest) = name.split_once("%[").ok_or_else(unsupported)?;
    let (expression, suffix) = rest
        .split_once(']')
        .filter(|(_, suffix)| !suffix.contains('%'))
        .ok_or_else(unsupported)?;
    let (fetch, converter) = expression.split_at(expression.find(",map").unwrap_or(expression.len()));
    let (Some((source, "str")), converter) = (NameSource::of_fetch(fetch), converter.trim_start_matches(',')) else {
        return Err(unsupported());
    };
    let sni = |key: &str, is_suffix: bool| Matcher::Sni {
        source,
        is_suffix,
        names: BTreeSet::from([key.to_ascii_lowercase()]),
    };
    let sections = context
        .config
        .sections
        .iter()
        .filter(|section| is_one_of(&section.kind, "backend listen"));
    let names = sections.map(|section| section.name.as_str());
    let backends: Vec<(&'a str, &'a str)> = names
        .filter_map(|name| Some((name.strip_prefix(prefix)?.strip_suffix(suffix)?, name)))
        .collect();
    if converter.is_empty() {
        let hostnames = backends.iter().filter(|(key, _)| condition::is_hostname(key));
        return Ok(hostnames
            .map(|(key, name)| (Some(sni(key, false)), Some(*name)))
            .chain([(None, None)])
            .collect());
    }
    let (method, arguments) = converter
        .strip_suffix(')')
        .and_then(|call| call.split_once('('))
        .ok_or_else(unsupported)?;
    if !is_one_of(method, "map map_str map_end") || arguments.contains(')') {
        return Err(unsupported());
    }
    let (path, default) = arguments.split_once(',').unwrap_or((arguments, ""));
    let backend = |value: &str| backends.iter().find(|(key, _)| *key == value).map(|(_, name)| *name);
    let is_suffix = method == "map_end";
    let pairs = map(context, line, path)?;
    let mut entries: Vec<Entry<'a>> = pairs
        .iter()
        .map(|(key, value)| (Some(sni(key, is_suffix)), backend(value)))
        .collect();
    entries.push((None, backend(default)));
    Ok(entries)
}

/// The hostnames of a map file, and their values.
fn map(context: &Context<'_>, line: usize, path: &str) -> Result<Vec<(String, String)>, Problem> {
    let text = context.read(path).map_err(|error| Problem::new(line, error))?;
    let mut entries = Vec::new();
    for entry in text
        .lines()
        .map(str::trim)
        .filter(|entry| !entry.is_empty() && !entry.starts_with('#'))
    {
        let (key, value) = entry.split_once([' ', '\t']).unwrap_or((entry, ""));
        if !condition::is_hostname(key) {
            return Err(Problem::new(
                line,
                format!("the key {key:?} of {path} is not a hostname"),
            ));
        }
        if entries.len() == MAX_MAP_ENTRIES {
            return Err(Problem::new(
                line,
                format!("{path} has more than {MAX_MAP_ENTRIES} entries"),
            ));
        }
        entries.push((key.to_owned(), value.trim().to_owned()));
    }
    Ok(entries)
}
