//! A `server` block: its listeners and their routes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use guideway_resources::resource::{ClientTrafficPolicySpec, TcpKeepalive};

use super::{Scope, access, is_parameter, map, syntax, tls, upstream};
use crate::Format;
use crate::report::Problem;
use crate::service::{self, Backend, Listener, PLAINTEXT_HOSTNAME, Protocol, Service};
use crate::tree::Node;
use crate::units::{self, HOUR_MS};

/// A `listen` directive. Those for all IPv4 and all IPv6 addresses of one port become one.
struct Listen<'a> {
    line: usize,
    address: Option<IpAddr>,
    ports: RangeInclusive<u16>,
    /// The translated parameters, sorted.
    flags: Vec<&'a str>,
    has_ipv6: bool,
    refuses_ipv4: bool,
}

pub(super) fn translate(scope: &Scope<'_>, title: &str) -> Result<Service, Problem> {
    let server = scope.server;
    let pass = server
        .last("proxy_pass")
        .ok_or_else(|| Problem::new(server.line, "it has no `proxy_pass`"))?;
    let (mut listeners, mut backends) = (Vec::new(), BTreeMap::new());
    for listen in listens(scope)? {
        let is_uniform = pass.value().matches('$').count() == 1
            && pass.value().ends_with(":$server_port")
            && !listen.flags.contains(&"ssl");
        for ports in service::port_ranges(listen.line, listen.ports.clone(), is_uniform)? {
            let mut listener = listener(scope, &listen, pass, *ports.start(), &mut backends)?;
            listener.set_ports(&ports);
            listeners.push(listener);
        }
    }
    let first = listeners
        .first()
        .ok_or_else(|| Problem::new(server.line, "it has no `listen`"))?;
    let name = if pass.value().contains([':', '$']) {
        format!("port-{}", first.port)
    } else {
        pass.value().to_owned()
    };
    Ok(Service {
        format: Format::Nginx,
        line: server.line,
        title: title.to_owned(),
        name,
        listeners,
        backends,
    })
}

fn listener(
    scope: &Scope<'_>,
    listen: &Listen<'_>,
    pass: &Node,
    port: u16,
    backends: &mut BTreeMap<String, Backend>,
) -> Result<Listener, Problem> {
    let [is_udp, is_terminated, has_header] = ["udp", "ssl", "proxy_protocol"].map(|flag| listen.flags.contains(&flag));
    let mut listener = Listener {
        address: listen.address,
        has_ipv6: listen.has_ipv6,
        port,
        protocol: if is_udp { Protocol::Udp } else { Protocol::Tcp },
        policy: access::policy(scope, listen.has_ipv6 || has_header, is_udp)?,
        ..Listener::default()
    };
    let mut uses_address = listener.policy != ClientTrafficPolicySpec::default() || scope.is_on("proxy_protocol");
    for (name, target) in map::targets(scope, pass, port, is_terminated)? {
        let key = format!("{target} {is_udp}");
        let backend = match backends.entry(key.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(upstream::backend(scope, pass.line, &target, is_udp)?),
        };
        uses_address |= backend.affinity_table.is_some();
        listener.routes.insert(name, key);
    }
    let default = listener.routes.get("").cloned();
    if default.is_some() && listener.routes.values().all(|key| Some(key) == default.as_ref()) {
        listener.routes.retain(|name, _| name.is_empty());
    } else if listener.routes.is_empty() || is_udp {
        return Err(Problem::new(
            pass.line,
            format!("no client of port {port} reaches a server by SNI"),
        ));
    } else if !is_terminated {
        if scope.is_on("proxy_ssl") {
            return Err(Problem::new(
                pass.line,
                "`proxy_ssl` cannot be combined with TLS passthrough",
            ));
        }
        if default.is_some() || listener.routes.contains_key(PLAINTEXT_HOSTNAME) {
            listener.policy.tls.plaintext_hostname = Some(PLAINTEXT_HOSTNAME.to_owned());
        }
        listener.protocol = Protocol::Passthrough;
        listener.policy.timeout.tls.handshake_timeout = Some(scope.duration("preread_timeout", "30s", HOUR_MS)?);
    }
    if is_terminated {
        tls::terminate(scope, listen.line, &mut listener)?;
    }
    if has_header {
        listener.policy.proxy_protocol = Some(access::proxy_protocol(scope, uses_address)?);
    }
    if listen.flags.contains(&"so_keepalive") && !is_udp {
        listener.policy.tcp_keepalive = Some(TcpKeepalive::default());
    }
    Ok(listener)
}

fn listens<'a>(scope: &Scope<'a>) -> Result<Vec<Listen<'a>>, Problem> {
    let mut listens: Vec<Listen<'a>> = Vec::new();
    for directive in scope.server.all("listen") {
        let listen = listen(scope, directive)?;
        let is_same_socket = |other: &&mut Listen<'_>| {
            (other.address, &other.ports, other.flags.contains(&"udp"))
                == (listen.address, &listen.ports, listen.flags.contains(&"udp"))
        };
        match listens.iter_mut().find(is_same_socket) {
            Some(other) if other.flags == listen.flags => {
                other.has_ipv6 |= listen.has_ipv6;
                other.refuses_ipv4 &= listen.refuses_ipv4;
            }
            Some(_) => {
                return Err(Problem::new(
                    listen.line,
                    "the same port has other parameters above; make them equal",
                ));
            }
            None => listens.push(listen),
        }
    }
    match listens.iter().find(|listen| listen.refuses_ipv4) {
        Some(listen) => Err(Problem::ipv6_only(listen.line)),
        None => Ok(listens),
    }
}

fn listen<'a>(scope: &Scope<'_>, directive: &'a Node) -> Result<Listen<'a>, Problem> {
    let line = directive.line;
    let (host, ports) = syntax::host_and_port(line, directive.value())?;
    let address: IpAddr = match host {
        "" | "*" => Ipv4Addr::UNSPECIFIED.into(),
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ => host
            .parse()
            .map_err(|_| Problem::new(line, format!("`listen` needs an IP address or *, not {host:?}")))?,
    };
    let mut flags = Vec::new();
    for word in directive.args().into_iter().skip(1) {
        match word {
            "udp" | "ssl" | "proxy_protocol" => flags.push(word),
            "so_keepalive=off" | "ipv6only=on" | "ipv6only=off" | "bind" | "reuseport" | "default_server" => {}
            _ if is_parameter(word, "so_keepalive") => flags.push("so_keepalive"),
            _ if is_parameter(word, "backlog deferred fastopen rcvbuf sndbuf") => scope.report.skip(line, word),
            _ => return Err(Problem::access(line, &format!("the parameter `{word}`"))),
        }
    }
    flags.sort_unstable();
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    Ok(Listen {
        line,
        address: Some(address).filter(|address| !address.is_unspecified()),
        ports: units::port(line, first)?..=units::port(line, last)?,
        flags,
        has_ipv6: address.is_ipv6(),
        refuses_ipv4: address.is_ipv6() && address.is_unspecified() && !directive.args().contains(&"ipv6only=off"),
    })
}
