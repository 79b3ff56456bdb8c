//! State shared by all importers: the input files, diagnostics and object names.
//!
//! Lines are numbered consecutively across the files, in the order of opening, so one number locates a directive.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use crate::{Diagnostic, Host, Import, SyntaxError};

/// Longer names are truncated, so that a numbered one is still a DNS label.
const MAX_NAME_CHARACTERS: usize = 55;

/// Why a service is left out.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) line: usize,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(line: usize, message: impl Into<String>) -> Problem {
        let message = message.into();
        Problem { line, message }
    }

    /// An untranslated setting that decides which server gets a client, or when a server is down.
    pub(crate) fn unsupported(line: usize, what: &str) -> Problem {
        Problem::new(
            line,
            format!("{what} cannot be translated, and without it clients could reach other servers"),
        )
    }

    /// A setting that is neither translated nor known to be without effect.
    pub(crate) fn unknown(line: usize, what: &str) -> Problem {
        let message = format!("{what} is unknown or cannot be translated, and may affect routing or access control");
        Problem { line, message }
    }

    /// An ACL or a condition, in a rule of any kind.
    pub(crate) fn untranslatable(line: usize, what: &str) -> Problem {
        Problem::new(line, format!("{what} cannot be translated"))
    }

    /// A wildcard bind for IPv6 alone.
    pub(crate) fn ipv6_only(line: usize) -> Problem {
        let message =
            "this port is only for IPv6, but a wildcard listener would take IPv4 clients too; bind an IPv6 address";
        Problem::new(line, message)
    }

    /// An untranslated setting that may restrict access.
    pub(crate) fn access(line: usize, what: &str) -> Problem {
        let message = format!("{what} cannot be translated, and dropping it could weaken access control");
        Problem { line, message }
    }
}

/// The text of a file, with LF line ends.
pub(crate) struct Source {
    pub(crate) first_line: usize,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        (self.first_line..).zip(self.text.split('\n'))
    }
}

/// The names of objects. Each key begins with the kind.
#[derive(Default)]
struct Names {
    taken: BTreeSet<(&'static str, String)>,
    /// By owner and stem.
    given: BTreeMap<(&'static str, String, String), String>,
    /// The last number of each stem.
    numbers: BTreeMap<(&'static str, String), usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// The message is the name of a directive that is dropped without any effect on clients or servers.
    Skipped,
    Warning,
    /// A warning that is given only for its first line.
    WarningOnce,
    Error,
}

pub(crate) struct Report<'a> {
    pub(crate) host: &'a dyn Host,
    /// The name of each file, and its number of lines.
    files: RefCell<Vec<(String, usize)>>,
    /// Line, severity and message, in the order of the calls.
    diagnostics: RefCell<Vec<(usize, Severity, String)>>,
    left_out: RefCell<Vec<String>>,
    names: RefCell<Names>,
}

impl<'a> Report<'a> {
    pub(crate) fn new(host: &'a dyn Host) -> Report<'a> {
        Report {
            host,
            files: RefCell::default(),
            diagnostics: RefCell::default(),
            left_out: RefCell::default(),
            names: RefCell::default(),
        }
    }

    /// Decodes a configuration file and numbers its lines.
    pub(crate) fn open(&self, name: &str, bytes: &[u8]) -> Result<Source, Problem> {
        let mut files = self.files.borrow_mut();
        let source = Source {
            first_line: 1 + files.iter().map(|(_, lines)| lines).sum::<usize>(),
            text: decode(bytes),
        };
        files.push((name.to_owned(), source.lines().count()));
        if let Some((line, _)) = source.lines().find(|(_, text)| text.contains('\0')) {
            return Err(Problem::new(
                line,
                "the file is binary, or UTF-16 without a byte order mark; save it as UTF-8",
            ));
        }
        Ok(source)
    }

    pub(crate) fn file_count(&self) -> usize {
        self.files.borrow().len()
    }

    /// The text of a file that a directive names.
    pub(crate) fn read(&self, path: &str) -> Result<String, String> {
        let bytes = self.host.read(path);
        bytes
            .map(|bytes| decode(&bytes))
            .map_err(|error| format!("cannot read {path}: {error}"))
    }

    pub(crate) fn warn(&self, line: usize, message: impl Into<String>) {
        self.diagnostics
            .borrow_mut()
            .push((line, Severity::Warning, message.into()));
    }

    /// [`Report::warn`], unless an earlier call had the same message.
    pub(crate) fn warn_once(&self, line: usize, message: impl Into<String>) {
        self.diagnostics
            .borrow_mut()
            .push((line, Severity::WarningOnce, message.into()));
    }

    /// Notes a directive that no client or server can notice. One warning lists them all.
    pub(crate) fn skip(&self, line: usize, name: &str) {
        self.diagnostics
            .borrow_mut()
            .push((line, Severity::Skipped, name.to_owned()));
    }

    /// Warns that the nodes resolve hostnames with their own name servers.
    pub(crate) fn warn_about_resolvers(&self, line: usize, servers: &[&str]) {
        let with_port = |server: &&str| match server.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, 53).to_string(),
            Err(_) => (*server).to_owned(),
        };
        let servers = Value::from_iter(servers.iter().map(with_port));
        let remedy = format!("set `dns.servers = {servers}` in each node's configuration");
        self.warn(line, format!("name servers are not part of the manifests; {remedy}"));
    }

    pub(crate) fn error(&self, line: usize, message: String) {
        self.diagnostics.borrow_mut().push((line, Severity::Error, message));
    }

    /// Fails with the first of several independent problems, and reports the others.
    pub(crate) fn first_of(&self, problems: impl IntoIterator<Item = Problem>) -> Result<(), Problem> {
        let mut problems = problems.into_iter();
        let Some(first) = problems.next() else {
            return Ok(());
        };
        for problem in problems.filter(|problem| problem.line != first.line) {
            self.error(problem.line, problem.message);
        }
        Err(first)
    }

    /// Runs the translation of a service. If that fails, its warnings are dropped, because they describe an output that does not exist.
    pub(crate) fn attempt<T>(&self, translate: impl FnOnce() -> Result<T, Problem>) -> Result<T, Problem> {
        let known = self.diagnostics.borrow().len();
        let result = translate();
        if result.is_err() {
            let mut diagnostics = self.diagnostics.borrow_mut();
            let own = diagnostics.split_off(known);
            diagnostics.extend(own.into_iter().filter(|(_, severity, _)| *severity == Severity::Error));
        }
        result
    }

    pub(crate) fn leave_out(&self, title: &str, problem: &Problem) {
        self.error(problem.line, format!("{title} is left out: {}", problem.message));
        self.left_out.borrow_mut().push(title.to_owned());
    }

    /// A valid name like `wish`, which is the same for the same owner and unique within the kind.
    pub(crate) fn name(&self, kind: &'static str, owner: &str, wish: &str) -> String {
        let valid = |c: char| {
            if c.is_ascii_alphanumeric() {
                c.to_ascii_lowercase()
            } else {
                '-'
            }
        };
        let stem: String = wish.chars().take(MAX_NAME_CHARACTERS).map(valid).collect();
        let stem = match stem.trim_matches('-') {
            "" => "unnamed",
            stem => stem,
        };
        let Names { taken, given, numbers } = &mut *self.names.borrow_mut();
        let new_name = || loop {
            let number = numbers.entry((kind, stem.to_owned())).or_default();
            *number += 1;
            let name = if *number == 1 {
                stem.to_owned()
            } else {
                format!("{stem}-{number}")
            };
            if taken.insert((kind, name.clone())) {
                break name;
            }
        };
        given
            .entry((kind, owner.to_owned(), stem.to_owned()))
            .or_insert_with(new_name)
            .clone()
    }

    /// The name that [`Report::name`] has given this owner, if any.
    pub(crate) fn known_name(&self, kind: &'static str, owner: &str) -> Option<String> {
        let names = self.names.borrow();
        let ((found_kind, found_owner, _), name) =
            names.given.range((kind, owner.to_owned(), String::new())..).next()?;
        (*found_kind == kind && found_owner == owner).then(|| name.clone())
    }

    pub(crate) fn syntax_error(&self, problem: Problem) -> SyntaxError {
        let (file, line) = self.locate(problem.line);
        SyntaxError {
            file,
            line,
            message: problem.message,
        }
    }

    /// The diagnostics and what is left out.
    pub(crate) fn finish(self) -> Import {
        let (mut all, mut skipped, mut said_once) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut first_skipped = usize::MAX;
        for (line, severity, message) in self.diagnostics.take() {
            match severity {
                Severity::Skipped => {
                    first_skipped = line.min(first_skipped);
                    skipped.insert(format!("`{message}`"));
                }
                Severity::WarningOnce if !said_once.insert(message.clone()) => {}
                _ => _ = all.insert((line, severity == Severity::Error, message)),
            }
        }
        if !skipped.is_empty() {
            let names = Vec::from_iter(skipped).join(", ");
            all.insert((
                first_skipped,
                false,
                format!("dropped without effect on clients or servers: {names}"),
            ));
        }
        let diagnostics = all.into_iter().map(|(line, is_error, message)| {
            let (file, line) = self.locate(line);
            Diagnostic {
                file,
                line,
                is_error,
                message,
            }
        });
        Import {
            diagnostics: diagnostics.collect(),
            left_out: self.left_out.take(),
            ..Import::default()
        }
    }

    fn locate(&self, mut line: usize) -> (String, usize) {
        for (name, lines) in self.files.borrow().iter() {
            if line <= *lines {
                return (name.clone(), line);
            }
            line -= lines;
        }
        (String::new(), line)
    }
}

/// Text without a byte order mark, and with LF line ends.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks::<2>().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Concatenated files have byte order marks in the middle, and text from web pages has no-break spaces.
    let text = text.replace('\u{feff}', "").replace('\u{a0}', " ");
    if text.contains('\n') {
        text.replace("\r\n", "\n")
    } else {
        text.replace('\r', "\n")
    }
}

/// Whether a space-separated list contains the word.
pub(crate) fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
