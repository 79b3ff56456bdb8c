//! The directives that no translation reads: the check that they may be dropped, and their report.

use std::collections::BTreeSet;

use crate::haproxy::config::{Config, Proxy, Section, is_one_of};
use crate::haproxy::keywords::{self, Effect};
use crate::haproxy::{Context, http_mode};
use crate::report::Problem;

const PROXIES: &str = "frontend backend listen";

/// Fails unless each directive of the proxy is translated or without effect.
pub(crate) fn check(context: &Context<'_>, proxy: &Proxy<'_>) -> Result<(), Problem> {
    let mut problems = match proxy.last("mode") {
        Some(mode) if mode.value() == "http" => http_mode::problems(context, proxy),
        Some(mode) if mode.value() != "tcp" => {
            let message = format!(
                "{} is in mode {:?}; only tcp and http can be translated",
                proxy.section,
                mode.value()
            );
            return Err(Problem::new(mode.line, message));
        }
        _ => Vec::new(),
    };
    for directive in &proxy.directives {
        let is_off = || directive.words[0] == "option" && proxy.option(&directive.words[1]).is_none();
        match keywords::effect(directive) {
            Effect::Kept | Effect::HttpTuning | Effect::Http => {}
            Effect::Unsupported if is_off() => {}
            Effect::Unsupported | Effect::Unknown => {
                problems.push(Problem::unknown(
                    directive.line,
                    &format!("`{}`", keywords::name(directive)),
                ));
            }
        }
    }
    context.first_of(problems)
}

/// Fails for a keyword of `global` or another section that is unknown, or that affects every service.
pub(crate) fn check_other_sections(config: &Config) -> Result<(), Problem> {
    let others = config
        .sections
        .iter()
        .filter(|section| !is_one_of(&section.kind, PROXIES) && section.kind != "defaults");
    for section in others {
        let mut directives = section.directives.iter();
        if let Some(directive) = directives.find(|directive| !keywords::is_allowed(&section.kind, &directive.words[0]))
        {
            return Err(Problem::unknown(
                directive.line,
                &format!("`{}` in {section}", directive.words[0]),
            ));
        }
    }
    Ok(())
}

/// Reports each unread directive, and each section that is not imported. Both sets hold the first lines of sections.
pub(crate) fn report(context: &Context<'_>, (imported, failed): (&BTreeSet<usize>, &BTreeSet<usize>)) {
    for section in context
        .config
        .sections
        .iter()
        .filter(|section| !failed.contains(&section.line))
    {
        let is_proxy = is_one_of(&section.kind, PROXIES);
        let mut checked = section
            .directives
            .iter()
            .filter(|_| is_proxy || section.kind == "defaults");
        if let Some(unknown) = checked.find(|directive| keywords::effect(directive) == Effect::Unknown) {
            let what = format!("`{}`", keywords::name(unknown));
            context.leave_out(&section.to_string(), &Problem::unknown(unknown.line, &what));
        } else if imported.contains(&section.line) || is_one_of(&section.kind, "global defaults") {
            report_directives(context, section, !failed.is_empty());
        } else if section.kind == "log-forward" {
            let problem = Problem::new(
                section.line,
                "it forwards messages, not connections; expose the log servers' port",
            );
            context.leave_out(&section.to_string(), &problem);
        } else if is_proxy && context.config.proxy(section).listens() {
            let message = "is not translated: it is a page of HAProxy itself; use the dashboard and /metrics";
            context.warn(section.line, format!("{section} {message}"));
        } else if !is_proxy || failed.is_empty() {
            // Otherwise a service that is left out may use it.
            context.skip(section.line, &section.to_string());
        }
    }
}

fn report_directives(context: &Context<'_>, section: &Section, has_failed: bool) {
    for directive in section.directives.iter().filter(|directive| !directive.is_read.get()) {
        let (line, name) = (directive.line, keywords::name(directive));
        // A directive that no imported section has read may still matter to one that is left out.
        let is_for_left_out = match section.kind.as_str() {
            "defaults" => has_failed || matches!(keywords::effect(directive), Effect::Http | Effect::Unsupported),
            "global" => has_failed && (name.starts_with("ssl-") || name.starts_with("max")),
            _ => false,
        };
        match name.as_str() {
            "setenv" | "presetenv" | "unsetenv" | "resetenv" => {}
            _ if is_for_left_out => {}
            _ if is_one_of(&name, keywords::GLOBAL_WARNED) => context.warn(line, format!("`{name}` is not translated")),
            _ => context.skip(line, &name),
        }
    }
}
