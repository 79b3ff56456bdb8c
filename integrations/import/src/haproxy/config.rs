//! The sections of a configuration, and what a proxy inherits from `defaults`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use crate::Host;
use crate::haproxy::environment::Environment;
use crate::haproxy::syntax;
pub(crate) use crate::report::is_one_of;
use crate::report::{Problem, Source};

const SECTIONS: &str = "global defaults frontend backend listen acme cache crt-store fcgi-app healthcheck http-errors http-hardening log-forward \
                        log-profile mailers peers program resolvers ring traces userlist";

#[derive(Default)]
pub(crate) struct Config {
    pub(crate) sections: Vec<Section>,
    /// Positions in `sections`, by kind and name.
    by_name: BTreeMap<(String, String), Vec<usize>>,
    last_defaults: Option<usize>,
}

pub(crate) struct Section {
    pub(crate) line: usize,
    /// Its keyword, such as `listen`.
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) directives: Vec<Directive>,
    /// Index of the earlier `defaults` section that it inherits from.
    defaults: Option<usize>,
}

pub(crate) struct Directive {
    pub(crate) line: usize,
    /// At least one.
    pub(crate) words: Vec<String>,
    /// Set by [`Proxy::all`]. The code that reads a directive must translate or report it; unread ones are reported at
    /// the end.
    pub(crate) is_read: Cell<bool>,
}

/// A section with the directives in force, inherited ones first.
pub(crate) struct Proxy<'a> {
    pub(crate) section: &'a Section,
    pub(crate) directives: Vec<&'a Directive>,
    /// The same, by their first word.
    by_keyword: BTreeMap<&'a str, Vec<&'a Directive>>,
}

/// The words of a directive after its keyword.
pub(crate) struct Statement<'a> {
    pub(crate) line: usize,
    pub(crate) args: Vec<&'a str>,
}

impl Config {
    pub(crate) fn parse(source: &Source, host: &dyn Host) -> Result<Config, Problem> {
        let mut config = Config::default();
        let mut environment = Environment::default();
        for (line, text) in source.lines() {
            let error = |message: String| Problem::new(line, message);
            let variable = |name: &str| environment.get(name, host);
            let mut words = syntax::words(text, &variable).map_err(error)?;
            syntax::expand_address(&mut words, &variable).map_err(error)?;
            environment.apply(&words, host);
            config.push(line, &words).map_err(error)?;
        }
        Ok(config)
    }

    /// Every `frontend`, `backend` and `listen` section.
    pub(crate) fn proxies(&self) -> impl Iterator<Item = Proxy<'_>> {
        let sections = self.sections.iter();
        sections
            .filter(|section| is_one_of(&section.kind, "frontend backend listen"))
            .map(|section| self.proxy(section))
    }

    /// The sections of these kinds with this name.
    pub(crate) fn named(&self, kinds: &str, name: &str) -> Vec<Proxy<'_>> {
        let positions = kinds.split(' ').flat_map(|kind| self.positions(kind, name));
        positions
            .map(|position| self.proxy(&self.sections[*position]))
            .collect()
    }

    fn positions(&self, kind: &str, name: &str) -> &[usize] {
        (self.by_name.get(&(kind.to_owned(), name.to_owned()))).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn proxy<'a>(&'a self, section: &'a Section) -> Proxy<'a> {
        let parent = |section: &&'a Section| self.sections.get(section.defaults?);
        let chain: Vec<&Section> = std::iter::successors(Some(section), parent).collect();
        let directives = chain.into_iter().rev().flat_map(|section| &section.directives);
        let mut by_keyword: BTreeMap<&str, Vec<&Directive>> = BTreeMap::new();
        for directive in directives.clone() {
            by_keyword.entry(&directive.words[0]).or_default().push(directive);
        }
        Proxy {
            section,
            directives: directives.collect(),
            by_keyword,
        }
    }

    fn push(&mut self, line: usize, words: &[String]) -> Result<(), String> {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let Some((&keyword, args)) = words.split_first() else {
            return Ok(());
        };
        if is_one_of(keyword, SECTIONS) {
            return self.open(line, keyword, args);
        }
        if is_one_of(&keyword.to_ascii_lowercase(), SECTIONS) {
            return Err(format!("`{keyword}` is unknown; HAProxy's keywords are in lower case"));
        }
        if is_one_of(keyword, ".if .elif .else .endif") {
            return Err("conditional blocks are not supported; keep only the branch that applies".to_owned());
        }
        let Some(section) = self.sections.last_mut() else {
            return Err(format!(
                "`{keyword}` is outside any section; expected global, defaults, frontend, backend or listen"
            ));
        };
        if section.kind == "defaults" && is_one_of(keyword, "bind server server-template") {
            return Err(format!("`{keyword}` is not allowed in a defaults section"));
        }
        let is_proxy = is_one_of(&section.kind, "defaults frontend backend listen");
        if let Some(mode) = args.first().filter(|_| is_proxy && keyword == "mode")
            && !is_one_of(mode, "tcp http health log spop")
        {
            return Err(format!("the mode {mode:?} is unknown; expected tcp or http"));
        }
        let keyword = match keyword {
            "clitimeout" => "timeout client",
            "contimeout" => "timeout connect",
            "srvtimeout" => "timeout server",
            other => other,
        };
        let words = keyword.split(' ').chain(args.iter().copied());
        section.directives.push(Directive {
            line,
            words: words.map(str::to_owned).collect(),
            is_read: Cell::new(false),
        });
        Ok(())
    }

    fn open(&mut self, line: usize, kind: &str, args: &[&str]) -> Result<(), String> {
        let is_proxy = is_one_of(kind, "frontend backend listen");
        let (args, from) = match args {
            [before @ .., "from", name] => (before, Some(*name)),
            _ => (args, None),
        };
        let defaults = from.map_or(self.last_defaults, |name| {
            self.positions("defaults", name).last().copied()
        });
        if let (Some(name), None) = (from, defaults) {
            return Err(format!("no earlier defaults section is named {name:?}"));
        }
        let name = args.first().copied().unwrap_or_default();
        if is_proxy && name.is_empty() {
            return Err(format!("`{kind}` needs a name"));
        }
        let rivals = match kind {
            "frontend" => "frontend listen",
            "backend" => "backend listen",
            _ => "frontend backend listen",
        };
        if is_proxy && rivals.split(' ').any(|rival| !self.positions(rival, name).is_empty()) {
            return Err(format!("an earlier section is named {name:?} too; rename one"));
        }
        let key = (kind.to_owned(), if kind == "global" { "" } else { name }.to_owned());
        self.by_name.entry(key).or_default().push(self.sections.len());
        if kind == "defaults" {
            self.last_defaults = Some(self.sections.len());
        }
        self.sections.push(Section {
            line,
            kind: kind.to_owned(),
            name: name.to_owned(),
            directives: Vec::new(),
            defaults: defaults.filter(|_| is_proxy || from.is_some()),
        });
        match args {
            // `listen NAME ADDRESS`, as before HAProxy 1.6.
            [_, address @ ..] if is_proxy && !address.is_empty() => {
                let words = ["bind"].iter().chain(address);
                self.push(line, &words.map(|word| (*word).to_owned()).collect::<Vec<_>>())
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{} {}", self.kind, self.name).trim_end())
    }
}

impl<'a> Proxy<'a> {
    /// The directives that start with these words, which are marked as read.
    pub(crate) fn all(&self, keyword: &str) -> Vec<Statement<'a>> {
        let keyword: Vec<&str> = keyword.split(' ').collect();
        let mut found = Vec::new();
        for &directive in self.by_keyword.get(keyword[0]).into_iter().flatten() {
            if let Some((head, args)) = directive.words.split_at_checked(keyword.len())
                && head.iter().map(String::as_str).eq(keyword.iter().copied())
            {
                directive.is_read.set(true);
                found.push(Statement {
                    line: directive.line,
                    args: args.iter().map(String::as_str).collect(),
                });
            }
        }
        found
    }

    /// The one in force, for a keyword whose later use overrides an earlier one.
    pub(crate) fn last(&self, keyword: &str) -> Option<Statement<'a>> {
        self.all(keyword).pop()
    }

    /// `option NAME`, unless `no option NAME` follows it.
    pub(crate) fn option(&self, name: &str) -> Option<Statement<'a>> {
        self.last_unless(&format!("option {name}"), &format!("no option {name}"))
    }

    pub(crate) fn is_disabled(&self) -> bool {
        self.last_unless("disabled", "enabled").is_some()
    }

    pub(crate) fn mode(&self) -> &'a str {
        self.last("mode").map_or("tcp", |mode| mode.value())
    }

    /// Whether it accepts connections.
    pub(crate) fn listens(&self) -> bool {
        let listens = self.section.kind == "frontend" || (self.section.kind == "listen" && self.has("bind"));
        listens && !self.is_disabled()
    }

    /// Whether a directive has one of these keywords. None is marked as read.
    pub(crate) fn has(&self, keywords: &str) -> bool {
        self.by_keyword.keys().any(|keyword| is_one_of(keyword, keywords))
    }

    fn last_unless(&self, on: &str, off: &str) -> Option<Statement<'a>> {
        let off = self.last(off).map(|off| off.line);
        self.last(on).filter(|on| off.is_none_or(|off| off < on.line))
    }
}

impl<'a> Statement<'a> {
    /// The first argument; empty if there is none.
    pub(crate) fn value(&self) -> &'a str {
        self.args.first().copied().unwrap_or_default()
    }

    /// The argument that follows `name`.
    pub(crate) fn after(&self, name: &str) -> Option<&'a str> {
        self.args.iter().copied().skip_while(|arg| *arg != name).nth(1)
    }
}
