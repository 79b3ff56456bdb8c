//! A `backend` section, or the backend half of a `listen` section.

use serde_json::{Value, json};

use crate::config::{Proxy, Statement};
use crate::context::{Context, Problem};
use crate::rules::Rules;
use crate::server::{self, Port, Server};
use crate::tls::Reencryption;
use crate::units::{self, FOREVER_MS, HOUR_MS, Time};
use crate::{check, untranslated};

pub(crate) struct Backend<'a> {
    pub(crate) line: usize,
    /// Empty if it refuses every client.
    pub(crate) servers: Vec<Server<'a>>,
    pub(crate) rules: Rules,
    /// Fields of the Backend, beside its endpoints.
    pub(crate) spec: Value,
    /// Fields of a route's BackendTrafficPolicy.
    pub(crate) policy: Value,
    /// The stick table, or the backend with `balance source`, that keeps a client on one server.
    pub(crate) affinity: Option<&'a str>,
    pub(crate) tls: Option<Reencryption>,
    server_timeout: Option<Time>,
    tunnel_timeout: Option<Time>,
}

impl<'a> Backend<'a> {
    pub(crate) fn translate(context: &Context<'_>, proxy: &Proxy<'a>) -> Result<Backend<'a>, Problem> {
        untranslated::check(proxy)?;
        let mut servers = server::servers(context, proxy)?;
        if proxy.is_disabled() {
            servers.clear();
        }
        let mut backend = Backend {
            line: proxy.section.line,
            rules: Rules::parse(context, proxy)?,
            spec: spec(context, proxy, &servers)?,
            servers,
            policy: Value::Null,
            affinity: None,
            tls: None,
            server_timeout: Time::of(proxy, "timeout server")?,
            tunnel_timeout: Time::of(proxy, "timeout tunnel")?,
        };
        backend.balance(context, proxy);
        backend.stick(context, proxy)?;
        backend.transport(context)?;
        backend.limit(context)?;
        if let Some(timeout) = Time::of(proxy, "timeout connect")? {
            backend.policy["timeout"]["tcp"]["connectTimeout"] = json!(timeout.within(context, 1..=HOUR_MS));
        }
        if proxy.option("tcpka").or(proxy.option("srvtcpka")).is_some() {
            backend.policy["tcpKeepalive"] = json!({});
        }
        Ok(backend)
    }

    /// An idle connection ends at the first of the two sides' timeouts, unless `timeout tunnel` replaces them.
    pub(crate) fn idle_timeout(&self, context: &Context<'_>, client_timeout: Option<Time>) -> String {
        let first = client_timeout
            .into_iter()
            .chain(self.server_timeout)
            .min_by_key(|time| time.ms);
        match self.tunnel_timeout.or(first) {
            Some(time) => time.within(context, 1..=FOREVER_MS),
            None => units::duration(FOREVER_MS),
        }
    }

    pub(crate) fn depends_on_dialed_port(&self) -> bool {
        self.servers.iter().any(|server| matches!(server.port, Port::Offset(_)))
    }

    pub(crate) fn keeps_dialed_port(&self) -> bool {
        self.servers.iter().all(|server| server.port == Port::Offset(0))
    }

    fn balance(&mut self, context: &Context<'_>, proxy: &Proxy<'a>) {
        let balance = proxy.last("balance").map(|balance| (balance.line, balance.value()));
        let algorithm = match balance {
            None | Some((_, "" | "roundrobin" | "static-rr")) => "RoundRobin",
            Some((_, "leastconn")) => "LeastConnections",
            Some((_, "random")) => "Maglev",
            Some((_, "source")) => {
                let section = proxy.section;
                self.set_affinity(&section.name);
                "Maglev"
            }
            Some((line, other)) => {
                context.warn(
                    line,
                    format!("`balance {other}` is not translated: round robin is used"),
                );
                "RoundRobin"
            }
        };
        self.policy["loadBalancer"]["type"] = json!(algorithm);
    }

    fn stick(&mut self, context: &Context<'_>, proxy: &Proxy<'a>) -> Result<(), Problem> {
        let section = proxy.section;
        for rule in proxy.all("stick") {
            let table: &'a str = match rule.args[..] {
                ["on" | "match" | "store-request", "src"] => &section.name,
                ["on" | "match" | "store-request", "src", "table", table] => table,
                _ => {
                    context.warn(
                        rule.line,
                        "this `stick` rule is not translated: only an unconditional one on `src` is",
                    );
                    continue;
                }
            };
            self.set_affinity(table);
            let declared = stick_table(context, table);
            let timeout = match declared.and_then(|table| Some((table.line, table.after("expire")?))) {
                Some((line, text)) => Time::parse(line, text)?.within(context, 1..=FOREVER_MS),
                None => units::duration(FOREVER_MS),
            };
            self.policy["affinity"]["clientIP"]["timeout"] = json!(timeout);
        }
        Ok(())
    }

    fn set_affinity(&mut self, table: &'a str) {
        self.affinity = Some(table);
        self.policy["affinity"] = json!({ "type": "ClientIP", "clientIP": { "ipv6PrefixLength": 128 } });
    }

    /// The PROXY protocol and TLS, in which all servers must agree.
    fn transport(&mut self, context: &Context<'_>) -> Result<(), Problem> {
        let Some((first, others)) = self.servers.split_first() else {
            return Ok(());
        };
        let tls = Reencryption::of(context, first.line, &first.options)?;
        for server in others {
            if server.proxy_version() != first.proxy_version()
                || Reencryption::of(context, server.line, &server.options)? != tls
            {
                let message = format!(
                    "this server differs from line {} in `send-proxy` or TLS; make them equal",
                    first.line
                );
                return Err(Problem::new(server.line, message));
            }
        }
        if let Some(version) = first.proxy_version() {
            self.policy["proxyProtocol"]["version"] = json!(version);
        }
        self.tls = tls;
        Ok(())
    }

    /// A route has one limit for all of its endpoints: the lowest.
    fn limit(&mut self, context: &Context<'_>) -> Result<(), Problem> {
        let Some(connections) = lowest(context, &self.servers, "maxconn")? else {
            return Ok(());
        };
        self.policy["circuitBreaker"]["perEndpoint"]["maxConnections"] = json!(connections);
        if let Some(queued) = lowest(context, &self.servers, "maxqueue")? {
            self.policy["circuitBreaker"]["maxPendingRequests"] = json!(queued);
        }
        Ok(())
    }
}

/// The `stick-table` of the section with this name.
pub(crate) fn stick_table<'a>(context: &Context<'a>, name: &str) -> Option<Statement<'a>> {
    let config = context.config;
    config
        .named("frontend backend listen", name)
        .iter()
        .find_map(|proxy| proxy.last("stick-table"))
}

fn lowest(context: &Context<'_>, servers: &[Server<'_>], name: &str) -> Result<Option<u32>, Problem> {
    let mut limits = Vec::new();
    for server in servers {
        limits.push((server.line, server.options.number(name)?.filter(|limit| *limit > 0)));
    }
    let Some(lowest) = limits.iter().filter_map(|(_, limit)| *limit).min() else {
        return Ok(None);
    };
    for (line, _) in limits.iter().filter(|(_, limit)| *limit != Some(lowest)) {
        context.warn(
            *line,
            format!("the servers of a route share one `{name}`; the lowest, {lowest}, is used"),
        );
    }
    Ok(Some(lowest))
}

fn spec(context: &Context<'_>, proxy: &Proxy<'_>, servers: &[Server<'_>]) -> Result<Value, Problem> {
    let mut spec = Value::Null;
    let check = check::health_check(context, proxy, servers)?;
    if servers.iter().any(|server| server.options.is_on("backup")) {
        let mode = if proxy.option("allbackups").is_some() {
            "All"
        } else {
            "First"
        };
        spec["standby"]["mode"] = json!(mode);
        let fails_back = |server: &Server<'_>| server.options.value("on-marked-up") == Some("shutdown-backup-sessions");
        if check.is_some() && servers.iter().any(fails_back) {
            spec["standby"]["failback"] = json!("Close");
        }
    }
    if let Some(check) = check {
        spec["healthCheck"] = check;
    }
    Ok(spec)
}
