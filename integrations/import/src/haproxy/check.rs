//! Health checks and agent checks. HAProxy has one per server; a Backend has one, with a destination per endpoint.

mod http;
mod preset;
mod tcp;
mod track;

use serde_json::{Value, json};

use crate::haproxy::Context;
use crate::haproxy::config::{Proxy, Statement};
use crate::haproxy::options::Options;
use crate::haproxy::server::Server;
use crate::haproxy::tls;
use crate::haproxy::units::{self, HOUR_MS, Time};
use crate::pem;
use crate::report::{Problem, merge};
use crate::service::{Backend, Port};

/// The options that select a check's protocol; the last one in the file wins.
const PROTOCOLS: &str = "httpchk tcp-check pgsql-check mysql-check redis-check smtpchk ssl-hello-chk ldap-check spop-check \
                         external-check";

/// The line and the settings of the first server that has a check.
type Shared = Option<(usize, Value)>;

/// Sets the checks of a backend, whose endpoints are those of `servers`.
pub(crate) fn apply(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    servers: &[Server<'_>],
    backend: &mut Backend,
) -> Result<(), Problem> {
    let (mut active, mut agent): (Shared, Shared) = (None, None);
    let is_any = |flag: &str| servers.iter().any(|server| server.options.is_on(flag));
    let has_ports = servers
        .iter()
        .any(|server| server.options.is_on("check") && !probes_own_port(server));
    for (server, endpoint) in servers.iter().zip(&mut backend.endpoints) {
        let options = &server.options;
        if server.is_checked() {
            let mut settings;
            (settings, endpoint.check) = if options.get("track").is_some() {
                track::check(context, proxy, server, &mut backend.objects)?
            } else {
                Check::translate(context, proxy, server, &mut backend.objects, has_ports)?
            };
            if options.value("on-marked-down") == Some("shutdown-sessions") {
                settings["sessionsOnDown"] = json!("Close");
            }
            if let Some(window) = options.time("slowstart")?.filter(|window| window.ms > 0) {
                settings["slowStart"]["window"] = json!(window.within(context, 1000..=HOUR_MS));
            }
            // Servers may differ in the name that is verified.
            if let Some((_, first)) = &active {
                let (own, shared) = (
                    settings["active"]["tls"]["hostname"].clone(),
                    &first["active"]["tls"]["hostname"],
                );
                if own != *shared && own.is_string() && shared.is_string() {
                    endpoint.check["tlsHostname"] = own;
                    settings["active"]["tls"]["hostname"] = shared.clone();
                }
            }
            agree(&mut active, server.line, settings)?;
        } else if servers.iter().any(Server::is_checked) {
            endpoint.check["disabled"] = json!(true);
        }
        if is_any("agent-check") {
            let mut settings = agent_check(context, server)?;
            if let Some((_, first)) = agent.as_ref().filter(|(_, first)| first["port"] != settings["port"]) {
                endpoint.check["agentPort"] = std::mem::replace(&mut settings["port"], first["port"].clone());
            }
            agree(&mut agent, server.line, settings)?;
        }
    }
    let mut check = active.map(|(_, check)| check).unwrap_or_default();
    if let Some((_, agent)) = agent {
        check["agent"] = agent;
    }
    if !check.is_null() {
        // HAProxy never uses a server that is down.
        check["panicThreshold"] = json!(0);
        backend.set_check(&check);
    }
    Ok(())
}

fn agree(first: &mut Shared, line: usize, settings: Value) -> Result<(), Problem> {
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

fn agent_check(context: &Context<'_>, server: &Server<'_>) -> Result<Value, Problem> {
    let options = &server.options;
    let Some(port) = options.get("agent-port").filter(|_| options.is_on("agent-check")) else {
        return Err(Problem::new(
            server.line,
            "if one server has `agent-check`, all need it, with `agent-port`",
        ));
    };
    let interval = options
        .time("agent-inter")?
        .map_or("2s".to_owned(), |time| time.within(context, 20..=HOUR_MS));
    let mut agent = json!({ "port": units::port(port.line, port.value)?, "interval": interval });
    if let Some(text) = options.value("agent-send") {
        agent["send"] = json!(text);
    }
    if let Some(address) = options
        .value("agent-addr")
        .or(options.value("addr"))
        .filter(|host| *host != server.endpoint.host)
    {
        agent["ip"] = json!(address);
    }
    Ok(agent)
}

/// The translation of one server's check.
struct Check<'c, 'a> {
    context: &'c Context<'a>,
    proxy: &'c Proxy<'c>,
    server: &'c Server<'c>,
    objects: &'c mut Vec<Value>,
    /// `healthCheck` of the endpoint.
    target: Value,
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
    /// `spec.healthCheck` and the endpoint's `healthCheck`. `has_ports` says that the endpoint needs its port even if that is its own.
    fn translate(
        context: &Context<'_>,
        proxy: &Proxy<'_>,
        server: &Server<'_>,
        objects: &mut Vec<Value>,
        has_ports: bool,
    ) -> Result<(Value, Value), Problem> {
        let mut check = Check {
            context,
            proxy,
            server,
            objects,
            target: Value::Null,
        };
        Ok((json!({ "active": check.active(has_ports)? }), check.target))
    }

    fn active(&mut self, has_ports: bool) -> Result<Value, Problem> {
        let (mut active, connect) = self.probe()?;
        let own = self.server.endpoint.port;
        if let Some(port) = connect.port.filter(|port| has_ports || own != Port::Fixed(*port)) {
            self.target["port"] = json!(port);
        }
        if let Some(address) = connect
            .address
            .as_ref()
            .filter(|address| **address != self.server.endpoint.host)
        {
            self.target["ip"] = json!(address);
        }
        if connect.is_tls || active["type"] == "TLS" {
            active["tls"] = if connect.is_tls {
                self.tls(connect.sni.as_deref())?
            } else {
                json!({})
            };
            if active["type"] == "TCP" && active["tcp"].is_null() {
                active["type"] = json!("TLS");
            }
        }
        if connect.sends_proxy || self.server.proxy_version().is_some() {
            let version = self.server.proxy_version().unwrap_or("V1");
            active["proxyProtocol"] = json!(if connect.sends_proxy { version } else { "None" });
        }
        let only_connects = active["type"] == "TCP" && active["tcp"].is_null();
        merge(&mut active, &self.timing(only_connects)?);
        Ok(active)
    }

    fn timing(&self, only_connects: bool) -> Result<Value, Problem> {
        let options = &self.server.options;
        let bounded = |time: Time| time.within(self.context, 20..=HOUR_MS);
        let interval = options.time("inter")?.map_or("2s".to_owned(), bounded);
        let retry = options.time("fastinter")?.map_or(interval.clone(), bounded);
        let mut timing = json!({ "interval": interval, "retryInterval": retry });
        let mut timeout = Time::of(self.proxy, "timeout check")?;
        // `timeout check` limits only reading. With it, connecting may take the lesser of `timeout connect` and `inter`.
        let mut connect = None;
        if timeout.is_some() {
            let interval = options.time("inter")?.unwrap_or(Time {
                line: self.server.line,
                ms: 2000,
            });
            let shorter = Time::of(self.proxy, "timeout connect")?.filter(|connect| connect.ms < interval.ms);
            (timeout, connect) = if only_connects {
                (shorter, None)
            } else {
                (timeout, shorter.or(Some(interval)))
            };
        }
        // Without `timeout check`, a probe may take the interval. Guideway's default is at least 2 s.
        timeout = timeout.or(options.time("inter")?.filter(|interval| interval.ms < 2000));
        let down = options.time("downinter")?;
        for (field, time) in [
            ("unhealthyInterval", down),
            ("timeout", timeout),
            ("connectTimeout", connect),
        ] {
            if let Some(time) = time {
                timing[field] = json!(bounded(time));
            }
        }
        for (name, field, default) in [("fall", "unhealthyThreshold", 3), ("rise", "healthyThreshold", 2)] {
            if let Some(count) = options.number(name)?.filter(|count| *count != default) {
                timing[field] = json!(count);
            }
        }
        // In HAProxy the first check decides. Guideway's `Up` would serve a replica until it has failed `fall` times.
        if options.value("init-state") != Some("fully-up") {
            timing["initialState"] = json!("Down");
        }
        Ok(timing)
    }

    fn probe(&mut self) -> Result<(Value, Connect), Problem> {
        let proxy = self.proxy;
        let connect = default_connect(self.server)?;
        let selected = PROTOCOLS
            .split(' ')
            .filter_map(|name| Some((name, proxy.option(name)?)));
        match selected.max_by_key(|(_, option)| option.line) {
            None => Ok((json!({ "type": "TCP" }), connect)),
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

    fn tls(&mut self, sni: Option<&str>) -> Result<Value, Problem> {
        let (context, options) = (self.context, &self.server.options);
        let mut tls = json!({});
        let is_verified = options.value("verify").or_else(|| context.global("ssl-server-verify")) != Some("none");
        let hostname = sni.or(options.value("verifyhost").filter(|_| is_verified));
        if let Some(hostname) = hostname {
            tls["hostname"] = json!(hostname.to_ascii_lowercase());
        }
        if let Some(setting) = options.get("crl-file").filter(|_| is_verified) {
            return Err(Problem::unsupported(setting.line, "`crl-file` in a check"));
        }
        match options.get("ca-file") {
            _ if !is_verified => {}
            Some(file) if hostname.is_some() && file.value == "@system-ca" => {
                tls["wellKnownCACertificates"] = json!("System")
            }
            Some(file) if hostname.is_some() => {
                let path = tls::resolve(context, "ca-base", file.value);
                tls["caCertificates"] = json!(pem::read(context, file.line, &path, "CERTIFICATE")?);
            }
            _ => {
                let message = "a check that verifies a certificate also verifies its name; \
                               set `ca-file` with `verifyhost` or `check-sni`, or `verify none`";
                return Err(Problem::new(self.server.line, message));
            }
        }
        if let Some(file) = options.get("crt") {
            let path = tls::resolve(context, "crt-base", file.value);
            tls["clientCertificateRef"]["name"] = json!(tls::secret(context, file.line, &path, self.objects)?);
        }
        Ok(tls)
    }

    /// Moves a credential into a Secret, where the role `view` cannot read it.
    fn secret(&mut self, line: usize, value: &str) -> Value {
        // Equal credentials share a Secret, so that equal checks of two backends stay equal.
        let (owner, wish) = (format!("check {value}"), format!("{}-check", self.proxy.section.name));
        let name = self.context.known_name("Secret", &owner);
        let name = name.unwrap_or_else(|| self.context.name("Secret", &owner, &wish));
        self.objects.push(json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name },
            "type": "guideway.dev/health-check", "stringData": { "value": value },
        }));
        self.context.warn(
            line,
            format!("the Secret {name} has this credential; protect the output"),
        );
        json!({ "name": name, "key": "value" })
    }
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
fn matcher(is_inverted: bool, method: &str, pattern: &str) -> Option<Value> {
    let mut matcher = match method {
        "string" => json!({ "text": pattern }),
        "rstring" => json!({ "regex": pattern }),
        "binary" => crate::probe::data(&hex::decode(pattern).ok()?),
        _ => return None,
    };
    if is_inverted {
        matcher["invert"] = json!(true);
    }
    Some(matcher)
}
