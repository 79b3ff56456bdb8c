//! `upstream` blocks, and the `proxy_*` directives that apply to them.

use serde_json::json;

use super::{Scope, is_parameter, syntax, tls};
use crate::report::Problem;
use crate::service::{Backend, Endpoint, Port};
use crate::tree::Node;
use crate::units::{self, FOREVER_MS, HOUR_MS};

/// The parameters in which the servers of an upstream must agree.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Limits {
    max_fails: u32,
    fail_timeout_ms: u64,
    max_conns: u32,
}

/// The backend of an upstream's name or of an address.
pub(super) fn backend(scope: &Scope<'_>, line: usize, target: &str, is_udp: bool) -> Result<Backend, Problem> {
    let mut backend = Backend {
        line,
        name: target.to_owned(),
        ..Backend::default()
    };
    backend.policy["loadBalancer"]["type"] = json!("RoundRobin");
    match scope
        .stream
        .all("upstream")
        .into_iter()
        .find(|upstream| upstream.value().eq_ignore_ascii_case(target))
    {
        Some(upstream) => {
            upstream.check_children(
                scope.report,
                "hash least_conn random server zone",
                "resolver resolver_timeout",
            )?;
            backend.line = upstream.line;
            servers(scope, upstream, &mut backend)?;
            balance(upstream, &mut backend)?;
        }
        None => backend.endpoints.push(endpoint(line, target)?),
    }
    if let Some(bind) = scope.last("proxy_bind").filter(|bind| bind.value() != "off") {
        if bind.args().contains(&"transparent") {
            return Err(Problem::access(bind.line, "`proxy_bind transparent`"));
        }
        scope.report.warn(
            bind.line,
            "`proxy_bind` is not translated: servers see the nodes' addresses",
        );
    }
    let idle = json!(scope.duration("proxy_timeout", "10m", FOREVER_MS)?);
    if is_udp {
        backend.policy["udp"]["idleTimeout"] = idle;
        datagrams(scope, &mut backend)?;
        return Ok(backend);
    }
    backend.policy["timeout"]["tcp"] =
        json!({ "connectTimeout": scope.duration("proxy_connect_timeout", "60s", HOUR_MS)?, "idleTimeout": idle });
    if scope.is_on("proxy_protocol") {
        backend.policy["proxyProtocol"]["version"] = json!("V1");
    }
    if scope.is_on("proxy_socket_keepalive") {
        backend.policy["tcpKeepalive"] = json!({});
    }
    tls::reencrypt(scope, target, &mut backend)?;
    Ok(backend)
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

fn servers(scope: &Scope<'_>, upstream: &Node, backend: &mut Backend) -> Result<(), Problem> {
    let (mut shared, servers) = (None, upstream.all("server"));
    let backups = servers
        .iter()
        .filter(|server| server.args().contains(&"backup"))
        .count();
    for server in servers {
        let line = server.line;
        let mut endpoint = endpoint(line, server.value())?;
        let mut limits = Limits {
            max_fails: 1,
            fail_timeout_ms: 10_000,
            max_conns: 0,
        };
        for word in server.args().into_iter().skip(1) {
            match word.split_once('=').unwrap_or((word, "")) {
                ("weight", value) => endpoint.weight = units::number(line, value)?,
                ("max_fails", value) => limits.max_fails = units::number(line, value)?,
                ("max_conns", value) => limits.max_conns = units::number(line, value)?,
                ("fail_timeout", value) => limits.fail_timeout_ms = syntax::time_ms(line, value)?,
                ("backup", "") => endpoint.is_backup = true,
                _ if is_parameter(word, "down resolve") => {}
                _ if is_parameter(word, "slow_start") => scope.report.warn(line, "`slow_start` is not translated"),
                _ => return Err(Problem::unsupported(line, &format!("the parameter `{word}`"))),
            }
        }
        if server.args().contains(&"down") {
            endpoint.weight = 0;
        } else if endpoint.is_backup
            && backups == 1
            && shared.is_some_and(|shared: Limits| shared.max_conns == limits.max_conns)
        {
            // No other server would take the clients of a lone backup server, so its ejection moves none.
        } else if *shared.get_or_insert(limits) != limits {
            return Err(Problem::new(
                line,
                "the servers differ in `max_fails`, `fail_timeout` or `max_conns`; make them equal",
            ));
        }
        backend.endpoints.push(endpoint);
    }
    let limits = shared.ok_or_else(|| Problem::new(upstream.line, "the upstream has no server that is not `down`"))?;
    if limits.max_conns > 0 {
        if backend.endpoints.iter().any(|endpoint| endpoint.is_backup) {
            backend.spec["standby"]["overflow"] = json!(true);
        }
        backend.policy["circuitBreaker"] =
            json!({ "perEndpoint": { "maxConnections": limits.max_conns }, "maxPendingRequests": 0 });
    }
    // nginx never ejects a lone server.
    if limits.max_fails > 0 && limits.fail_timeout_ms > 0 && backend.endpoints.len() > 1 {
        let time = units::duration(limits.fail_timeout_ms);
        backend.spec["healthCheck"]["passive"] = json!({
            "consecutiveLocalOriginFailures": limits.max_fails,
            "baseEjectionTime": time, "maxEjectionTime": time, "maxEjectionPercent": 100,
        });
    }
    Ok(())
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
        ("least_conn", _) | ("random", "two") => "LeastConnections",
        ("random", "") | ("hash", "$remoteaddr$remoteport") => "Maglev",
        ("hash", "$remoteaddr") => {
            backend.set_affinity();
            backend.affinity_table = Some(upstream.value().to_owned());
            "Maglev"
        }
        _ => {
            return Err(Problem::unsupported(
                method.line,
                &format!("`{} {}`", method.name(), method.value()),
            ));
        }
    };
    backend.policy["loadBalancer"]["type"] = json!(algorithm);
    Ok(())
}

fn datagrams(scope: &Scope<'_>, backend: &mut Backend) -> Result<(), Problem> {
    if scope.is_on("proxy_protocol") {
        return Err(Problem::access(
            scope.server.line,
            "the PROXY protocol version 1 over UDP",
        ));
    }
    let udp = &mut backend.policy["udp"];
    if let Some(responses) = scope.last("proxy_responses") {
        match units::number(responses.line, responses.value())? {
            0 => udp["mode"] = json!("OneWay"),
            count => udp["expectedReplies"] = json!(count),
        }
    }
    // With `proxy_responses 0`, each datagram ends its session.
    let mut is_per_datagram = udp["mode"] == "OneWay";
    if let Some(requests) = scope.last("proxy_requests") {
        match requests.value() {
            "0" => {}
            "1" if is_per_datagram || udp["expectedReplies"] == 1 => {}
            _ => {
                return Err(Problem::unsupported(
                    requests.line,
                    "`proxy_requests`, except 1 with `proxy_responses` 0 or 1,",
                ));
            }
        }
    }
    is_per_datagram &= backend.policy["loadBalancer"]["type"] == "RoundRobin";
    if is_per_datagram {
        backend.policy["udp"]["balancing"] = json!("PerDatagram");
        if let Some(policy) = backend.policy.as_object_mut() {
            policy.shift_remove("loadBalancer");
        }
    }
    Ok(())
}
