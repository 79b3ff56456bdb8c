//! State shared by all importers: the input files, diagnostics and object names.
//!
//! Lines are numbered consecutively across the files, in the order of opening, so one number locates a directive.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Diagnostic, Host, Import, SyntaxError};

/// Longer names are truncated, so that a numbered one is still a DNS label.
const MAX_NAME_CHARACTERS: usize = 55;

/// Why a service is left out.
#[derive(Debug)]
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

pub(crate) struct Report<'a> {
    pub(crate) host: &'a dyn Host,
    /// The name of each file, and its number of lines.
    files: RefCell<Vec<(String, usize)>>,
    /// Line, whether it is an error, and message.
    diagnostics: RefCell<BTreeSet<(usize, bool, String)>>,
    left_out: RefCell<Vec<String>>,
    /// The owner of each name, by kind and name.
    names: RefCell<BTreeMap<(&'static str, String), String>>,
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
        self.diagnostics.borrow_mut().insert((line, false, message.into()));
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
        let mut names = self.names.borrow_mut();
        let (mut name, mut number) = (stem.to_owned(), 1);
        while names
            .entry((kind, name.clone()))
            .or_insert_with(|| owner.to_owned())
            .as_str()
            != owner
        {
            number += 1;
            name = format!("{stem}-{number}");
        }
        name
    }

    /// The name that [`Report::name`] has given this owner, if any.
    pub(crate) fn known_name(&self, kind: &'static str, owner: &str) -> Option<String> {
        let names = self.names.borrow();
        let found = names
            .iter()
            .find(|((other, _), known)| *other == kind && *known == owner);
        found.map(|((_, name), _)| name.clone())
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

/// Copies the top-level fields of `fields`, if it has any.
pub(crate) fn merge(target: &mut Value, fields: &Value) {
    for (name, value) in fields.as_object().into_iter().flatten() {
        target[name.as_str()] = value.clone();
    }
}
