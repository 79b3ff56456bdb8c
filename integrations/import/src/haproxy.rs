//! The sections of an HAProxy configuration that balance connections.

mod accept_limits;
mod backend;
mod bind;
mod check;
mod condition;
mod config;
mod destination;
mod environment;
mod frontend;
mod http_mode;
mod keywords;
mod options;
mod quorum;
mod redirect;
mod routing;
mod rules;
mod server;
mod server_names;
mod single_writer;
mod switch;
mod syntax;
mod tls;
mod units;
mod untranslated;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use self::config::{Config, Statement};
use crate::report::{Problem, Report, Source};
use crate::service;

/// The parsed file, and the report.
pub(crate) struct Context<'a> {
    config: &'a Config,
    report: &'a Report<'a>,
    /// How many sections follow each stick table.
    table_users: OnceCell<BTreeMap<&'a str, usize>>,
    /// The name of the first section that the global `maxconn` was translated for.
    first_service: OnceCell<String>,
}

pub(crate) fn translate(report: &Report<'_>, source: &Source, output: &mut service::Config) -> Result<(), Problem> {
    let config = Config::parse(source, report.host)?;
    let context = Context {
        config: &config,
        report,
        table_users: OnceCell::new(),
        first_service: OnceCell::new(),
    };
    untranslated::check_other_sections(&config)?;
    // The sections that have manifests or an error, by their first line.
    let (mut imported, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for proxy in config
        .proxies()
        .filter(|proxy| proxy.listens() && !http_mode::is_status_page(&config, proxy))
    {
        match report.attempt(|| frontend::translate(&context, &proxy, &mut imported)) {
            Ok(service) => output.services.push(service),
            Err(problem) => {
                failed.insert(proxy.section.line);
                report.leave_out(&proxy.section.to_string(), &problem);
            }
        }
    }
    server_names::make_unambiguous(&mut output.services);
    untranslated::report(&context, (&imported, &failed));
    Ok(())
}

impl<'a> Context<'a> {
    /// The value of a directive of the `global` section.
    fn global(&self, keyword: &str) -> Option<&'a str> {
        Some(self.global_statement(keyword)?.value())
    }

    fn global_statement(&self, keyword: &str) -> Option<Statement<'a>> {
        let sections = self.config.named("global", "");
        sections.iter().rev().find_map(|global| global.last(keyword))
    }
}

impl<'a> Deref for Context<'a> {
    type Target = Report<'a>;

    fn deref(&self) -> &Report<'a> {
        self.report
    }
}
