//! `server`, `server-template` and `default-server` lines.

use guideway_resources::resource::{BackendProxyVersion, PreferredFamily};

use crate::haproxy::Context;
use crate::haproxy::config::Proxy;
use crate::haproxy::options::{Options, Vocabulary};
use crate::haproxy::units;
use crate::report::Problem;
use crate::service::{Endpoint, Port};

const OPTIONS: Vocabulary = Vocabulary {
    keyword: "server",
    flags: "agent-check no-agent-check backup no-backup check no-check check-send-proxy check-ssl no-check-ssl disabled enabled \
            send-proxy no-send-proxy send-proxy-v2 no-send-proxy-v2 send-proxy-v2-ssl send-proxy-v2-ssl-cn ssl no-ssl",
    values: "addr agent-addr agent-inter agent-port agent-send ca-file check-sni crl-file crt downinter fall fastinter id init-state \
             inter maxconn maxqueue on-marked-down on-marked-up port resolve-prefer resolvers rise slowstart sni track verify \
             verifyhost weight",
    dropped_flags: "allow-0rtt check-reuse-pool no-check-reuse-pool no-renegotiate strict-maxconn tls-tickets \
                    no-ssl-reuse no-tls-tickets stick ssl-reuse tfo no-tfo",
    // `error-limit` and `on-error` have no effect without `observe`, and `cookie` none without the directive of that name.
    dropped_values: "check-pool-conn-name cookie error-limit guid hash-key idle-ping init-addr ktls log-bufsize log-proto pool-conn-name shard \
                     max-reuse npn on-error pool-low-conn pool-max-conn pool-purge-delay \
                     resolve-opts",
};

pub(crate) struct Server<'a> {
    pub(crate) line: usize,
    pub(crate) name: &'a str,
    pub(crate) endpoint: Endpoint,
    pub(crate) options: Options<'a>,
}

/// The servers of a backend. A `default-server` applies to those after it.
pub(crate) fn servers<'a>(context: &Context<'_>, proxy: &Proxy<'a>) -> Result<Vec<Server<'a>>, Problem> {
    let mut statements = Vec::new();
    // The number of arguments before the options; the last of them is the address.
    for (keyword, positional) in [("default-server", 0_usize), ("server", 2), ("server-template", 3)] {
        statements.extend(proxy.all(keyword).into_iter().map(|statement| (statement, positional)));
    }
    statements.sort_by_key(|(statement, _)| statement.line);
    let (mut defaults, mut servers) = (Options::default(), Vec::new());
    for (statement, positional) in statements {
        let line = statement.line;
        let Some((head, words)) = statement.args.split_at_checked(positional) else {
            return Err(Problem::new(line, "a server needs a name and an address"));
        };
        let mut options = defaults.clone();
        options.extend(context, &OPTIONS, line, words)?;
        match head.last() {
            Some(&address) => {
                let server = Server::new(line, head[0], address, options)?;
                server.check_resolvers(context)?;
                servers.push(server);
            }
            None => defaults = options,
        }
    }
    Ok(servers)
}

impl<'a> Server<'a> {
    fn new(line: usize, name: &'a str, address: &'a str, options: Options<'a>) -> Result<Server<'a>, Problem> {
        let Some((host, port)) = units::host_and_port(address) else {
            return Err(Problem::new(
                line,
                format!("the server address {address:?} is not a TCP address"),
            ));
        };
        let port = match port.split_at_checked(1) {
            _ if host.starts_with('_') => Port::Srv,
            _ if port.is_empty() => Port::Offset(0),
            Some(("+", offset)) => Port::Offset(units::port(line, offset)?.into()),
            Some(("-", offset)) => Port::Offset(-i32::from(units::port(line, offset)?)),
            _ => Port::Fixed(units::port(line, port)?),
        };
        if host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
        {
            return Err(Problem::unsupported(line, "a server without an address of its own"));
        }
        let mut endpoint = Endpoint::new(line, host, port)?;
        endpoint.weight = if options.is_disabled() {
            0
        } else {
            options.number("weight")?.unwrap_or(1)
        };
        endpoint.is_backup = options.is_on("backup");
        if guideway_resources::is_server_name(name) && port != Port::Srv {
            endpoint.server = Some(name.to_owned());
        }
        let preferred = options
            .value("resolve-prefer")
            .filter(|_| options.get("resolvers").is_some());
        match preferred.or(address.split_once('@').map(|(family, _)| family)) {
            _ if !endpoint.is_hostname() || port == Port::Srv => {}
            Some("ipv4" | "tcp4") => endpoint.preferred_family = Some(PreferredFamily::IPv4),
            Some("ipv6" | "tcp6") => endpoint.preferred_family = Some(PreferredFamily::IPv6),
            _ => {}
        }
        Ok(Server {
            line,
            name,
            endpoint,
            options,
        })
    }

    fn check_resolvers(&self, context: &Context<'_>) -> Result<(), Problem> {
        let Some(name) = self.options.get("resolvers").filter(|_| self.endpoint.is_hostname()) else {
            return Ok(());
        };
        let Some(resolvers) = context.config.named("resolvers", name.value).pop() else {
            // HAProxy 2.6 and later build this one from resolv.conf.
            let missing = Problem::new(name.line, format!("no resolvers section is named {:?}", name.value));
            return if name.value == "default" { Ok(()) } else { Err(missing) };
        };
        let servers = Vec::from_iter(
            resolvers
                .all("nameserver")
                .iter()
                .filter_map(|server| server.args.get(1).copied()),
        );
        if !servers.is_empty() {
            context.warn_about_resolvers(resolvers.section.line, &servers);
        }
        Ok(())
    }

    /// Whether it has a check, or tracks a server that has.
    pub(crate) fn is_checked(&self) -> bool {
        self.options.is_on("check") || self.options.get("track").is_some()
    }

    /// The version of the PROXY protocol that it expects.
    pub(crate) fn proxy_version(&self) -> Option<BackendProxyVersion> {
        if self.options.is_on("send-proxy-v2") || self.options.get("send-proxy-v2-ssl send-proxy-v2-ssl-cn").is_some() {
            return Some(BackendProxyVersion::V2);
        }
        self.options.is_on("send-proxy").then_some(BackendProxyVersion::V1)
    }
}
