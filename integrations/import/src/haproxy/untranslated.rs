//! The directives that no translation has read: which may be dropped, and their report.

use std::collections::BTreeSet;

use crate::haproxy::Context;
use crate::haproxy::config::{Directive, Proxy, Section, is_one_of};
use crate::report::Problem;

/// Keywords that are translated, or whose loss affects neither routing nor admission. HAProxy ignores the HTTP ones in TCP mode.
const KNOWN: &str = "acl backlog balance bind bind-process capture clitcpka-cnt clitcpka-idle clitcpka-intvl compression cookie \
                     declare default-server default_backend description disabled email-alert enabled error-log-format \
                     errorfile errorfiles errorloc errorloc302 errorloc303 external-check fullconn grace guid \
                     hash-type http-after-response http-check http-error http-request http-response \
                     http-reuse http-send-name-header id load-server-state-from-file log log-format \
                     log-format-sd log-tag max-keep-alive-queue maxconn mode monitor monitor-uri no option rate-limit \
                     redirect retries retry-on server server-state-file-name server-template srvtcpka-cnt srvtcpka-idle \
                     srvtcpka-intvl stats stick stick-table tcp-check timeout unique-id-format unique-id-header \
                     use-server use_backend";

/// Fails unless the proxy is in TCP mode and all of its directives are known.
pub(crate) fn check(proxy: &Proxy<'_>) -> Result<(), Problem> {
    if let Some(mode) = proxy.last("mode").filter(|mode| mode.value() != "tcp") {
        let message = format!(
            "{} is in mode {:?}; only tcp can be translated",
            proxy.section,
            mode.value()
        );
        return Err(Problem::new(mode.line, message));
    }
    for name in ["persist", "transparent"] {
        if let Some(option) = proxy.option(name) {
            return Err(Problem::unsupported(option.line, &format!("`option {name}`")));
        }
    }
    for directive in &proxy.directives {
        let is_known = match directive.words[0].as_str() {
            "tcp-request" => directive
                .words
                .get(1)
                .is_some_and(|stage| is_one_of(stage, "connection session content inspect-delay")),
            // With `usesrc`, the servers see the client's address and may have their own ACLs.
            "source" => !directive.words.iter().any(|word| word == "usesrc"),
            keyword => is_one_of(keyword, KNOWN),
        };
        if !is_known {
            let message = format!(
                "`{}` cannot be translated, and may affect routing or access control",
                keyword(directive)
            );
            return Err(Problem::new(directive.line, message));
        }
    }
    Ok(())
}

/// Warns about each unread directive, and about each section that is not imported. Both sets hold the first lines of sections.
pub(crate) fn report(context: &Context<'_>, imported: &BTreeSet<usize>, failed: &BTreeSet<usize>) {
    for section in &context.config.sections {
        if imported.contains(&section.line) || is_one_of(&section.kind, "global defaults") {
            for directive in section.directives.iter().filter(|directive| !directive.is_read.get()) {
                let keyword = keyword(directive);
                if !is_one_of(&keyword, "setenv presetenv") {
                    context.warn(
                        directive.line,
                        format!("`{keyword}` is not translated{}", hint(&keyword)),
                    );
                }
            }
        } else if !failed.contains(&section.line) {
            let last = section
                .directives
                .last()
                .map_or(section.line, |directive| directive.line);
            let reason = reason(context, section);
            context.warn(
                section.line,
                format!("{section} (to line {last}) is not translated: {reason}"),
            );
        }
    }
}

fn reason(context: &Context<'_>, section: &Section) -> String {
    let proxy = context.config.proxy(section);
    if !is_one_of(&section.kind, "frontend backend listen") {
        "only frontend, backend and listen sections are".to_owned()
    } else if proxy.mode() != "tcp" {
        format!("it is in mode {}", proxy.mode())
    } else if proxy.is_disabled() {
        "it is disabled".to_owned()
    } else {
        "no imported service sends traffic to it".to_owned()
    }
}

/// The directive's name without its arguments, which may be passwords.
fn keyword(directive: &Directive) -> String {
    let length = match directive.words[0].as_str() {
        "no" => 3,
        "acl" | "option" | "timeout" | "stats" | "tcp-request" | "tcp-response" | "tcp-check" | "http-check" => 2,
        _ => 1,
    };
    directive.words[..length.min(directive.words.len())].join(" ")
}

fn hint(keyword: &str) -> &'static str {
    match keyword {
        "retries" | "option redispatch" => ": a failed connection is always retried on another endpoint",
        "log" | "log-format" | "option tcplog" => ": the access log is set in the node's configuration",
        "timeout queue" => ": a queued connection waits for the connect timeout",
        "hash-type" => ": hashing is always consistent",
        "http-request" | "http-response" | "option httplog" | "option forwardfor" => ": it has no effect in TCP mode",
        _ => "",
    }
}
