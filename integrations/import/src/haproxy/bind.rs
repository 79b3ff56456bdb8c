//! `bind` lines.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use crate::haproxy::Context;
use crate::haproxy::config::{Proxy, Statement, is_one_of};
use crate::haproxy::options::{Options, Vocabulary};
use crate::haproxy::tls::Termination;
use crate::haproxy::units;
use crate::report::Problem;

const OPTIONS: Vocabulary = Vocabulary {
    keyword: "bind",
    flags: "accept-proxy ssl v4v6",
    values: "alpn ca-file crl-file crt crt-list maxconn verify",
    dropped_flags: "allow-0rtt defer-accept force-tlsv12 force-tlsv13 no-alpn no-ca-names no-sslv3 no-tls-tickets no-tlsv10 \
                    no-tlsv11 no-tlsv12 no-tlsv13 prefer-client-ciphers tfo transparent v6only",
    dropped_values: "backlog ciphers ciphersuites curves ecdhe gid group id mode mss name nice npn \
                     process shards ssl-max-ver ssl-min-ver tcp-ut thread tls-ticket-keys uid user",
};

/// One address of a `bind` line.
#[derive(Clone)]
pub(crate) struct Bind {
    pub(crate) line: usize,
    /// `None` for all addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) has_ipv6: bool,
    pub(crate) ports: RangeInclusive<u16>,
    pub(crate) accepts_proxy: bool,
    pub(crate) max_connections: Option<u32>,
    pub(crate) tls: Option<Termination>,
}

/// The binds of a frontend. Those for all IPv4 and all IPv6 addresses of one port become one.
pub(crate) fn binds(context: &Context<'_>, proxy: &Proxy<'_>) -> Result<Vec<Bind>, Problem> {
    let mut binds: Vec<Bind> = Vec::new();
    for statement in proxy.all("bind") {
        let line = statement.line;
        let mut options = Options::default();
        options.extend(context, &OPTIONS, line, statement.args.get(1..).unwrap_or_default())?;
        let tls = Termination::of(context, &options)?;
        if tls.is_some() {
            check_versions(context, &statement)?;
        }
        for text in statement.value().split(',') {
            let Some((host, ports)) = units::host_and_port(text) else {
                context.warn(
                    line,
                    format!("`bind {text}` is not translated: it is not a TCP address"),
                );
                continue;
            };
            let address = address(line, host)?;
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let bind = Bind {
                line,
                address: Some(address).filter(|address| !address.is_unspecified()),
                has_ipv6: address.is_ipv6() || text.contains("6@"),
                ports: units::port(line, first)?..=units::port(line, last)?,
                accepts_proxy: options.is_on("accept-proxy"),
                max_connections: options.number("maxconn")?.filter(|limit| *limit > 0),
                tls: tls.clone(),
            };
            add(&mut binds, bind)?;
        }
    }
    if binds.is_empty() {
        return Err(Problem::new(proxy.section.line, "it has no `bind` with a TCP address"));
    }
    Ok(binds)
}

/// Guideway serves TLS 1.2 and 1.3, so it would admit clients that a bind for TLS 1.3 alone refuses.
fn check_versions(context: &Context<'_>, bind: &Statement<'_>) -> Result<(), Problem> {
    let is_version =
        |word: &&str| *word == "ssl-min-ver" || word.starts_with("force-tlsv") || word.starts_with("no-tlsv");
    let defaults = context.global_statement("ssl-default-bind-options");
    let Statement { line, args } = match &defaults {
        Some(defaults) if !bind.args.iter().any(is_version) => defaults,
        _ => bind,
    };
    let has_flag = args.iter().any(|word| is_one_of(word, "force-tlsv13 no-tlsv12"));
    if has_flag || args.windows(2).any(|pair| pair == ["ssl-min-ver", "TLSv1.3"]) {
        return Err(Problem::access(*line, "refusing TLS 1.2"));
    }
    Ok(())
}

fn add(binds: &mut Vec<Bind>, bind: Bind) -> Result<(), Problem> {
    if bind.ports.is_empty() {
        return Err(Problem::new(bind.line, "the port range ends before it starts"));
    }
    let overlaps = |other: &Bind| {
        other.address == bind.address
            && other.ports.start() <= bind.ports.end()
            && bind.ports.start() <= other.ports.end()
    };
    let Some(index) = binds.iter().position(overlaps) else {
        binds.push(bind);
        return Ok(());
    };
    let other = &mut binds[index];
    if other.ports != bind.ports
        || other.accepts_proxy != bind.accepts_proxy
        || other.max_connections != bind.max_connections
        || other.tls != bind.tls
    {
        let message = format!(
            "line {} binds the same port with other options; make them equal",
            other.line
        );
        return Err(Problem::new(bind.line, message));
    }
    other.has_ipv6 |= bind.has_ipv6;
    Ok(())
}

fn address(line: usize, host: &str) -> Result<IpAddr, Problem> {
    match host {
        "" | "*" => Ok(Ipv4Addr::UNSPECIFIED.into()),
        "localhost" => Ok(Ipv4Addr::LOCALHOST.into()),
        _ => host.parse().map_err(|_| {
            Problem::new(
                line,
                format!("`bind` needs ADDRESS:PORT with an IP address or *, not {host:?}"),
            )
        }),
    }
}
