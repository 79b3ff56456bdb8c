//! `server`, `server-template` and `default-server` lines.

use std::net::IpAddr;

use serde_json::{Value, json};

use crate::config::Proxy;
use crate::context::{Context, Problem};
use crate::options::{Options, Vocabulary};
use crate::units;

const OPTIONS: Vocabulary = Vocabulary {
    keyword: "server",
    flags: "backup no-backup check no-check check-ssl no-check-ssl disabled enabled send-proxy no-send-proxy send-proxy-v2 \
            no-send-proxy-v2 send-proxy-v2-ssl send-proxy-v2-ssl-cn ssl no-ssl",
    values: "addr ca-file crl-file crt fall inter maxconn maxqueue on-marked-down on-marked-up port rise slowstart sni verify \
             verifyhost weight",
    dropped_flags: "agent-check no-agent-check allow-0rtt check-send-proxy force-tlsv12 force-tlsv13 no-ssl-reuse no-sslv3 \
                    no-tls-tickets no-tlsv10 no-tlsv11 no-tlsv12 no-tlsv13 non-stick stick ssl-reuse tfo no-tfo",
    dropped_values: "agent-addr agent-inter agent-port agent-send alpn check-alpn check-proto check-sni ciphers ciphersuites \
                     cookie downinter error-limit fastinter id init-addr init-state interface log-proto max-reuse minconn npn \
                     observe on-error pool-low-conn pool-max-conn pool-purge-delay proxy-v2-options resolve-net resolve-opts \
                     resolve-prefer resolvers source ssl-max-ver ssl-min-ver tcp-ut track",
};

pub(crate) struct Server<'a> {
    pub(crate) line: usize,
    host: &'a str,
    pub(crate) port: Port,
    weight: u32,
    pub(crate) options: Options<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Fixed(u16),
    /// Added to the port that the client has dialed.
    Offset(i32),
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
            Some(&address) => servers.push(Server::new(line, address, options)?),
            None => defaults = options,
        }
    }
    Ok(servers)
}

impl<'a> Server<'a> {
    fn new(line: usize, address: &'a str, options: Options<'a>) -> Result<Server<'a>, Problem> {
        let Some((host, port)) = units::host_and_port(address) else {
            return Err(Problem::new(
                line,
                format!("the server address {address:?} is not a TCP address"),
            ));
        };
        let port = match port.split_at_checked(1) {
            _ if port.is_empty() => Port::Offset(0),
            Some(("+", offset)) => Port::Offset(units::port(line, offset)?.into()),
            Some(("-", offset)) => Port::Offset(-i32::from(units::port(line, offset)?)),
            _ => Port::Fixed(units::port(line, port)?),
        };
        // Digits and dots alone are a mistyped IPv4 address.
        if host.parse::<IpAddr>().is_err() && !host.contains(|c: char| c.is_ascii_alphabetic()) {
            return Err(Problem::new(
                line,
                format!("{host:?} is neither an IP address nor a hostname"),
            ));
        }
        let is_disabled = options
            .get("disabled enabled")
            .is_some_and(|setting| setting.name == "disabled");
        let weight = options.number("weight")?.unwrap_or(1);
        Ok(Server {
            line,
            host,
            port,
            weight: if is_disabled { 0 } else { weight },
            options,
        })
    }

    /// The version of the PROXY protocol that it expects.
    pub(crate) fn proxy_version(&self) -> Option<&'static str> {
        if self.options.is_on("send-proxy-v2") || self.options.get("send-proxy-v2-ssl send-proxy-v2-ssl-cn").is_some() {
            return Some("V2");
        }
        self.options.is_on("send-proxy").then_some("V1")
    }

    /// The endpoint without its weight, for clients that dial this port.
    fn endpoint(&self, dialed: u16) -> Value {
        let port = match self.port {
            Port::Fixed(port) => i32::from(port),
            Port::Offset(offset) => i32::from(dialed) + offset,
        };
        let mut endpoint = match self.host.parse::<IpAddr>() {
            Ok(ip) => json!({ "ip": ip, "port": port }),
            Err(_) => json!({ "hostname": self.host.to_ascii_lowercase(), "port": port }),
        };
        if self.options.is_on("backup") {
            endpoint["backup"] = json!(true);
        }
        endpoint
    }
}

/// `spec.endpoints` of a Backend. Servers with one address become one endpoint with the sum of their weights.
pub(crate) fn endpoints(servers: &[Server<'_>], dialed: u16) -> Vec<Value> {
    let mut weighted: Vec<(Value, u32)> = Vec::new();
    for server in servers {
        let endpoint = server.endpoint(dialed);
        match weighted.iter().position(|(other, _)| *other == endpoint) {
            Some(index) => weighted[index].1 = weighted[index].1.saturating_add(server.weight),
            None => weighted.push((endpoint, server.weight)),
        }
    }
    let with_weight = |(mut endpoint, weight): (Value, u32)| {
        if weight != 1 {
            endpoint["weight"] = json!(weight);
        }
        endpoint
    };
    weighted.into_iter().map(with_weight).collect()
}
