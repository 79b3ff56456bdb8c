//! The TCP-mode sections of an HAProxy configuration.

mod backend;
mod bind;
mod check;
mod condition;
mod config;
mod destination;
mod frontend;
mod options;
mod quorum;
mod routing;
mod rules;
mod server;
mod single_writer;
mod switch;
mod syntax;
mod tls;
mod units;
mod untranslated;

use std::collections::BTreeSet;
use std::ops::Deref;

use self::config::{Config, Proxy, Statement};
use crate::report::{Problem, Report, Source};
use crate::service;

/// The parsed file, and the report.
pub(crate) struct Context<'a> {
    config: &'a Config,
    report: &'a Report<'a>,
}

pub(crate) fn translate(report: &Report<'_>, source: &Source, output: &mut service::Config) -> Result<(), Problem> {
    let config = Config::parse(source, report.host)?;
    let context = Context {
        config: &config,
        report,
    };
    // The sections that have manifests or an error, by their first line.
    let (mut imported, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for proxy in config.proxies().filter(Proxy::is_tcp_service) {
        match frontend::translate(&context, &proxy, &mut imported) {
            Ok(service) => output.services.push(service),
            Err(problem) => {
                failed.insert(proxy.section.line);
                report.leave_out(&proxy.section.to_string(), &problem);
            }
        }
    }
    untranslated::report(&context, &imported, &failed);
    Ok(())
}

impl<'a> Context<'a> {
    /// The value of a directive of the `global` section.
    fn global(&self, keyword: &str) -> Option<&'a str> {
        Some(self.global_statement(keyword)?.value())
    }

    fn global_statement(&self, keyword: &str) -> Option<Statement<'a>> {
        let config = self.config;
        let mut sections = config.sections.iter().rev().filter(|section| section.kind == "global");
        sections.find_map(|section| config.proxy(section).last(keyword))
    }
}

impl<'a> Deref for Context<'a> {
    type Target = Report<'a>;

    fn deref(&self) -> &Report<'a> {
        self.report
    }
}
