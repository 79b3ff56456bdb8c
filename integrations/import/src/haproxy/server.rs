//! `server`, `server-template` and `default-server` lines.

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
             inter maxconn maxqueue on-marked-down on-marked-up port rise slowstart sni track verify verifyhost weight",
    dropped_flags: "allow-0rtt force-tlsv12 force-tlsv13 no-ssl-reuse no-sslv3 no-tls-tickets no-tlsv10 no-tlsv11 no-tlsv12 \
                    no-tlsv13 stick ssl-reuse tfo no-tfo",
    // `error-limit` and `on-error` have no effect without `observe`, which is not translated.
    dropped_values: "alpn ciphers ciphersuites cookie error-limit init-addr interface log-proto max-reuse minconn npn on-error \
                     pool-low-conn pool-max-conn pool-purge-delay proxy-v2-options resolve-opts resolve-prefer resolvers source \
                     ssl-max-ver ssl-min-ver tcp-ut",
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
            Some(&address) => servers.push(Server::new(line, head[0], address, options)?),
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
        Ok(Server {
            line,
            name,
            endpoint,
            options,
        })
    }

    /// Whether it has a check, or tracks a server that has.
    pub(crate) fn is_checked(&self) -> bool {
        self.options.is_on("check") || self.options.get("track").is_some()
    }

    /// The version of the PROXY protocol that it expects.
    pub(crate) fn proxy_version(&self) -> Option<&'static str> {
        if self.options.is_on("send-proxy-v2") || self.options.get("send-proxy-v2-ssl send-proxy-v2-ssl-cn").is_some() {
            return Some("V2");
        }
        self.options.is_on("send-proxy").then_some("V1")
    }
}
