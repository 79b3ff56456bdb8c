//! `bind` lines.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use crate::haproxy::Context;
use crate::haproxy::condition::NameSource;
use crate::haproxy::config::Proxy;
use crate::haproxy::options::{Options, Vocabulary};
use crate::haproxy::tls::Termination;
use crate::haproxy::units;
use crate::report::Problem;

const OPTIONS: Vocabulary = Vocabulary {
    keyword: "bind",
    flags: "accept-proxy ssl v4v6 v6only",
    values: "alpn ca-file crl-file crt crt-list maxconn verify",
    dropped_flags: "allow-0rtt defer-accept no-alpn no-ca-names no-strict-sni no-tls-tickets tls-tickets tfo transparent",
    dropped_values: "backlog gid group guid-prefix id idle-ping ktls label mode name nice npn process shards tcp-ss thread tls-ticket-keys uid user",
};

/// One address of a `bind` line.
#[derive(Clone)]
pub(crate) struct Bind {
    pub(crate) line: usize,
    /// `None` for all addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) has_ipv6: bool,
    refuses_ipv4: bool,
    pub(crate) ports: RangeInclusive<u16>,
    pub(crate) accepts_proxy: bool,
    pub(crate) max_connections: Option<u32>,
    pub(crate) tls: Option<Termination>,
    pub(crate) name_source: NameSource,
}

/// The binds of a frontend. Those for all IPv4 and all IPv6 addresses of one port become one.
pub(crate) fn binds(context: &Context<'_>, proxy: &Proxy<'_>) -> Result<Vec<Bind>, Problem> {
    let mut binds: Vec<Bind> = Vec::new();
    for statement in proxy.all("bind") {
        let line = statement.line;
        let mut options = Options::default();
        options.extend(context, &OPTIONS, line, statement.args.get(1..).unwrap_or_default())?;
        let tls = Termination::of(context, &options)?;
        for text in statement.value().split(',') {
            let Some((host, ports)) = units::host_and_port(text) else {
                let message =
                    format!("`bind {text}` is not a TCP address; remove it, and connect its clients over TCP");
                return Err(Problem::new(line, message));
            };
            let address = address(line, host)?;
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let bind = Bind {
                line,
                address: Some(address).filter(|address| !address.is_unspecified()),
                has_ipv6: address.is_ipv6() || text.contains("6@"),
                refuses_ipv4: address == Ipv6Addr::UNSPECIFIED && options.is_on("v6only"),
                ports: units::port(line, first)?..=units::port(line, last)?,
                accepts_proxy: options.is_on("accept-proxy"),
                max_connections: options.number("maxconn")?.filter(|limit| *limit > 0),
                tls: tls.clone(),
                name_source: match (&tls, proxy.mode()) {
                    (Some(_), _) => NameSource::Handshake,
                    (None, "http") => NameSource::Host,
                    (None, _) => NameSource::ClientHello,
                },
            };
            add(&mut binds, bind)?;
        }
    }
    if let Some(bind) = binds.iter().find(|bind| bind.refuses_ipv4) {
        return Err(Problem::ipv6_only(bind.line));
    }
    if binds.is_empty() {
        return Err(Problem::new(proxy.section.line, "it has no `bind` with a TCP address"));
    }
    Ok(binds)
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
    other.refuses_ipv4 &= bind.refuses_ipv4;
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
