//! Sections in HTTP mode. One that only balances, checks, routes by `Host` and redirects to HTTPS is carried over.

use crate::haproxy::config::{Config, Directive, Proxy, is_one_of};
use crate::haproxy::keywords::{self, Effect};
use crate::haproxy::{Context, redirect};
use crate::report::Problem;

/// Whether a frontend only serves HAProxy's own statistics, metrics or health.
pub(super) fn is_status_page(config: &Config, proxy: &Proxy<'_>) -> bool {
    let references =
        (proxy.directives.iter()).filter(|directive| is_one_of(&directive.words[0], "default_backend use_backend"));
    let mut sections = vec![config.proxy(proxy.section)];
    for reference in references {
        let found = config.named("backend listen", reference.words.get(1).map_or("", String::as_str));
        if found.is_empty() {
            return false;
        }
        sections.extend(found);
    }
    let is_page = |directive: &&Directive| {
        is_one_of(&directive.words[0], "stats monitor-uri")
            || directive.words.iter().any(|word| word == "prometheus-exporter")
    };
    // A redirect to a path stays within the page.
    let is_local =
        |words: &[String]| words[0] == "location" && words[1].starts_with('/') && !words[1].starts_with("//");
    let redirects = |directive: &&Directive| {
        directive.words.iter().take(2).any(|word| word == "redirect") && !directive.words.windows(2).any(is_local)
    };
    let has_page = |section: &Proxy<'_>| section.mode() == "health" || section.directives.iter().any(is_page);
    let serves = |section: &Proxy<'_>| {
        section.has("server server-template dispatch") || section.directives.iter().any(redirects)
    };
    sections.iter().any(has_page) && !sections.iter().any(serves)
}

/// The directives that need more HTTP than the `Host` of a connection's first request.
pub(super) fn problems(context: &Context<'_>, proxy: &Proxy<'_>) -> Vec<Problem> {
    let needs_http = |directive: &&&Directive| {
        let argument = directive.words.get(1).map_or("", String::as_str);
        match directive.words[0].as_str() {
            "balance" => ["uri", "url_param", "hdr"]
                .iter()
                .any(|method| argument.starts_with(method)),
            "bind" => directive
                .words
                .iter()
                .any(|word| word.split(',').any(|protocol| protocol == "h2")),
            "option" => keywords::effect(directive) == Effect::Http && proxy.option(argument).is_some(),
            _ => keywords::effect(directive) == Effect::Http && redirect::parse(directive).is_none(),
        }
    };
    let problem = |directive: &&Directive| {
        let name = keywords::name(directive);
        let remedy = match name.as_str() {
            "option forwardfor" | "option forwarded" => {
                "let the servers read the client's address from the PROXY protocol, and use `send-proxy-v2`"
            }
            _ => "keep an HTTP proxy for it behind Guideway",
        };
        let message = format!(
            "this `{name}` of {} needs HTTP, and Guideway balances only connections; {remedy}",
            proxy.section
        );
        Problem::new(directive.line, message)
    };
    if proxy.has("server server-template") {
        let message = "is carried over as TCP: connections are balanced instead of requests, without HAProxy's error and statistics pages";
        context.warn(proxy.section.line, format!("{} {message}", proxy.section));
    } else if let Some(page) = proxy.last("stats") {
        context.warn(page.line, "the statistics page is not carried over");
    }
    proxy.directives.iter().filter(needs_http).map(problem).collect()
}
