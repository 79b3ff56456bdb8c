//! Health checks and agent checks. HAProxy has one per server; a Backend has one, with a destination per endpoint.

mod http;
mod preset;
mod tcp;
mod track;

use std::net::IpAddr;

use guideway_resources::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, AgentHealthCheck, BackendProxyVersion, EndpointHealthCheck, HealthCheck,
    HealthCheckCertificate, HealthCheckMatch, HealthCheckProxyProtocol, InitialHealthState, SecretKeyReference,
    SessionsOnDown, SlowStart, TlsActiveHealthCheck,
};
use serde_json::json;

use crate::haproxy::Context;
use crate::haproxy::config::{Proxy, Statement};
use crate::haproxy::options::Options;
use crate::haproxy::server::Server;
use crate::haproxy::tls;
use crate::haproxy::units::{self, HOUR_MS, Time};
use crate::manifest::Manifest;
use crate::report::Problem;
use crate::service::{Backend, Port};
use crate::{pem, probe};

/// The options that select a check's protocol; the last one in the file wins.
const PROTOCOLS: &str = "httpchk tcp-check pgsql-check mysql-check redis-check smtpchk ssl-hello-chk ldap-check spop-check \
                         external-check";

/// The line and the settings of the first server that has a check.
type Shared<T> = Option<(usize, T)>;

/// Sets the checks of a backend, whose endpoints are those of `servers`.
pub(crate) fn apply(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    servers: &[Server<'_>],
    backend: &mut Backend,
) -> Result<(), Problem> {
    let mut active: Shared<HealthCheck> = None;
    let mut agent: Shared<AgentHealthCheck> = None;
    let is_any = |flag: &str| servers.iter().any(|server| server.options.is_on(flag));
    let has_ports = servers
        .iter()
        .any(|server| server.options.is_on("check") && !probes_own_port(server));
    for (server, endpoint) in servers.iter().zip(&mut backend.endpoints) {
        let options = &server.options;
        if server.is_checked() {
            let mut probe;
            (probe, endpoint.check) = if options.get("track").is_some() {
                track::check(context, proxy, server, &mut backend.objects)?
            } else {
                Check::translate(context, proxy, server, &mut backend.objects, has_ports)?
            };
            // Servers may differ in the name that is verified.
            if let Some((_, first)) = &active
                && let Some(shared) = verified_name(first)
                && let Some(own) = probe.tls.as_mut().and_then(|tls| tls.hostname.as_mut())
                && own != shared
            {
                endpoint.check.tls_hostname = Some(std::mem::replace(own, shared.to_owned()));
            }
            let mut settings = HealthCheck {
                active: Some(probe),
                ..HealthCheck::default()
            };
            if options.value("on-marked-down") == Some("shutdown-sessions") {
                settings.sessions_on_down = SessionsOnDown::Close;
            }
            if let Some(window) = options.time("slowstart")?.filter(|window| window.ms > 0) {
                let window = window.within(context, 1000..=HOUR_MS);
                settings.slow_start = Some(SlowStart { window });
            }
            agree(&mut active, server.line, settings)?;
        } else if servers.iter().any(Server::is_checked) {
            endpoint.check.disabled = true;
        }
        if is_any("agent-check") {
            let mut settings = agent_check(context, server)?;
            if let Some((_, first)) = &agent
                && first.port != settings.port
            {
                endpoint.check.agent_port = Some(std::mem::replace(&mut settings.port, first.port));
            }
            agree(&mut agent, server.line, settings)?;
        }
    }
    if active.is_some() || agent.is_some() {
        backend.set_check(HealthCheck {
            agent: agent.map(|(_, agent)| agent),
            // HAProxy never uses a server that is down.
            panic_threshold: Some(0),
            ..active.map(|(_, check)| check).unwrap_or_default()
        });
    }
    Ok(())
}

fn verified_name(check: &HealthCheck) -> Option<&str> {
    check.active.as_ref()?.tls.as_ref()?.hostname.as_deref()
}

fn agree<T: PartialEq>(first: &mut Shared<T>, line: usize, settings: T) -> Result<(), Problem> {
    match first {
        Some((first, shared)) if *shared != settings => Err(Problem::new(
            line,
            format!("this server's check differs from that of line {first} in more than its address; make them equal"),
        )),
        Some(_) => Ok(()),
        None => {
            *first = Some((line, settings));
            Ok(())
        }
    }
}

fn probes_own_port(server: &Server<'_>) -> bool {
    let is_own = |port: &str| port.parse().is_ok_and(|port| server.endpoint.port == Port::Fixed(port));
    server.options.value("port").is_none_or(is_own)
}

fn agent_check(context: &Context<'_>, server: &Server<'_>) -> Result<AgentHealthCheck, Problem> {
    let options = &server.options;
    let Some(port) = options.get("agent-port").filter(|_| options.is_on("agent-check")) else {
        return Err(Problem::new(
            server.line,
            "if one server has `agent-check`, all need it, with `agent-port`",
        ));
    };
    let interval = options.time("agent-inter")?;
    let address = options.value("agent-addr").or(options.value("addr"));
    Ok(AgentHealthCheck {
        port: units::port(port.line, port.value)?,
        ip: other_address(server, address)?,
        interval: Some(interval.map_or(units::duration(2000), |time| time.within(context, 20..=HOUR_MS))),
        send: options.value("agent-send").map(str::to_owned),
    })
}

/// The address of a probe, unless that is the server's own.
fn other_address(server: &Server<'_>, address: Option<&str>) -> Result<Option<IpAddr>, Problem> {
    match address {
        Some(address) if address != server.endpoint.host => units::address(server.line, address).map(Some),
        _ => Ok(None),
    }
}

/// The translation of one server's check.
struct Check<'c, 'a> {
    context: &'c Context<'a>,
    proxy: &'c Proxy<'c>,
    server: &'c Server<'c>,
    objects: &'c mut Vec<Manifest>,
}

/// How a probe connects.
#[derive(Clone, Default)]
struct Connect {
    port: Option<u16>,
    address: Option<String>,
    is_tls: bool,
    sni: Option<String>,
    sends_proxy: bool,
}

impl Check<'_, '_> {
    /// The active check and the endpoint's `healthCheck`. `has_ports` says that the endpoint needs its port even if that is its own.
    fn translate(
        context: &Context<'_>,
        proxy: &Proxy<'_>,
        server: &Server<'_>,
        objects: &mut Vec<Manifest>,
        has_ports: bool,
    ) -> Result<(ActiveHealthCheck, EndpointHealthCheck), Problem> {
        let mut check = Check {
            context,
            proxy,
            server,
            objects,
        };
        let (mut active, connect) = check.probe()?;
        let target = EndpointHealthCheck {
            port: (connect.port).filter(|port| has_ports || server.endpoint.port != Port::Fixed(*port)),
            ip: other_address(server, connect.address.as_deref())?,
            ..EndpointHealthCheck::default()
        };
        if connect.is_tls {
            active.tls = Some(check.tls(connect.sni.as_deref())?);
            if only_connects(&active) {
                active.check_type = ActiveHealthCheckType::TLS;
            }
        } else if active.check_type == ActiveHealthCheckType::TLS {
            active.tls = Some(TlsActiveHealthCheck::default());
        }
        active.proxy_protocol = match (connect.sends_proxy, server.proxy_version()) {
            (true, Some(BackendProxyVersion::V2)) => Some(HealthCheckProxyProtocol::V2),
            (true, _) => Some(HealthCheckProxyProtocol::V1),
            (false, Some(_)) => Some(HealthCheckProxyProtocol::None),
            (false, None) => None,
        };
        check.set_timing(&mut active)?;
        Ok((active, target))
    }

    fn set_timing(&self, active: &mut ActiveHealthCheck) -> Result<(), Problem> {
        let options = &self.server.options;
        let bounded = |time: Time| time.within(self.context, 20..=HOUR_MS);
        let interval = options.time("inter")?.map_or(units::duration(2000), bounded);
        active.retry_interval = Some(options.time("fastinter")?.map_or(interval.clone(), bounded));
        active.interval = Some(interval);
        let mut timeout = Time::of(self.proxy, "timeout check")?;
        // `timeout check` limits only reading. With it, connecting may take the lesser of `timeout connect` and `inter`.
        let mut connect = None;
        if timeout.is_some() {
            let interval = options.time("inter")?.unwrap_or(Time {
                line: self.server.line,
                ms: 2000,
            });
            let shorter = Time::of(self.proxy, "timeout connect")?.filter(|connect| connect.ms < interval.ms);
            (timeout, connect) = if only_connects(active) {
                (shorter, None)
            } else {
                (timeout, shorter.or(Some(interval)))
            };
        }
        // Without `timeout check`, a probe may take the interval. Guideway's default is at least 2 s.
        timeout = timeout.or(options.time("inter")?.filter(|interval| interval.ms < 2000));
        active.unhealthy_interval = options.time("downinter")?.map(bounded);
        active.timeout = timeout.map(bounded);
        active.connect_timeout = connect.map(bounded);
        active.unhealthy_threshold = options.number("fall")?.filter(|count| *count != 3);
        active.healthy_threshold = options.number("rise")?.filter(|count| *count != 2);
        // In HAProxy the first check decides. Guideway's `Up` would serve a replica until it has failed `fall` times.
        if options.value("init-state") != Some("fully-up") {
            active.initial_state = InitialHealthState::Down;
        }
        Ok(())
    }

    fn probe(&mut self) -> Result<(ActiveHealthCheck, Connect), Problem> {
        let proxy = self.proxy;
        let connect = default_connect(self.server)?;
        let selected = PROTOCOLS
            .split(' ')
            .filter_map(|name| Some((name, proxy.option(name)?)));
        match selected.max_by_key(|(_, option)| option.line) {
            None => Ok((probe::of_type(ActiveHealthCheckType::TCP), connect)),
            Some(("httpchk", option)) => http::probe(self, &option, &steps(proxy, "http-check"), connect),
            Some(("tcp-check", _)) => tcp::probe(self, &steps(proxy, "tcp-check"), connect),
            Some((name, option)) => Ok((preset::probe(name, &option)?, connect)),
        }
    }

    /// An explicit `connect` step. Unless it says `default`, it takes neither TLS nor PROXY from the server line.
    fn connect(&self, line: usize, mut words: &[&str]) -> Result<Connect, Problem> {
        let mut connect = default_connect(self.server)?;
        if !words.contains(&"default") {
            connect = Connect {
                port: connect.port,
                address: connect.address,
                ..Connect::default()
            };
        }
        while let [word, rest @ ..] = words {
            words = rest;
            match (*word, rest) {
                ("default" | "linger", _) => continue,
                ("ssl", _) => connect.is_tls = true,
                ("send-proxy", _) => connect.sends_proxy = true,
                ("port", [port, ..]) => connect.port = Some(units::port(line, port)?),
                ("addr", [address, ..]) => connect.address = Some((*address).to_owned()),
                ("sni", [name, ..]) => connect.sni = Some((*name).to_owned()),
                ("alpn", [protocols, ..]) if protocols.contains("http/1.1") => {}
                _ => return Err(Problem::unsupported(line, &format!("`connect {word}`"))),
            }
            words = &rest[usize::from(!matches!(*word, "ssl" | "send-proxy"))..];
        }
        Ok(connect)
    }

    fn tls(&mut self, sni: Option<&str>) -> Result<TlsActiveHealthCheck, Problem> {
        let (context, options) = (self.context, &self.server.options);
        let is_verified = options.value("verify").or_else(|| context.global("ssl-server-verify")) != Some("none");
        let hostname = sni.or(options.value("verifyhost").filter(|_| is_verified));
        let mut tls = TlsActiveHealthCheck {
            hostname: hostname.map(str::to_ascii_lowercase),
            ..TlsActiveHealthCheck::default()
        };
        if let Some(setting) = options.get("crl-file").filter(|_| is_verified) {
            return Err(Problem::unsupported(setting.line, "`crl-file` in a check"));
        }
        match options.get("ca-file") {
            _ if !is_verified => {}
            Some(file) if hostname.is_some() && file.value == "@system-ca" => {
                tls.well_known_ca_certificates = Some("System".to_owned());
            }
            Some(file) if hostname.is_some() => {
                let path = tls::resolve(context, "ca-base", file.value);
                tls.ca_certificates = Some(pem::read(context, file.line, &path, "CERTIFICATE")?);
            }
            _ => {
                let message = "a check that verifies a certificate also verifies its name; \
                               set `ca-file` with `verifyhost` or `check-sni`, or `verify none`";
                return Err(Problem::new(self.server.line, message));
            }
        }
        if let Some(file) = options.get("crt") {
            let path = tls::resolve(context, "crt-base", file.value);
            let name = tls::secret(context, file.line, &path, self.objects)?;
            tls.client_certificate_ref = Some(HealthCheckCertificate { name });
        }
        Ok(tls)
    }

    /// Moves a credential into a Secret, where the role `view` cannot read it.
    fn secret(&mut self, line: usize, value: &str) -> SecretKeyReference {
        // Equal credentials share a Secret, so that equal checks of two backends stay equal.
        let (owner, wish) = (format!("check {value}"), format!("{}-check", self.proxy.section.name));
        let name = self.context.known_name("Secret", &owner);
        let name = name.unwrap_or_else(|| self.context.name("Secret", &owner, &wish));
        let secret = Manifest::secret(&name, "guideway.dev/health-check", json!({ "value": value }));
        self.objects.push(secret);
        self.context.warn(
            line,
            format!("the Secret {name} has this credential; protect the output"),
        );
        let key = "value".to_owned();
        SecretKeyReference { name, key }
    }
}

fn only_connects(check: &ActiveHealthCheck) -> bool {
    check.check_type == ActiveHealthCheckType::TCP && check.tcp.is_none()
}

/// A check inherits `ssl` and `send-proxy` unless it has its own `port` or `addr`.
fn default_connect(server: &Server<'_>) -> Result<Connect, Problem> {
    let options: &Options<'_> = &server.options;
    let inherits = options.get("port addr").is_none();
    Ok(Connect {
        port: options
            .get("port")
            .map(|port| units::port(port.line, port.value))
            .transpose()?,
        address: options.value("addr").map(str::to_owned),
        is_tls: options.is_on("check-ssl")
            || (inherits && options.is_on("ssl") && options.get("no-check-ssl").is_none()),
        sni: options.value("check-sni").map(str::to_owned),
        sends_proxy: server.proxy_version().is_some() && (inherits || options.is_on("check-send-proxy")),
    })
}

/// A section's own check rules, or else those that it inherits.
fn steps<'a>(proxy: &Proxy<'a>, keyword: &str) -> Vec<Statement<'a>> {
    let all = proxy.all(keyword).into_iter();
    let (own, inherited): (Vec<_>, Vec<_>) = all.partition(|step| step.line > proxy.section.line);
    if own.is_empty() { inherited } else { own }
}

/// The arguments of a step, without those that only affect the log.
fn arguments<'a>(step: &Statement<'a>) -> Vec<&'a str> {
    let (mut kept, mut words) = (Vec::<&'a str>::new(), step.args.iter().copied());
    while let Some(word) = words.next() {
        let is_value = kept
            .last()
            .is_some_and(|last| matches!(*last, "send" | "string" | "rstring"));
        let is_for_log = matches!(
            word,
            "comment" | "on-success" | "on-error" | "error-status" | "tout-status" | "status-code"
        );
        if is_for_log && !is_value {
            words.next();
        } else {
            kept.push(word);
        }
    }
    kept
}

/// Whether `expect` is inverted, its match method and its pattern.
fn expectation<'a>(words: &[&'a str]) -> Option<(bool, &'a str, &'a str)> {
    match *words {
        ["!", method, pattern] => Some((true, method, pattern)),
        [method, pattern] => Some((method.starts_with('!'), method.trim_start_matches('!'), pattern)),
        _ => None,
    }
}

/// A match on a response.
fn matcher(invert: bool, method: &str, pattern: &str) -> Option<HealthCheckMatch> {
    let matcher = match method {
        "string" => probe::literal(pattern.as_bytes()),
        "rstring" => probe::regex(pattern),
        "binary" => probe::literal(&hex::decode(pattern).ok()?),
        _ => return None,
    };
    Some(HealthCheckMatch { invert, ..matcher })
}
