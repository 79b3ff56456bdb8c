//! State shared by all sections' translations: the input, diagnostics and object names.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::config::Config;
use crate::{Diagnostic, Host};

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

    /// An untranslated setting that may restrict access.
    pub(crate) fn access(line: usize, what: &str) -> Problem {
        let message = format!("{what} cannot be translated, and dropping it could weaken access control");
        Problem { line, message }
    }
}

pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    pub(crate) host: &'a dyn Host,
    diagnostics: RefCell<BTreeSet<Diagnostic>>,
    /// The owner of each name, by kind and name.
    names: RefCell<BTreeMap<(&'static str, String), String>>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(config: &'a Config, host: &'a dyn Host) -> Context<'a> {
        Context {
            config,
            host,
            diagnostics: RefCell::default(),
            names: RefCell::default(),
        }
    }

    pub(crate) fn warn(&self, line: usize, message: impl Into<String>) {
        self.add(line, false, message.into());
    }

    pub(crate) fn error(&self, line: usize, message: String) {
        self.add(line, true, message);
    }

    pub(crate) fn diagnostics(&self) -> Vec<Diagnostic> {
        self.diagnostics.borrow().iter().cloned().collect()
    }

    pub(crate) fn read(&self, path: &str) -> Result<String, String> {
        match self.host.read(path) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes)
                .trim_start_matches('\u{feff}')
                .to_owned()),
            Err(error) => Err(format!("cannot read {path}: {error}")),
        }
    }

    /// The value of a directive of the `global` section.
    pub(crate) fn global(&self, keyword: &str) -> Option<&'a str> {
        let config = self.config;
        let mut sections = config.sections.iter().rev().filter(|section| section.kind == "global");
        sections.find_map(|section| Some(config.proxy(section).last(keyword)?.value()))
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

    fn add(&self, line: usize, is_error: bool, message: String) {
        self.diagnostics.borrow_mut().insert(Diagnostic {
            line,
            is_error,
            message,
        });
    }
}

/// The start of a manifest.
pub(crate) fn object(api_version: &str, kind: &str, name: &str) -> Value {
    let metadata = json!({ "name": name, "labels": { "guideway.dev/import": "haproxy" } });
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata })
}

/// Copies the top-level fields of `fields`, if it has any.
pub(crate) fn merge(target: &mut Value, fields: &Value) {
    for (name, value) in fields.as_object().into_iter().flatten() {
        target[name.as_str()] = value.clone();
    }
}
