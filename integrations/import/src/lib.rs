//! Translates the configurations of HAProxy, keepalived, nginx and MetalLB into manifests.
//!
//! Each importer parses its format into the intermediate form of `service.rs`, from which `render.rs` builds and validates the
//! objects. `services.rs` collapses those into ExposedServices where it can.
//!
//! The translation fails closed: a setting that decides which server gets a client, when a server is down, or who is admitted is either
//! translated, or leaves its service out. A directive is dropped only if a list names it as one that no client or server can notice.
#![forbid(unsafe_code)]

mod acl;
mod format;
mod haproxy;
mod hostname_regex;
mod keepalived;
mod manifest;
mod metallb;
mod nginx;
mod openssl;
mod pem;
mod probe;
mod render;
mod report;
mod service;
mod services;
mod tree;
mod units;

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_resources::resource::Authorization;
use serde_json::Value;

pub use self::format::Format;
use self::render::Wildcard;
use self::report::Report;
use self::service::{Config, Pool};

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
    /// Whether the servers on this machine's loopback addresses run on every node.
    fn shares_loopback(&self) -> bool {
        false
    }
    /// The number of CPUs, if it is known.
    fn cpus(&self) -> Option<u32> {
        None
    }
}

/// A configuration file.
#[derive(Clone, Copy, Debug)]
pub struct File<'a> {
    /// Its name in diagnostics.
    pub name: &'a str,
    /// Its contents, in UTF-8 or in UTF-16 with a byte order mark.
    pub bytes: &'a [u8],
}

/// Where the imported services listen.
#[derive(Clone, Debug, Default)]
pub struct Options<'a> {
    /// The addresses of all wildcard binds. Default: those of `keepalived`, or else each Gateway's default addresses.
    pub addresses: Vec<IpAddr>,
    /// The name of an IPAddressPool to create for `addresses`.
    pub pool: Option<&'a str>,
    /// A keepalived configuration to import together with the file.
    pub keepalived: Option<File<'a>>,
    /// The ACL of keepalived's virtual servers, which DirectReturn needs in place of the firewall that IPVS was behind.
    pub acl: Option<Authorization>,
    /// Whether the routes without a forwarding mode get Auto.
    pub uses_auto: bool,
}

/// The result of a translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The manifests to apply, without namespaces: ExposedServices, and the objects of whatever no service can say.
    pub manifests: Vec<Value>,
    /// The same configuration without ExposedServices.
    pub objects: Vec<Value>,
    /// Whether the file itself has a service or an address pool, apart from [`Options::keepalived`].
    pub has_own_objects: bool,
    /// Untranslated directives, in file order.
    pub diagnostics: Vec<Diagnostic>,
    /// The services and pools that have no manifests, such as `listen db`.
    pub left_out: Vec<String>,
    /// Whether [`Options::uses_auto`] makes a difference.
    pub has_choice_of_mode: bool,
}

/// A message about one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The imported or included file.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// Whether something is left out because of it.
    pub is_error: bool,
    /// The directive and the consequence.
    pub message: String,
}

/// A file cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {message}")]
pub struct SyntaxError {
    /// The imported or included file.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The error and its remedy.
    pub message: String,
}

/// Translates a configuration file.
///
/// # Errors
/// A file has a syntax error, an unset variable, a conditional block or an unreadable include.
pub fn import(format: Format, file: File<'_>, options: &Options<'_>, host: &dyn Host) -> Result<Import, SyntaxError> {
    let report = Report::new(host);
    let mut config = Config {
        virtual_server_acl: options.acl.clone(),
        ..Config::default()
    };
    let files = std::iter::once((format, file)).chain(options.keepalived.map(|file| (Format::Keepalived, file)));
    for (format, file) in files {
        let translate = match format {
            Format::Haproxy => haproxy::translate,
            Format::Keepalived => keepalived::translate,
            Format::Nginx => nginx::translate,
            Format::Metallb => metallb::translate,
        };
        let source = report.open(file.name, file.bytes);
        let result = source.and_then(|source| translate(&report, &source, &mut config));
        result.map_err(|problem| report.syntax_error(problem))?;
    }
    if let Some(name) = options.pool {
        config.pools.push(Pool {
            format,
            line: 1,
            title: format!("the pool {name}"),
            name: name.to_owned(),
            spec: Pool::spec_for(&options.addresses),
        });
    }
    let has_choice_of_mode = config.has_choice_of_mode();
    if options.uses_auto {
        config.use_auto();
    }
    let floating = Vec::from_iter(config.floating.keys().copied());
    let wildcard = Wildcard {
        given: &options.addresses,
        floating: &floating,
    };
    let rendered = render::render(&report, &config, wildcard);
    Ok(Import {
        manifests: without_repeats(services::manifests(&report, &config, &rendered, wildcard)),
        has_own_objects: rendered.iter().any(|one| one.format == format),
        has_choice_of_mode: has_choice_of_mode && !rendered.is_empty(),
        objects: without_repeats(rendered.into_iter().flat_map(|one| one.objects).collect()),
        ..report.finish()
    })
}

fn without_repeats(mut objects: Vec<Value>) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    objects.retain(|object| seen.insert([&object["kind"], &object["metadata"]["name"]].map(Value::to_string)));
    objects
}
