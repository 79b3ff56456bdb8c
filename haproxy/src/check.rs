//! Health checks. HAProxy has one per server and Guideway one per Backend, so the first checked server decides.

mod http;
mod tcp;

use serde_json::{Value, json};

use crate::config::{Proxy, Statement};
use crate::context::{Context, Problem};
use crate::options::Options;
use crate::server::{Port, Server};
use crate::units::{self, HOUR_MS, Time};

/// The options that select a check's protocol; the last one in the file wins.
const PROTOCOLS: &str = "httpchk tcp-check pgsql-check mysql-check redis-check smtpchk ssl-hello-chk ldap-check spop-check \
                         external-check";

/// The consequence of a check that is translated only in part.
const WEAKER: &str = "a server that HAProxy marks down may get traffic";

/// `spec.healthCheck` of a Backend.
pub(crate) fn health_check(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    servers: &[Server<'_>],
) -> Result<Option<Value>, Problem> {
    let Some(first) = servers.iter().find(|server| server.options.is_on("check")) else {
        return Ok(None);
    };
    let options = &first.options;
    for server in servers {
        let mut shared = "inter rise fall on-marked-down slowstart".split(' ');
        if !server.options.is_on("check") || shared.any(|name| server.options.value(name) != options.value(name)) {
            let message = format!(
                "a Backend has one health check, so this server gets that of line {}",
                first.line
            );
            context.warn(server.line, message);
        }
    }
    let mut active = probe(context, proxy, first, servers)?;
    active["interval"] = match options.time("inter")? {
        Some(interval) => json!(interval.within(context, 20..=HOUR_MS)),
        None => json!("2s"),
    };
    if let Some(timeout) = Time::of(proxy, "timeout check")? {
        active["timeout"] = json!(timeout.within(context, 20..=HOUR_MS));
    }
    for (name, field) in [("fall", "unhealthyThreshold"), ("rise", "healthyThreshold")] {
        if let Some(count) = options.number(name)? {
            if count > 100 {
                context.warn(first.line, format!("`{name} {count}` is out of range; 100 is used"));
            }
            active[field] = json!(count.min(100));
        }
    }
    // HAProxy never uses a server that is down.
    let mut check = json!({ "active": active, "panicThreshold": 0 });
    if options.value("on-marked-down") == Some("shutdown-sessions") {
        check["sessionsOnDown"] = json!("Close");
    }
    if let Some(window) = options.time("slowstart")?.filter(|window| window.ms > 0) {
        check["slowStart"]["window"] = json!(window.within(context, 1000..=HOUR_MS));
    }
    Ok(Some(check))
}

/// The type and destination of the probes.
fn probe(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    first: &Server<'_>,
    servers: &[Server<'_>],
) -> Result<Value, Problem> {
    let options = &first.options;
    let checked = || servers.iter().filter(|server| server.options.is_on("check"));
    let is_shared = |server: &Server<'_>| {
        ["port", "addr"]
            .iter()
            .all(|name| server.options.value(name) == options.value(name))
    };
    let is_own_port = |server: &Server<'_>| {
        let is_own = |port: &str| port.parse().is_ok_and(|port| server.port == Port::Fixed(port));
        server.options.get("addr").is_none() && server.options.value("port").is_none_or(is_own)
    };
    let has_shared_target = checked().all(is_shared);
    if !has_shared_target && !checked().all(is_own_port) {
        let message =
            format!("the servers differ in `port` or `addr`, so the check only connects to each server; {WEAKER}");
        context.warn(first.line, message);
        return Ok(json!({ "type": "TCP" }));
    }
    let mut active = protocol(context, proxy, options)?;
    if has_shared_target {
        if let Some(port) = options.get("port")
            && active["overrides"]["port"].is_null()
        {
            active["overrides"]["port"] = json!(units::port(port.line, port.value)?);
        }
        if let Some(address) = options.value("addr") {
            active["overrides"]["ip"] = json!(address);
        }
    }
    Ok(active)
}

fn protocol(context: &Context<'_>, proxy: &Proxy<'_>, options: &Options<'_>) -> Result<Value, Problem> {
    let selected = PROTOCOLS
        .split(' ')
        .filter_map(|name| Some((name, proxy.option(name)?)));
    let selected = selected.max_by_key(|(_, option)| option.line);
    let inherits_tls = options.is_on("ssl") && options.get("port addr no-check-ssl").is_none();
    let is_tls = inherits_tls || options.is_on("check-ssl");
    let connect = if is_tls { "TLS" } else { "TCP" };
    let Some((name, option)) = selected else {
        return Ok(json!({ "type": connect }));
    };
    let preset = match (name, is_tls) {
        ("httpchk", false) => return http::probe(context, &option, &steps(proxy, "http-check")),
        ("tcp-check", false) => return tcp::probe(context, &steps(proxy, "tcp-check")),
        ("pgsql-check", false) => "PostgreSQL",
        ("mysql-check", false) => "MySQL",
        ("redis-check", false) => "Redis",
        ("smtpchk", false) => "SMTP",
        ("ssl-hello-chk", _) => "TLS",
        _ => {
            let message =
                format!("`option {name}` is not translated, so the check only connects by {connect}; {WEAKER}");
            context.warn(option.line, message);
            return Ok(json!({ "type": connect }));
        }
    };
    if !option.args.is_empty() {
        context.warn(
            option.line,
            format!("the arguments of `option {name}` are not translated"),
        );
    }
    Ok(json!({ "type": preset }))
}

/// A section's own check rules, or else those that it inherits.
fn steps<'a>(proxy: &Proxy<'a>, keyword: &str) -> Vec<Statement<'a>> {
    let all = proxy.all(keyword).into_iter();
    let (own, inherited): (Vec<_>, Vec<_>) = all.partition(|step| step.line > proxy.section.line);
    if own.is_empty() { inherited } else { own }
}

fn drop_step(context: &Context<'_>, keyword: &str, step: &Statement<'_>) {
    context.warn(
        step.line,
        format!("this `{keyword} {}` is not translated; {WEAKER}", step.value()),
    );
}

/// The arguments of a step before its `comment`.
fn arguments<'a>(step: &Statement<'a>) -> Vec<&'a str> {
    step.args.iter().copied().take_while(|arg| *arg != "comment").collect()
}
