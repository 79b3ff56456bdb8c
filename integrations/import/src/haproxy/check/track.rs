//! `track`: a server takes the state of another, so its endpoint gets that server's check and is probed at that server's address.

use guideway_resources::resource::{ActiveHealthCheck, EndpointHealthCheck, HealthCheckProxyProtocol};

use super::Check;
use crate::haproxy::Context;
use crate::haproxy::config::Proxy;
use crate::haproxy::server::{self, Server};
use crate::manifest::Manifest;
use crate::report::Problem;
use crate::service::Port;

/// A longer chain of tracking servers, or a cycle, leaves its service out.
const MAX_CHAIN: usize = 8;

/// The active check and the endpoint's `healthCheck`, for a server with `track`.
pub(super) fn check(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    server: &Server<'_>,
    objects: &mut Vec<Manifest>,
) -> Result<(ActiveHealthCheck, EndpointHealthCheck), Problem> {
    let (proxy, tracked) = resolve(context, &proxy.section.name, server)?;
    let (mut settings, mut target) = Check::translate(context, &proxy, &tracked, objects, true)?;
    let (own, other) = (&server.endpoint, &tracked.endpoint);
    if target.ip.is_none() && own.host != other.host {
        let message = format!("a probe of another host needs its IP address, not {}", other.host);
        target.ip = Some(other.host.parse().map_err(|_| Problem::new(server.line, message))?);
    }
    if target.port.is_none() && own.port != other.port {
        let Port::Fixed(port) = other.port else {
            return Err(Problem::new(tracked.line, "a tracked server needs a port"));
        };
        target.port = Some(port);
    }
    if server.proxy_version().is_some() {
        settings.proxy_protocol.get_or_insert(HealthCheckProxyProtocol::None);
    }
    Ok((settings, target))
}

/// The server at the end of the chain, and its section.
fn resolve<'a>(context: &Context<'a>, section: &str, server: &Server<'_>) -> Result<(Proxy<'a>, Server<'a>), Problem> {
    let (config, line) = (context.config, server.line);
    let (mut section, mut reference) = (section, server.options.value("track").unwrap_or_default());
    for _ in 0..MAX_CHAIN {
        let name;
        (section, name) = reference.split_once('/').unwrap_or((section, reference));
        let missing = || Problem::new(line, format!("the tracked server {section}/{name} does not exist"));
        let proxy = config.named("backend listen", section).pop().ok_or_else(missing)?;
        let mut servers = server::servers(context, &proxy)?.into_iter();
        let tracked = servers.find(|server| server.name == name).ok_or_else(missing)?;
        let options = &tracked.options;
        if options.is_on("agent-check") || options.is_disabled() || proxy.is_disabled() {
            return Err(Problem::unsupported(
                line,
                "tracking a server that is disabled or has an agent",
            ));
        }
        match options.value("track") {
            Some(next) => reference = next,
            None if options.is_on("check") => return Ok((proxy, tracked)),
            None => break,
        }
    }
    Err(Problem::new(
        line,
        format!("`track` must reach a server with `check` in at most {MAX_CHAIN} steps"),
    ))
}
