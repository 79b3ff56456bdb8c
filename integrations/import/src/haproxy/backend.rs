//! A `backend` section, or the backend half of a `listen` section.

use guideway_resources::resource::{
    AffinityReplication, ClientIpAffinity, Failback, LoadBalancerType, StandbyMode, TcpKeepalive,
};

use crate::haproxy::condition::{Condition, Matcher};
use crate::haproxy::config::{Proxy, Statement, is_one_of};
use crate::haproxy::quorum::Quorum;
use crate::haproxy::rules::Rules;
use crate::haproxy::server::{self, Server};
use crate::haproxy::tls::Reencryption;
use crate::haproxy::units::{self, FOREVER_MS, HOUR_MS, Time};
use crate::haproxy::{Context, check, untranslated};
use crate::report::Problem;
use crate::service::{self, UNLIMITED};

pub(crate) struct Backend<'a> {
    /// Empty if it refuses every client.
    pub(crate) servers: Vec<Server<'a>>,
    pub(crate) rules: Rules,
    /// `use-server` rules.
    pub(crate) selectors: Vec<(&'a str, Condition)>,
    /// Its endpoints are those of `servers`.
    pub(crate) translated: service::Backend,
    /// Whether the first server that is up gets all clients.
    is_ordered: bool,
    server_timeout: Option<Time>,
    tunnel_timeout: Option<Time>,
}

impl<'a> Backend<'a> {
    pub(crate) fn translate(context: &Context<'_>, proxy: &Proxy<'a>) -> Result<Backend<'a>, Problem> {
        let (servers, rules) = (server::servers(context, proxy), Rules::parse(context, proxy));
        let mut problems = Vec::from_iter(untranslated::check(context, proxy).err());
        problems.extend(rules.as_ref().err().cloned());
        let mut servers = servers.unwrap_or_else(|problem| {
            problems.push(problem);
            Vec::new()
        });
        if proxy.is_disabled() {
            servers.clear();
        }
        let mut backend = Backend {
            rules: rules.unwrap_or_default(),
            selectors: Vec::new(),
            translated: service::Backend {
                line: proxy.section.line,
                name: proxy.section.name.clone(),
                endpoints: servers.iter().map(|server| server.endpoint.clone()).collect(),
                ..service::Backend::default()
            },
            servers,
            is_ordered: false,
            server_timeout: Time::of(proxy, "timeout server")?,
            tunnel_timeout: Time::of(proxy, "timeout tunnel")?,
        };
        problems.extend(backend.transport(context).err());
        problems.extend(check::apply(context, proxy, &backend.servers, &mut backend.translated).err());
        backend.standby(proxy);
        problems.extend(backend.balance(context, proxy).err());
        problems.extend(backend.stick(context, proxy).err());
        // Without its servers, each such rule would be a problem of its own.
        if problems.is_empty() || !backend.servers.is_empty() {
            problems.extend(backend.use_server(context, proxy).err());
        }
        problems.extend(backend.limit(context, proxy).err());
        let attempts = backend.retries(proxy);
        context.first_of(problems.into_iter().chain(attempts.clone().err()))?;
        let attempts = attempts?;
        let policy = &mut backend.translated.policy;
        let timeout = Time::of(proxy, "timeout connect")?.map(|Time { line, ms }| {
            let ms = ms.saturating_mul(attempts).min(ms.max(HOUR_MS));
            Time { line, ms }.within(context, 1..=HOUR_MS)
        });
        // Without one, HAProxy waits until the kernel gives up.
        policy.timeout.tcp.connect_timeout = timeout.or(Some(units::duration(120_000)));
        let fin_timeout = Time::of(proxy, "timeout server-fin")?;
        policy.timeout.tcp.endpoint_fin_timeout = fin_timeout.map(|time| time.within(context, 1..=FOREVER_MS));
        policy.tcp_keepalive = keepalive(context, proxy, "srvtcpka")?;
        Ok(backend)
    }

    /// The whole backend, or the server that `use-server` selects, behind a frontend with this timeout.
    pub(crate) fn select(
        &self,
        context: &Context<'_>,
        server: Option<&str>,
        client_timeout: Option<Time>,
    ) -> service::Backend {
        let mut backend = self.translated.clone();
        // An idle connection ends at the first of the two sides' timeouts, unless `timeout tunnel` replaces them.
        let first = client_timeout
            .into_iter()
            .chain(self.server_timeout)
            .min_by_key(|time| time.ms);
        backend.policy.timeout.tcp.idle_timeout = Some(match self.tunnel_timeout.or(first) {
            Some(time) => time.within(context, 1..=FOREVER_MS),
            None => units::duration(FOREVER_MS),
        });
        if let Some(index) = self.servers.iter().position(|found| Some(found.name) == server) {
            let mut endpoint = backend.endpoints.swap_remove(index);
            (endpoint.weight, endpoint.is_backup) = (1, false);
            backend.endpoints = vec![endpoint];
            backend.name = format!("{}-{}", backend.name, self.servers[index].name);
        } else if self.is_ordered {
            backend.endpoints.sort_by_key(|endpoint| endpoint.is_backup);
            backend.use_in_order();
        }
        backend
    }

    fn standby(&mut self, proxy: &Proxy<'a>) {
        if !self.servers.iter().any(|server| server.endpoint.is_backup) {
            return;
        }
        if proxy.option("allbackups").is_none() {
            self.translated.spec.standby.mode = StandbyMode::First;
        }
        let fails_back = |server: &Server<'_>| server.options.value("on-marked-up") == Some("shutdown-backup-sessions");
        if self.translated.has_active_check() && self.servers.iter().any(fails_back) {
            self.translated.spec.standby.failback = Failback::Close;
        }
    }

    fn balance(&mut self, context: &Context<'_>, proxy: &Proxy<'a>) -> Result<(), Problem> {
        let balance = proxy.last("balance");
        if balance.is_none() && self.servers.iter().filter(|server| !server.endpoint.is_backup).count() > 1 {
            let message = "without `balance`, this assumes `roundrobin`, the default up to HAProxy 3.2; add `balance random` for a later version";
            context.warn_once(proxy.section.line, message);
        }
        // A hash always keeps a client on its server.
        if let Some(affinity) = proxy
            .last("hash-preserve-affinity")
            .filter(|found| found.value() != "always")
            && proxy.mode() == "http"
        {
            return Err(Problem::unsupported(affinity.line, "this `hash-preserve-affinity`"));
        }
        let (line, args) = balance
            .as_ref()
            .map_or((0, &[][..]), |balance| (balance.line, &balance.args[..]));
        let method = args
            .first()
            .and_then(|method| method.split('(').next())
            .unwrap_or("roundrobin");
        let algorithm = match method {
            // The HTTP algorithms fall back to round robin in TCP mode.
            "roundrobin" | "static-rr" | "uri" | "url_param" | "hdr" => LoadBalancerType::RoundRobin,
            "leastconn" => LoadBalancerType::LeastConnections,
            // Unlike a hash, these skip a full server.
            "random"
                if self
                    .servers
                    .iter()
                    .any(|server| server.options.get("maxconn").is_some()) =>
            {
                LoadBalancerType::RoundRobin
            }
            "random" => LoadBalancerType::Maglev,
            _ if method == "source" || args == ["hash", "src"] => {
                self.set_affinity(&proxy.section.name);
                LoadBalancerType::Maglev
            }
            "first" => {
                let has_limit = |server: &Server<'_>| server.options.value("maxconn").is_some_and(|limit| limit != "0");
                if self.servers.len() > 1 && self.servers.iter().any(has_limit) {
                    if self.servers.iter().any(|server| server.endpoint.is_backup) {
                        return Err(Problem::unsupported(
                            line,
                            "`balance first` with both `maxconn` and `backup`",
                        ));
                    }
                    self.translated.spec.standby.overflow = true;
                }
                if self.servers.iter().any(|server| server.options.get("id").is_some())
                    || self.translated.spec.standby.failback == Failback::Close
                {
                    return Err(Problem::unsupported(
                        line,
                        "`balance first` with `id` or `shutdown-backup-sessions`",
                    ));
                }
                self.is_ordered = true;
                LoadBalancerType::RoundRobin
            }
            _ if self.servers.len() < 2 => LoadBalancerType::RoundRobin,
            other => return Err(Problem::unsupported(line, &format!("`balance {other}`"))),
        };
        self.translated.set_algorithm(algorithm);
        Ok(())
    }

    fn stick(&mut self, context: &Context<'_>, proxy: &Proxy<'a>) -> Result<(), Problem> {
        let rules = proxy.all("stick");
        for rule in &rules {
            let (key, table) = match rule.args[..] {
                ["on" | "match" | "store-request", key] => (key, proxy.section.name.as_str()),
                ["on" | "match" | "store-request", key, "table", table] => (key, table),
                _ => ("", ""),
            };
            if key != "src" && self.servers.len() < 2 {
                continue;
            }
            let has_other_key = rules.iter().any(|other| other.args.get(1) != Some(&key));
            if has_other_key || (key != "src" && !is_constant(key)) {
                return Err(Problem::unsupported(rule.line, "this `stick` rule"));
            }
            let any_section = |action| context.config.proxies().any(|other| sticks(&other, action, table));
            if !sticks(proxy, "match", table) && any_section("match") {
                let what = "a `stick store-request` whose table only other sections match";
                return Err(Problem::unsupported(rule.line, what));
            }
            if !sticks(proxy, "match", table)
                || !(sticks(proxy, "store-request", table) || any_section("store-request"))
            {
                continue;
            }
            let declared = stick_table(context, table);
            let timeout = match declared.and_then(|table| Some((table.line, table.after("expire")?))) {
                Some((line, text)) => Time::parse(line, text)?.within(context, 1..=FOREVER_MS),
                None => units::duration(FOREVER_MS),
            };
            self.set_affinity(table).timeout = Some(timeout);
            if key != "src" {
                self.stick_to_one_server(rule.line)?;
            }
        }
        Ok(())
    }

    /// All clients share one entry. The servers are used in order, so that all nodes choose the same when it must move.
    fn stick_to_one_server(&mut self, line: usize) -> Result<(), Problem> {
        let standby = self.translated.spec.standby;
        if standby.failback == Failback::Close || standby.overflow {
            return Err(Problem::unsupported(
                line,
                "this `stick` rule with `shutdown-backup-sessions` or an overflow at `maxconn`",
            ));
        }
        self.is_ordered = true;
        self.translated.set_algorithm(LoadBalancerType::Maglev);
        let affinity = self.translated.policy.affinity.get_or_insert_default();
        affinity.replication = AffinityReplication::Always;
        let client = affinity.client_ip.get_or_insert_default();
        client.ipv4_prefix_length = 0;
        client.ipv6_prefix_length = 0;
        Ok(())
    }

    fn set_affinity(&mut self, table: &str) -> &mut ClientIpAffinity {
        self.translated.affinity_table = Some(table.to_owned());
        self.translated.set_affinity()
    }

    /// HAProxy skips a rule whose server is down. That is the same as refusing the client only if no other server would take it.
    fn use_server(&mut self, context: &Context<'_>, proxy: &Proxy<'a>) -> Result<(), Problem> {
        for rule in proxy.all("use-server") {
            let words = rule.args.get(1..).unwrap_or_default();
            let condition = Condition::parse(context, proxy, rule.line, words)?.stateless(rule.line)?;
            let index = self.servers.iter().position(|server| server.name == rule.value());
            if let Some(quorum) = Quorum::of(rule.line, &condition, self, rule.value())
                && let Some(index) = index.filter(|index| !self.servers[*index].options.is_disabled())
            {
                quorum.apply(context, &mut self.translated, index)?;
                continue;
            }
            let is_by_name =
                |matcher: &Matcher| matches!(matcher, Matcher::Sni { .. } | Matcher::Port(_) | Matcher::ClientHello);
            let server = index.map(|index| &self.servers[index]).filter(|server| {
                let is_alone = self
                    .servers
                    .iter()
                    .all(|other| other.name == server.name || other.endpoint.weight == 0);
                !server.options.is_disabled() && (is_alone || !server.is_checked())
            });
            match server {
                Some(server) if condition.matchers().all(is_by_name) => self.selectors.push((server.name, condition)),
                _ => return Err(Problem::unsupported(rule.line, "this `use-server`")),
            }
        }
        if !self.selectors.is_empty() && !self.translated.voters.is_empty() {
            return Err(Problem::unsupported(
                proxy.section.line,
                "`use-server` by both a quorum and the client",
            ));
        }
        Ok(())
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
            self.translated.set_proxy_protocol(version);
        }
        if let Some(tls) = tls {
            self.translated.tls = Some(tls.validation);
            self.translated.objects.extend(tls.objects);
        }
        Ok(())
    }

    fn limit(&mut self, context: &Context<'_>, proxy: &Proxy<'_>) -> Result<(), Problem> {
        let limit = |server: &Server<'_>| Ok(server.options.number("maxconn")?.unwrap_or(0));
        let limits: Vec<u32> = self.servers.iter().map(limit).collect::<Result<_, Problem>>()?;
        if !self.translated.set_limits(&limits) {
            return Ok(());
        }
        // `maxqueue` bounds only the clients that wait for one particular server. The others go on to the backend's queue, which has no bound.
        for server in &self.servers {
            if server.options.number("maxqueue")?.is_some_and(|limit| limit > 0)
                && self.translated.affinity_table.is_some()
            {
                context.warn_once(
                    server.line,
                    "`maxqueue` is not translated: it does not limit how many clients wait for their own server",
                );
            }
        }
        let timeout = Time::of(proxy, "timeout queue")?.or(Time::of(proxy, "timeout connect")?);
        let breaker = self.translated.policy.circuit_breaker.get_or_insert_default();
        breaker.max_pending_requests = Some(UNLIMITED);
        breaker.queue_timeout =
            Some(timeout.map_or(units::duration(HOUR_MS), |time| time.within(context, 1..=HOUR_MS)));
        Ok(())
    }

    /// Guideway always retries a failed connection on another server. HAProxy tries a lone server again after a second, or after the
    /// connect timeout if that is shorter. Returns for how many connect timeouts a client waits for one server.
    fn retries(&mut self, proxy: &Proxy<'_>) -> Result<u64, Problem> {
        let retries = proxy
            .last("retries")
            .map(|found| Ok((found.line, units::number(found.line, found.value())?)))
            .transpose()?;
        let count = u64::from(retries.map_or(3, |(_, count)| count));
        let is_lone = self.servers.len() == 1 && proxy.last("server-template").is_none();
        if is_lone && count > 0 {
            let pause_ms = Time::of(proxy, "timeout connect")?.map_or(1000, |connect| connect.ms.min(1000));
            let seconds = (count * pause_ms).div_ceil(1000).clamp(1, 60);
            self.translated.policy.timeout.tcp.retry_timeout = Some(units::duration(seconds * 1000));
        }
        let none = retries
            .filter(|(_, count)| *count == 0)
            .map(|(line, _)| (line, "`retries 0`"));
        let is_redispatched = proxy.option("redispatch").is_some();
        let same = proxy.last("no option redispatch").filter(|_| !is_redispatched);
        match none.or(same.map(|found| (found.line, "`no option redispatch`"))) {
            Some((line, what)) if self.servers.len() > 1 => Err(Problem::unsupported(line, what)),
            _ if is_lone => Ok(count + 1),
            _ => Ok(1),
        }
    }
}

/// `tcpKeepalive` for the side that this option names.
pub(crate) fn keepalive(context: &Context<'_>, proxy: &Proxy<'_>, side: &str) -> Result<Option<TcpKeepalive>, Problem> {
    if proxy.option("tcpka").or(proxy.option(side)).is_none() {
        return Ok(None);
    }
    let mut keepalive = TcpKeepalive::default();
    if let Some(count) = proxy.last(&format!("{side}-cnt")) {
        keepalive.probes = Some(units::number(count.line, count.value())?);
    }
    for (suffix, field) in [("idle", &mut keepalive.idle_time), ("intvl", &mut keepalive.interval)] {
        if let Some(found) = proxy.last(&format!("{side}-{suffix}")) {
            // These alone are in seconds by default.
            let unit = if found.value().ends_with(|c: char| c.is_ascii_digit()) {
                "s"
            } else {
                ""
            };
            let time = Time::parse(found.line, &format!("{}{unit}", found.value()))?;
            *field = Some(time.within(context, 1000..=9 * HOUR_MS));
        }
    }
    Ok(Some(keepalive))
}

/// The `stick-table` of the section with this name.
pub(crate) fn stick_table<'a>(context: &Context<'a>, name: &str) -> Option<Statement<'a>> {
    let config = context.config;
    config
        .named("frontend backend listen", name)
        .iter()
        .find_map(|proxy| proxy.last("stick-table"))
}

/// Whether a section does `match` or `store-request` with a table. `stick on` does both, and either alone keeps no client on a server.
fn sticks(proxy: &Proxy<'_>, action: &str, table: &str) -> bool {
    let rules = proxy.all("stick");
    let mut of_table = rules
        .iter()
        .filter(|rule| rule.after("table").unwrap_or(&proxy.section.name) == table);
    of_table.any(|rule| rule.value() == "on" || rule.value() == action)
}

/// Whether a sample is the same for all clients of a service.
fn is_constant(sample: &str) -> bool {
    is_one_of(sample, "dst be_id be_name always_true") || sample.starts_with("int(")
}
