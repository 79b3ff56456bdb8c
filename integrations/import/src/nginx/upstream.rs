//! `upstream` blocks, and the `proxy_*` directives that apply to them.

use guideway_resources::resource::{
    BackendProxyVersion, LoadBalancerType, PassiveHealthCheck, TcpKeepalive, UdpBalancing, UdpMode,
};

use super::{Scope, is_parameter, syntax, tls};
use crate::report::Problem;
use crate::service::{Backend, Endpoint, Port, UNLIMITED};
use crate::tree::Node;
use crate::units::{self, FOREVER_MS, HOUR_MS};

/// The `consecutiveLocalOriginFailures` of a server that nginx never ejects, beside others that it does.
const MAX_FAILURES: u32 = 10_000;

/// The backend of an upstream's name or of an address.
pub(super) fn backend(scope: &Scope<'_>, line: usize, target: &str, is_udp: bool) -> Result<Backend, Problem> {
    let mut backend = Backend {
        line,
        name: target.to_owned(),
        ..Backend::default()
    };
    backend.set_algorithm(LoadBalancerType::RoundRobin);
    match scope.stream.named("upstream", target).next() {
        Some(upstream) => {
            upstream.check_children(
                scope.report,
                "hash least_conn random resolver server zone",
                "resolver_timeout",
            )?;
            backend.line = upstream.line;
            servers(upstream, limit_factor(scope, upstream)?, &mut backend)?;
            balance(upstream, &mut backend)?;
        }
        None => backend.endpoints.push(endpoint(line, target)?),
    }
    check_untranslated(scope, target, &backend)?;
    let idle = Some(scope.duration("proxy_timeout", "10m", FOREVER_MS)?);
    if is_udp {
        backend.policy.udp.idle_timeout = idle;
        datagrams(scope, &mut backend)?;
        return Ok(backend);
    }
    let timeouts = &mut backend.policy.timeout.tcp;
    timeouts.connect_timeout = Some(scope.duration("proxy_connect_timeout", "60s", HOUR_MS)?);
    timeouts.idle_timeout = idle;
    if !scope.is_on("proxy_half_close") {
        timeouts.client_fin_timeout = Some(units::duration(0));
        timeouts.endpoint_fin_timeout = Some(units::duration(0));
    }
    if scope.is_on("proxy_protocol") {
        backend.set_proxy_protocol(BackendProxyVersion::V1);
    }
    backend.policy.tcp_keepalive = scope.is_on("proxy_socket_keepalive").then(TcpKeepalive::default);
    tls::reencrypt(scope, target, &mut backend)?;
    Ok(backend)
}

/// The directives without a counterpart, which must have their default or no effect.
fn check_untranslated(scope: &Scope<'_>, target: &str, backend: &Backend) -> Result<(), Problem> {
    for (name, neutral) in [
        ("proxy_bind", "off"),
        ("proxy_download_rate", "0"),
        ("proxy_upload_rate", "0"),
    ] {
        if let Some(found) = scope.last(name).filter(|found| found.value() != neutral) {
            return Err(Problem::unknown(found.line, &format!("`{name}`")));
        }
    }
    let retries = [
        "proxy_next_upstream",
        "proxy_next_upstream_timeout",
        "proxy_next_upstream_tries",
    ];
    for found in retries
        .iter()
        .filter_map(|name| scope.last(name))
        .filter(|_| backend.endpoints.len() > 1)
    {
        let (name, value) = (found.name(), found.value());
        let tries_all = name == "proxy_next_upstream_tries"
            && value.parse().is_ok_and(|tries: usize| tries >= backend.endpoints.len());
        if !tries_all && !matches!(value, "on" | "0") {
            return Err(Problem::unsupported(found.line, &format!("`{name} {value}`")));
        }
    }
    // Otherwise nginx asks the system's resolver, once.
    let upstream = scope.stream.named("upstream", target).next();
    let is_dynamic = upstream.map_or_else(
        || scope.last("proxy_pass").is_some_and(|pass| pass.value().contains('$')),
        |upstream| {
            upstream
                .all("server")
                .iter()
                .any(|server| server.args().contains(&"resolve"))
        },
    );
    let resolver = upstream
        .and_then(|upstream| upstream.last("resolver"))
        .or(scope.last("resolver"));
    if let Some(resolver) = resolver.filter(|_| is_dynamic && backend.endpoints.iter().any(Endpoint::is_hostname)) {
        let servers = Vec::from_iter(resolver.args().into_iter().filter(|word| !word.contains('=')));
        scope.report.warn_about_resolvers(resolver.line, &servers);
    }
    Ok(())
}

fn endpoint(line: usize, address: &str) -> Result<Endpoint, Problem> {
    match syntax::host_and_port(line, address)? {
        ("", _) => Err(Problem::new(
            line,
            format!("{address:?} is neither an upstream nor HOST:PORT"),
        )),
        (host, "$server_port") => Endpoint::new(line, host, Port::Offset(0)),
        // Linux connects this address to loopback.
        ("0.0.0.0", port) => Endpoint::new(line, "127.0.0.1", Port::Fixed(units::port(line, port)?)),
        (host, port) => Endpoint::new(line, host, Port::Fixed(units::port(line, port)?)),
    }
}

/// Without a `zone`, each worker has a `max_conns` of its own.
fn limit_factor(scope: &Scope<'_>, upstream: &Node) -> Result<u32, Problem> {
    let is_limited = |server: &&Node| server.args().iter().any(|word| word.starts_with("max_conns="));
    let limited = upstream.all("server").into_iter().find(is_limited);
    let Some(server) = limited.filter(|_| upstream.last("zone").is_none()) else {
        return Ok(1);
    };
    let message = "without a `zone`, nginx applies `max_conns` to each worker; import the file that has `worker_processes`, or add a `zone`";
    scope.workers.ok_or_else(|| Problem::new(server.line, message))
}

fn servers(upstream: &Node, limit_factor: u32, backend: &mut Backend) -> Result<(), Problem> {
    let (mut limits, mut checks) = (Vec::new(), Vec::new());
    for server in upstream.all("server") {
        let line = server.line;
        let mut endpoint = endpoint(line, server.value())?;
        let (mut max_fails, mut fail_timeout_ms, mut max_conns) = (1, 10_000, 0);
        for word in server.args().into_iter().skip(1) {
            match word.split_once('=').unwrap_or((word, "")) {
                ("weight", value) => endpoint.weight = units::number(line, value)?,
                ("max_fails", value) => max_fails = units::number(line, value)?,
                ("max_conns", value) => max_conns = units::number(line, value)?,
                ("fail_timeout", value) => fail_timeout_ms = syntax::time_ms(line, value)?,
                ("backup", "") => endpoint.is_backup = true,
                _ if is_parameter(word, "down resolve") => {}
                _ => return Err(Problem::unsupported(line, &format!("the parameter `{word}`"))),
            }
        }
        if server.args().contains(&"down") {
            endpoint.weight = 0;
        }
        backend.endpoints.push(endpoint);
        limits.push(limit_factor.saturating_mul(max_conns).min(UNLIMITED));
        checks.push((max_fails > 0 && fail_timeout_ms > 0).then_some((max_fails, fail_timeout_ms)));
    }
    if backend.endpoints.iter().all(|endpoint| endpoint.weight == 0) {
        return Err(Problem::new(
            upstream.line,
            "the upstream has no server that is not `down`",
        ));
    }
    if backend.set_limits(&limits) {
        backend.spec.standby.overflow = backend.endpoints.iter().any(|endpoint| endpoint.is_backup);
        backend
            .policy
            .circuit_breaker
            .get_or_insert_default()
            .max_pending_requests = Some(0);
    }
    // nginx never ejects a lone server.
    if let Some(shared) = checks.iter().flatten().next().filter(|_| checks.len() > 1) {
        backend.spec.health_check.get_or_insert_default().passive = Some(passive(*shared));
        for (endpoint, own) in backend
            .endpoints
            .iter_mut()
            .zip(&checks)
            .filter(|(_, own)| **own != Some(*shared))
        {
            endpoint.check.passive = Some(passive(own.unwrap_or((MAX_FAILURES, shared.1))));
        }
    }
    Ok(())
}

fn passive((max_fails, fail_timeout_ms): (u32, u64)) -> PassiveHealthCheck {
    PassiveHealthCheck {
        consecutive_local_origin_failures: Some(max_fails),
        ignore_resets: true,
        base_ejection_time: Some(units::duration(fail_timeout_ms)),
        max_ejection_time: Some(units::duration(fail_timeout_ms)),
        max_ejection_percent: Some(100),
        ..PassiveHealthCheck::default()
    }
}

fn balance(upstream: &Node, backend: &mut Backend) -> Result<(), Problem> {
    let Some(method) = upstream.last("hash least_conn random") else {
        return Ok(());
    };
    let key = method
        .value()
        .replace(['{', '}', ':', '_', ' '], "")
        .replace("$binary", "$");
    let algorithm = match (method.name(), key.as_str()) {
        ("least_conn", _) | ("random", "two") => LoadBalancerType::LeastConnections,
        ("random", "") | ("hash", "$remoteaddr$remoteport") => LoadBalancerType::Maglev,
        ("hash", "$remoteaddr") => {
            backend.set_affinity();
            backend.affinity_table = Some(upstream.value().to_owned());
            LoadBalancerType::Maglev
        }
        _ => {
            return Err(Problem::unsupported(
                method.line,
                &format!("`{} {}`", method.name(), method.value()),
            ));
        }
    };
    backend.set_algorithm(algorithm);
    Ok(())
}

fn datagrams(scope: &Scope<'_>, backend: &mut Backend) -> Result<(), Problem> {
    if scope.is_on("proxy_protocol") {
        return Err(Problem::access(
            scope.server.line,
            "the PROXY protocol version 1 over UDP",
        ));
    }
    let udp = &mut backend.policy.udp;
    if let Some(responses) = scope.last("proxy_responses") {
        match units::number(responses.line, responses.value())? {
            0 => udp.mode = Some(UdpMode::OneWay),
            count => udp.expected_replies = Some(count),
        }
    }
    // With `proxy_responses 0`, each datagram ends its session.
    let is_per_datagram = udp.mode == Some(UdpMode::OneWay);
    if let Some(requests) = scope.last("proxy_requests") {
        match requests.value() {
            "0" => {}
            "1" if is_per_datagram || udp.expected_replies == Some(1) => {}
            _ => {
                return Err(Problem::unsupported(
                    requests.line,
                    "`proxy_requests`, except 1 with `proxy_responses` 0 or 1,",
                ));
            }
        }
    }
    let algorithm = backend
        .policy
        .load_balancer
        .as_ref()
        .map(|balancer| balancer.load_balancer_type);
    if is_per_datagram && algorithm == Some(LoadBalancerType::RoundRobin) {
        udp.balancing = Some(UdpBalancing::PerDatagram);
        backend.policy.load_balancer = None;
    }
    Ok(())
}
