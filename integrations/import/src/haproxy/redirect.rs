//! `redirect` and `http-request redirect`, where they send a client to the same URL over HTTPS.

use crate::haproxy::Context;
use crate::haproxy::condition::Condition;
use crate::haproxy::config::{Directive, Proxy};
use crate::report::Problem;

/// Stands for the redirect where the name of a backend would. No section has it.
pub(crate) const REDIRECT: &str = "";

/// The status and the words of the condition, if a directive is such a redirect.
pub(crate) fn parse(directive: &Directive) -> Option<(&str, &[String])> {
    let words = match directive.words.as_slice() {
        [first, rest @ ..] if first == "http-request" => rest,
        words => words,
    };
    let condition = words.iter().position(|word| word == "if" || word == "unless");
    let (action, condition) = words.split_at(condition.unwrap_or(words.len()));
    match Vec::from_iter(action.iter().map(String::as_str))[..] {
        ["redirect", "scheme", "https"] => Some(("302", condition)),
        ["redirect", "scheme", "https", "code", code] | ["redirect", "code", code, "scheme", "https"] => {
            Some((code, condition))
        }
        _ => None,
    }
}

/// The conditions of a section's redirects. HAProxy ignores them in TCP mode.
pub(crate) fn conditions(context: &Context<'_>, proxy: &Proxy<'_>) -> Result<Vec<Condition>, Problem> {
    let mut conditions = Vec::new();
    for directive in proxy.directives.iter().filter(|_| proxy.mode() == "http") {
        let Some((code, words)) = parse(directive) else {
            continue;
        };
        directive.is_read.set(true);
        let (line, words) = (directive.line, Vec::from_iter(words.iter().map(String::as_str)));
        if code != "308" {
            context.warn(line, format!("the redirect answers with 308 in place of {code}"));
        }
        conditions.push(Condition::parse(context, proxy, line, &words)?.stateless(line)?);
    }
    Ok(conditions)
}
