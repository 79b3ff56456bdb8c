//! ACLs and the conditions that combine them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::haproxy::Context;
use crate::haproxy::config::{Proxy, is_one_of};
use crate::haproxy::units;
use crate::report::Problem;
use crate::{acl, hostname_regex};

/// An equivalence class of clients, on which every condition has one value.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) source: IpNet,
    pub(crate) port: u16,
    pub(crate) name_source: NameSource,
    /// Its SNI or `Host`: a name, a wildcard, or empty for any other. `None` without a ClientHello.
    pub(crate) hello: Option<&'a str>,
    /// The backends that have no server up.
    pub(crate) down: &'a [&'a str],
}

/// Where HAProxy reads the name of a bind's clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameSource {
    ClientHello,
    /// The handshake, if HAProxy terminates TLS.
    Handshake,
    /// The request, in mode http without TLS.
    Host,
}

impl NameSource {
    /// The source of a sample fetch with its converters, and the match method that its name implies.
    pub(crate) fn of_fetch(fetch: &str) -> Option<(NameSource, &'static str)> {
        let fetch = fetch.to_ascii_lowercase();
        let fetch = [",lower", ",host_only", ",field(1,:)", ",field(1,':')", ",word(1,:)"]
            .iter()
            .fold(fetch, |fetch, converter| fetch.replace(converter, ""));
        Some(match fetch.as_str() {
            "req.ssl_sni" | "req_ssl_sni" => (NameSource::ClientHello, "str"),
            "ssl_fc_sni" => (NameSource::Handshake, "str"),
            "ssl_fc_sni_end" => (NameSource::Handshake, "end"),
            "ssl_fc_sni_reg" => (NameSource::Handshake, "reg"),
            "hdr(host)" | "req.hdr(host)" | "req.fhdr(host)" => (NameSource::Host, "str"),
            "hdr_end(host)" => (NameSource::Host, "end"),
            "hdr_reg(host)" => (NameSource::Host, "reg"),
            _ => return None,
        })
    }
}

/// `if` or `unless`, with a disjunction of conjunctions.
pub(crate) struct Condition {
    pub(crate) is_negated: bool,
    pub(crate) alternatives: Vec<Vec<Term>>,
}

/// An ACL, which matches if one of its lines does.
pub(crate) struct Term {
    pub(crate) is_negated: bool,
    pub(crate) matchers: Vec<Matcher>,
}

pub(crate) enum Matcher {
    Constant(bool),
    Source(BTreeSet<IpNet>),
    Port(Vec<RangeInclusive<u16>>),
    ClientHello,
    /// `ssl_fc`.
    Terminated,
    /// `nbsrv` of a backend is at least a number, or is not.
    Available {
        backend: String,
        at_least: u32,
        is_up: bool,
    },
    /// `srv_is_up`, with its argument.
    ServerUp(String),
    /// The SNI or the `Host` is one of these names, or ends with one.
    Sni {
        source: NameSource,
        is_suffix: bool,
        names: BTreeSet<String>,
    },
    /// A stick-table counter of the client's connections, or of their rate, exceeds a value. Only a limit can have it.
    Counter {
        is_rate: bool,
        above: u32,
    },
}

impl Condition {
    /// Parses a rule's trailing condition. An empty one is always true.
    pub(crate) fn parse(
        context: &Context<'_>,
        proxy: &Proxy<'_>,
        line: usize,
        words: &[&str],
    ) -> Result<Condition, Problem> {
        let (is_negated, words) = match *words {
            [] => (false, words),
            ["if", _, ..] => (false, &words[1..]),
            ["unless", _, ..] => (true, &words[1..]),
            _ => {
                return Err(Problem::untranslatable(
                    line,
                    "a rule without a condition after `if` or `unless`",
                ));
            }
        };
        let (mut alternatives, mut terms) = (Vec::new(), Vec::new());
        let mut words = words.iter().copied();
        let mut negates = false;
        while let Some(word) = words.next() {
            let name = word.trim_start_matches('!');
            negates ^= !(word.len() - name.len()).is_multiple_of(2);
            let matchers = match name {
                "" => continue,
                "||" | "or" | "OR" if !terms.is_empty() && words.clone().next().is_some() => {
                    alternatives.push(std::mem::take(&mut terms));
                    continue;
                }
                "{" if words.clone().any(|word| word == "}") => {
                    let inner: Vec<&str> = words.by_ref().take_while(|word| *word != "}").collect();
                    Matcher::parse(context, line, &inner)?
                }
                _ => named(context, proxy, line, name)?,
            };
            let is_negated = std::mem::take(&mut negates);
            terms.push(Term { is_negated, matchers });
        }
        alternatives.push(terms);
        Ok(Condition {
            is_negated,
            alternatives,
        })
    }

    pub(crate) fn holds(&self, client: &Client<'_>) -> bool {
        let holds = |term: &Term| term.matchers.iter().any(|matcher| matcher.matches(client)) != term.is_negated;
        self.alternatives.iter().any(|terms| terms.iter().all(holds)) != self.is_negated
    }

    pub(crate) fn matchers(&self) -> impl Iterator<Item = &Matcher> {
        self.alternatives.iter().flatten().flat_map(|term| &term.matchers)
    }

    /// Whether it has an SNI suffix that also matches within a label, as no wildcard does.
    pub(crate) fn has_partial_label(&self) -> bool {
        self.matchers().any(|matcher| {
            matches!(matcher, Matcher::Sni { is_suffix: true, names, .. } if names.iter().any(|name| !name.starts_with('.')))
        })
    }

    /// Fails if the condition depends on a counter, and so on more than the client.
    pub(crate) fn stateless(self, line: usize) -> Result<Condition, Problem> {
        if self
            .matchers()
            .any(|matcher| matches!(matcher, Matcher::Counter { .. }))
        {
            return Err(Problem::untranslatable(line, "this use of a stick-table counter"));
        }
        Ok(self)
    }
}

fn named(context: &Context<'_>, proxy: &Proxy<'_>, line: usize, name: &str) -> Result<Vec<Matcher>, Problem> {
    let lines = proxy.all(&format!("acl {name}"));
    if !lines.is_empty() {
        let each = lines.iter().map(|acl| Matcher::parse(context, acl.line, &acl.args));
        return Ok(each.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect());
    }
    let predefined: &[&str] = match name {
        "TRUE" => &["always_true"],
        "FALSE" => &["always_false"],
        "LOCALHOST" => &["src", "127.0.0.0/8", "::1"],
        _ => {
            return Err(Problem::untranslatable(
                line,
                &format!("the ACL `{name}`, which this section does not define,"),
            ));
        }
    };
    Matcher::parse(context, line, predefined)
}

impl Matcher {
    /// One line of an ACL, which matches if one of the results does.
    fn parse(context: &Context<'_>, line: usize, words: &[&str]) -> Result<Vec<Matcher>, Problem> {
        let fetch = words.first().copied().unwrap_or_default();
        let (method, patterns) = patterns(context, line, words.get(1..).unwrap_or_default())?;
        let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
        match NameSource::of_fetch(fetch) {
            Some((source, implied)) => {
                let method = if method.is_empty() { implied } else { &method };
                Matcher::names(line, (fetch, source), method, &patterns)
            }
            None => Ok(vec![Matcher::other(context, line, fetch, &method, &patterns)?]),
        }
    }

    fn names(
        line: usize,
        (fetch, source): (&str, NameSource),
        method: &str,
        patterns: &[&str],
    ) -> Result<Vec<Matcher>, Problem> {
        let (mut exact, mut suffixes) = (BTreeSet::new(), BTreeSet::new());
        for &pattern in patterns {
            let unknown = || unknown_pattern(line, fetch, pattern);
            let text = pattern.to_ascii_lowercase();
            // Guideway ignores the port in a `Host`.
            let name = match text.rsplit_once(':') {
                Some((name, port)) if source == NameSource::Host && port.parse::<u16>().is_ok() => name,
                _ => &text,
            };
            match method {
                "str" if is_hostname(name) => _ = exact.insert(name.to_owned()),
                "end" if is_hostname(name) => _ = suffixes.insert(name.to_owned()),
                "reg" => {
                    for name in hostname_regex::names(&text).ok_or_else(unknown)? {
                        match name.strip_prefix('*') {
                            Some(suffix) => suffixes.insert(suffix.to_owned()),
                            None => exact.insert(name),
                        };
                    }
                }
                "str" | "end" => return Err(unknown()),
                _ => return Err(Problem::untranslatable(line, &format!("`{fetch} -m {method}`"))),
            }
        }
        let matchers = [(false, exact), (true, suffixes)].map(|(is_suffix, names)| Matcher::Sni {
            source,
            is_suffix,
            names,
        });
        Ok(matchers.into())
    }

    fn other(
        context: &Context<'_>,
        line: usize,
        fetch: &str,
        method: &str,
        patterns: &[&str],
    ) -> Result<Matcher, Problem> {
        let unknown = |pattern: &str| unknown_pattern(line, fetch, pattern);
        match (fetch.trim_end_matches(",lower"), method, patterns) {
            ("ssl_fc", "" | "bool", []) => Ok(Matcher::Terminated),
            ("always_true", "", []) => Ok(Matcher::Constant(true)),
            ("always_false", "", []) => Ok(Matcher::Constant(false)),
            ("src", "" | "ip", _) => {
                let mut networks = BTreeSet::new();
                for &pattern in patterns {
                    networks.extend(acl::parse(pattern).ok_or_else(|| unknown(pattern))?);
                }
                Ok(Matcher::Source(networks))
            }
            ("dst_port", "" | "int", _) => {
                let mut ranges = Vec::new();
                for &pattern in patterns.iter().filter(|pattern| **pattern != "eq") {
                    let (first, last) = pattern.split_once([':', '-']).unwrap_or((pattern, pattern));
                    let port = |text: &str| text.parse::<u16>().map_err(|_| unknown(pattern));
                    ranges.push(port(first)?..=port(last)?);
                }
                Ok(Matcher::Port(ranges))
            }
            ("req.ssl_hello_type" | "req_ssl_hello_type", "" | "int", ["1"] | ["eq", "1"]) => Ok(Matcher::ClientHello),
            ("req.ssl_ver" | "req_ssl_ver", "" | "int", ["gt", "0"]) => Ok(Matcher::ClientHello),
            (name, "" | "int", comparison) if name.starts_with("nbsrv(") => {
                Matcher::available(line, argument(name), comparison)
            }
            (name, "" | "bool", []) if name.starts_with("srv_is_up(") => {
                Ok(Matcher::server_up(context, argument(name)))
            }
            (name, "" | "int", [operator @ ("gt" | "ge"), value]) if is_counter(name) => Ok(Matcher::Counter {
                is_rate: name.contains("rate"),
                above: units::number(line, value)?.saturating_sub(u32::from(*operator == "ge")),
            }),
            (_, "", _) => Err(Problem::untranslatable(line, &format!("this test of `{fetch}`"))),
            _ => Err(Problem::untranslatable(line, &format!("`{fetch} -m {method}`"))),
        }
    }

    fn available(line: usize, backend: &str, comparison: &[&str]) -> Result<Matcher, Problem> {
        let number = |text: &str| units::number(line, text);
        let (at_least, is_up) = match *comparison {
            ["0"] | ["eq", "0"] => (1, false),
            [operator @ ("ge" | "lt"), count] => (number(count)?, operator == "ge"),
            [operator @ ("gt" | "le"), count] => (number(count)?.saturating_add(1), operator == "gt"),
            _ => return Err(Problem::unsupported(line, "this comparison of `nbsrv`")),
        };
        Ok(match at_least {
            0 => Matcher::Constant(is_up),
            _ => Matcher::Available {
                backend: backend.to_owned(),
                at_least,
                is_up,
            },
        })
    }

    /// The only server of a backend is up exactly if the backend has a server up.
    fn server_up(context: &Context<'_>, argument: &str) -> Matcher {
        let is_only = |(backend, server): &(&str, &str)| match &context.config.named("backend listen", backend)[..] {
            [proxy] => {
                matches!(&proxy.all("server")[..], [only] if only.value() == *server && only.after("weight") != Some("0"))
            }
            _ => false,
        };
        match argument.split_once('/').filter(is_only) {
            Some((backend, _)) => Matcher::Available {
                backend: backend.to_owned(),
                at_least: 1,
                is_up: true,
            },
            None => Matcher::ServerUp(argument.to_owned()),
        }
    }

    pub(crate) fn matches(&self, client: &Client<'_>) -> bool {
        match self {
            Matcher::Constant(value) => *value,
            Matcher::Source(networks) => acl::supernets(client.source).any(|network| networks.contains(&network)),
            Matcher::Port(ranges) => ranges.iter().any(|range| range.contains(&client.port)),
            Matcher::ClientHello => client.hello.is_some() && client.name_source == NameSource::ClientHello,
            Matcher::Terminated => client.name_source == NameSource::Handshake,
            Matcher::Sni {
                source,
                is_suffix,
                names,
            } => match client.hello {
                Some(_) if *source != client.name_source => false,
                Some(sni) if *is_suffix => names.iter().any(|suffix| sni.ends_with(suffix.as_str())),
                Some(sni) => names.contains(sni),
                None => false,
            },
            Matcher::Available { backend, is_up, .. } => client.down.contains(&backend.as_str()) != *is_up,
            Matcher::Counter { .. } | Matcher::ServerUp(_) => false,
        }
    }
}

fn unknown_pattern(line: usize, fetch: &str, pattern: &str) -> Problem {
    Problem::untranslatable(line, &format!("the pattern {pattern:?} of `{fetch}`"))
}

pub(crate) fn is_hostname(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.')
}

/// The text between a fetch's parentheses.
fn argument(fetch: &str) -> &str {
    fetch.split_once('(').map_or("", |(_, rest)| rest.trim_end_matches(')'))
}

fn is_counter(fetch: &str) -> bool {
    fetch
        .split_once('_')
        .is_some_and(|(source, counter)| match counter.split_once('(') {
            Some((counter, slot)) => {
                source == "sc" && is_one_of(counter, "conn_cur conn_rate") && is_one_of(slot, "0) 1) 2)")
            }
            None => is_one_of(source, "src sc0 sc1 sc2") && is_one_of(counter, "conn_cur conn_rate"),
        })
}

/// The match method, empty by default, and the patterns of an ACL with those of its files.
fn patterns(context: &Context<'_>, line: usize, mut words: &[&str]) -> Result<(String, Vec<String>), Problem> {
    let (mut method, mut patterns) = (String::new(), Vec::new());
    loop {
        let length = match *words {
            ["-i" | "-n" | "--", ..] => 1,
            ["-m", name, ..] => {
                name.clone_into(&mut method);
                2
            }
            ["-f", path, ..] => {
                let unreadable = |error: String| Problem::untranslatable(line, &format!("the ACL ({error})"));
                let text = context.read(path).map_err(unreadable)?;
                let entries = text
                    .lines()
                    .map(str::trim)
                    .filter(|entry| !entry.is_empty() && !entry.starts_with('#'));
                patterns.extend(entries.map(str::to_owned));
                2
            }
            [flag, ..] if flag.starts_with('-') => {
                return Err(Problem::untranslatable(line, &format!("the ACL flag `{flag}`")));
            }
            _ => break,
        };
        words = &words[length..];
    }
    patterns.extend(words.iter().map(|word| (*word).to_owned()));
    Ok((method, patterns))
}
