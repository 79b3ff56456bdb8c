//! Translates the TCP-mode sections of an HAProxy configuration into manifests.
//!
//! The translation fails closed. A directive is dropped, with a warning, only if it is known not to restrict access; any other
//! that cannot be translated leaves its service out. Every object passes the model's validation.
#![forbid(unsafe_code)]

mod backend;
mod bind;
mod check;
mod condition;
mod config;
mod context;
mod frontend;
mod manifests;
mod options;
mod routing;
mod rules;
mod server;
mod sources;
mod syntax;
mod tls;
mod units;
mod untranslated;

use std::collections::BTreeSet;

use serde_json::Value;

use self::config::{Config, Section};
use self::context::{Context, Problem};
use self::frontend::Service;

/// The files and environment variables that a configuration refers to.
pub trait Host {
    /// The contents of a file.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>>;
    /// The file names in a directory; `None` if the path is not a readable directory.
    fn list(&self, path: &str) -> Option<Vec<String>>;
    /// The value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// The result of a translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The manifests, without namespaces.
    pub objects: Vec<Value>,
    /// Untranslated and approximated directives, in file order.
    pub diagnostics: Vec<Diagnostic>,
    /// The TCP-mode services that have no manifests, such as `listen db`.
    pub left_out: Vec<String>,
}

/// A message about one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The line, from 1.
    pub line: usize,
    /// Whether a service is left out because of it.
    pub is_error: bool,
    /// The directive and the consequence.
    pub message: String,
}

/// The file cannot be split into sections and directives.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct SyntaxError {
    /// The line, from 1.
    pub line: usize,
    /// The error and its remedy.
    pub message: String,
}

/// Translates a configuration file.
///
/// # Errors
/// The file has a syntax error, an unset variable or a conditional block.
pub fn import(file: &[u8], host: &dyn Host) -> Result<Import, SyntaxError> {
    let config = Config::parse(file, host)?;
    let context = Context::new(&config, host);
    let mut import = Import::default();
    let mut leave_out = |section: &Section, problem: Problem| {
        context.error(problem.line, format!("{section} is left out: {}", problem.message));
        import.left_out.push(section.to_string());
    };

    let mut services = Vec::new();
    // The sections that have manifests or an error, by their first line.
    let (mut imported, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for proxy in config.proxies().filter(config::Proxy::is_tcp_service) {
        match Service::translate(&context, &proxy) {
            Ok(service) => services.push(service),
            Err(problem) => {
                failed.insert(proxy.section.line);
                leave_out(proxy.section, problem);
            }
        }
    }
    let groups = manifests::affinity_groups(&services);
    let (mut objects, mut seen) = (Vec::new(), BTreeSet::new());
    for service in &services {
        match manifests::render(&context, service, &groups) {
            Ok(rendered) => {
                imported.insert(service.section.line);
                imported.extend(service.backends.values().map(|backend| backend.line));
                // Services share Backends and certificates.
                let identity = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
                objects.extend(rendered.into_iter().filter(|object| seen.insert(identity(object))));
            }
            Err(problem) => {
                failed.insert(service.section.line);
                leave_out(service.section, problem);
            }
        }
    }
    untranslated::report(&context, &imported, &failed);
    import.objects = objects;
    import.diagnostics = context.diagnostics();
    Ok(import)
}
