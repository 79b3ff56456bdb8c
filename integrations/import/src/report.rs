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

pub(crate) struct Report<'a> {
    pub(crate) host: &'a dyn Host,
    /// The name of each file, and its number of lines.
    files: RefCell<Vec<(String, usize)>>,
    /// Line, whether it is an error, and message.
    diagnostics: RefCell<BTreeSet<(usize, bool, String)>>,
    said_once: RefCell<BTreeSet<String>>,
    left_out: RefCell<Vec<String>>,
    names: RefCell<Names>,
    /// The first line of each directive that is dropped without any effect on clients or servers.
    skipped: RefCell<BTreeMap<String, usize>>,
}

impl<'a> Report<'a> {
    pub(crate) fn new(host: &'a dyn Host) -> Report<'a> {
        Report {
            host,
            files: RefCell::default(),
            diagnostics: RefCell::default(),
            said_once: RefCell::default(),
            left_out: RefCell::default(),
            names: RefCell::default(),
            skipped: RefCell::default(),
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
        self.diagnostics.borrow_mut().insert((line, false, message.into()));
    }

    /// [`Report::warn`], unless an earlier call had the same message.
    pub(crate) fn warn_once(&self, line: usize, message: impl Into<String>) {
        let message = message.into();
        if self.said_once.borrow_mut().insert(message.clone()) {
            self.warn(line, message);
        }
    }

    /// Notes a directive that no client or server can notice. One warning lists them all.
    pub(crate) fn skip(&self, line: usize, name: &str) {
        let mut skipped = self.skipped.borrow_mut();
        let first = skipped.entry(name.to_owned()).or_insert(line);
        *first = line.min(*first);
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
        self.diagnostics.borrow_mut().insert((line, true, message));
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

    pub(crate) fn finish(self, objects: Vec<Value>) -> Import {
        let skipped = self.skipped.take();
        if let Some(first) = skipped.values().min() {
            let names = Vec::from_iter(skipped.keys().map(|name| format!("`{name}`"))).join(", ");
            self.warn(*first, format!("dropped without effect on clients or servers: {names}"));
        }
        let diagnostics = self.diagnostics.take().into_iter().map(|(line, is_error, message)| {
            let (file, line) = self.locate(line);
            Diagnostic {
                file,
                line,
                is_error,
                message,
            }
        });
        Import {
            objects,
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
