//! `virtual_server`: an IPVS service becomes a forwarded route.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::resource::{
    Authorization, ClientTrafficPolicySpec, Failback, ForwardingMode, LoadBalancerType,
};

use super::{check, syntax};
use crate::Format;
use crate::report::{Problem, Report, is_one_of};
use crate::service::{Backend, Endpoint, Listener, Port, Protocol, Service};
use crate::tree::Node;
use crate::units;

const TRANSLATED: &str = "alpha connect_timeout delay_before_retry delay_loop hysteresis inhibit_on_failure ip_family lb_algo \
                          lb_kind lvs_method lvs_sched mh-fallback mh-port persistence_granularity persistence_timeout protocol \
                          quorum quorum_down quorum_up real_server retry sh-fallback sh-port sorry_server sorry_server_inhibit virtualhost";
/// keepalived itself ignores `nat_mask` and `net_mask`.
const DROPPED: &str = "ha_suspend hashed nat_mask net_mask omega smtp_alert snmp_name warmup";
const REAL_TRANSLATED: &str = "alpha connect_timeout delay_before_retry delay_loop inhibit_on_failure notify_down notify_up \
                               retry virtualhost weight DNS_CHECK HTTP_GET SMTP_CHECK SSL_GET TCP_CHECK";
const REAL_DROPPED: &str = "smtp_alert snmp_name warmup";
/// A longer address range leaves its service out.
const MAX_RANGE: u32 = 32;

pub(super) fn translate(
    report: &Report<'_>,
    root: &Node,
    server: &Node,
    acl: Option<&Authorization>,
) -> Result<Service, Problem> {
    syntax::check_keywords(report, server, TRANSLATED, DROPPED)?;
    let blocks = server.all("real_server").into_iter().chain([server]);
    for script in blocks.flat_map(|block| block.all("notify_down notify_up quorum_down quorum_up")) {
        let message = format!(
            "`{}` is not translated: no script is run; watch the Events of endpoints",
            script.name()
        );
        report.warn(script.line, message);
    }
    for (name, neutral) in [("quorum", "1"), ("hysteresis", "0")] {
        if let Some(directive) = server.last(name).filter(|directive| directive.value() != neutral) {
            return Err(Problem::unsupported(
                directive.line,
                &format!("`{name} {}`", directive.value()),
            ));
        }
    }
    let is_udp = is_udp(report, server)?;
    let sockets = sockets(root, server)?;
    let name = match server.args()[..] {
        ["group", name] => name.to_owned(),
        _ => format!("vs-{}{}", server.args().join("-"), if is_udp { "-udp" } else { "" }),
    };
    let mut backend = Backend {
        line: server.line,
        name: name.clone(),
        ..Backend::default()
    };
    let is_direct = forwarding(report, server, &mut backend)?;
    real_servers(report, server, &mut backend)?;
    if is_direct {
        // Direct routing never rewrites the port. A real server's port is only that of its check.
        for endpoint in &mut backend.endpoints {
            endpoint.port = Port::Offset(0);
        }
    }
    check::apply(report, root, server, &mut backend, &sockets)?;
    scheduler(report, server, &mut backend)?;
    persistence(server, &mut backend)?;
    idle_timeout(root, is_udp, &mut backend)?;
    let policy = client_policy(server, is_direct, acl)?;
    let listeners = sockets.iter().map(|(address, port)| Listener {
        address: Some(*address),
        port: *port,
        protocol: if is_udp { Protocol::Udp } else { Protocol::Tcp },
        policy: policy.clone(),
        routes: BTreeMap::from([(String::new(), name.clone())]),
        ..Listener::default()
    });
    Ok(Service {
        format: Format::Keepalived,
        line: server.line,
        title: server.words.join(" "),
        listeners: listeners.collect(),
        backends: BTreeMap::from([(name.clone(), backend)]),
        name,
    })
}

fn is_udp(report: &Report<'_>, server: &Node) -> Result<bool, Problem> {
    let Some(protocol) = server.last("protocol") else {
        report.warn(
            server.line,
            "without `protocol`, keepalived serves UDP, and so does the import",
        );
        return Ok(true);
    };
    match protocol.value().to_ascii_uppercase().as_str() {
        "TCP" => Ok(false),
        "UDP" => Ok(true),
        name => Err(Problem::new(
            protocol.line,
            format!("the protocol {name} is not supported"),
        )),
    }
}

fn client_policy(
    server: &Node,
    is_direct: bool,
    acl: Option<&Authorization>,
) -> Result<ClientTrafficPolicySpec, Problem> {
    if is_direct && acl.is_none() {
        return Err(Problem::new(
            server.line,
            "the host's firewall applies to IPVS, but not to DirectReturn; name the clients with --allow CIDR, or use --allow any",
        ));
    }
    Ok(ClientTrafficPolicySpec {
        authorization: acl.cloned().map(Arc::new),
        ..ClientTrafficPolicySpec::default()
    })
}

/// The addresses and ports of the server, or of its group.
fn sockets(root: &Node, server: &Node) -> Result<Vec<(IpAddr, u16)>, Problem> {
    let entries: Vec<(usize, &[String])> = match server.args()[..] {
        ["group", name] => {
            let group = root
                .named("virtual_server_group", name)
                .find(|group| group.value() == name);
            let group = group.filter(|group| !group.children.is_empty());
            let group = group
                .ok_or_else(|| Problem::new(server.line, format!("no virtual_server_group {name} lists an address")))?;
            group
                .children
                .iter()
                .map(|entry| (entry.line, &entry.words[..]))
                .collect()
        }
        _ => vec![(server.line, &server.words[1..])],
    };
    let mut sockets = Vec::new();
    for (line, words) in entries {
        let [text, port] = words else {
            return Err(Problem::new(line, "a virtual server needs an address and a port"));
        };
        if text == "fwmark" || port == "0" {
            return Err(Problem::new(
                line,
                "a service by firewall mark or for all ports cannot be translated; list its addresses and ports",
            ));
        }
        let (first, last) = text.split_once('-').unwrap_or((text, ""));
        let addresses = match (first.parse::<IpAddr>(), last.parse::<u8>()) {
            (Ok(address), _) if last.is_empty() => vec![address],
            (Ok(IpAddr::V4(address)), Ok(last))
                if u32::from(last).wrapping_sub(address.octets()[3].into()) < MAX_RANGE =>
            {
                let [a, b, c, first] = address.octets();
                (first..=last).map(|d| IpAddr::from([a, b, c, d])).collect()
            }
            _ => {
                return Err(Problem::new(
                    line,
                    format!("{text:?} is neither an IP address nor a range of up to {MAX_RANGE} IPv4 addresses"),
                ));
            }
        };
        let port = units::port(line, port)?;
        sockets.extend(addresses.into_iter().map(|address| (address, port)));
    }
    Ok(sockets)
}

/// Returns whether the method is direct routing.
fn forwarding(report: &Report<'_>, server: &Node, backend: &mut Backend) -> Result<bool, Problem> {
    let (line, method) = server
        .last("lb_kind lvs_method")
        .map_or((server.line, "NAT"), |kind| (kind.line, kind.value()));
    let mode = match method {
        // Unlike the mode NAT, Auto keeps to the host's firewall, as IPVS does.
        "NAT" => ForwardingMode::Auto,
        "DR" => ForwardingMode::DirectReturn,
        "nat" | "dr" | "tun" => {
            let message = format!(
                "keepalived knows only upper-case methods and uses NAT in place of {method}, and so does the import"
            );
            report.warn(line, message);
            ForwardingMode::Auto
        }
        other => {
            return Err(Problem::new(
                line,
                format!("the method {other} cannot be translated; use NAT or DR"),
            ));
        }
    };
    backend.policy.forwarding.mode = mode;
    backend.policy.forwarding.preserve_client_address = mode == ForwardingMode::Auto;
    Ok(method == "DR")
}

/// The endpoints of the real servers in order, and then that of the sorry server.
fn real_servers(report: &Report<'_>, server: &Node, backend: &mut Backend) -> Result<(), Problem> {
    for real in server.all("real_server").into_iter().chain(server.last("sorry_server")) {
        syntax::check_keywords(report, real, REAL_TRANSLATED, REAL_DROPPED)?;
        let port = match real.args()[..] {
            [_] | [_, "0"] => Port::Offset(0),
            [_, port] => Port::Fixed(units::port(real.line, port)?),
            _ => return Err(Problem::new(real.line, "a real server needs an address and a port")),
        };
        if real.value().parse::<IpAddr>().is_err() {
            return Err(Problem::new(
                real.line,
                format!("{:?} is not an IP address", real.value()),
            ));
        }
        let mut endpoint = Endpoint::new(real.line, real.value(), port)?;
        if let Some(weight) = real.last("weight") {
            endpoint.weight = units::number(weight.line, weight.value())?;
        }
        endpoint.is_backup = real.name() == "sorry_server";
        backend.endpoints.push(endpoint);
    }
    // keepalived removes the sorry server, and with it its connections, when a real server returns.
    if server.last("sorry_server").is_some() && server.last("sorry_server_inhibit").is_none() {
        backend.spec.standby.failback = Failback::Close;
    }
    if backend.endpoints.iter().any(Endpoint::is_loopback) {
        return Err(Problem::new(
            server.line,
            "a server on the load balancer itself cannot be forwarded to; move it to another host",
        ));
    }
    if backend.endpoints.is_empty() {
        return Err(Problem::new(server.line, "it has no `real_server`"));
    }
    if let ([real], [_]) = (&server.all("real_server")[..], &backend.endpoints[..])
        && let Some(script) = real.last("notify_down")
    {
        let message = "`notify_down` of a lone server usually stops keepalived, so that the peer's server takes over; \
                       remove it, and name that server as `sorry_server`";
        return Err(Problem::new(script.line, message));
    }
    Ok(())
}

fn scheduler(report: &Report<'_>, server: &Node, backend: &mut Backend) -> Result<(), Problem> {
    let (line, name) = server
        .last("lb_algo lvs_sched")
        .map_or((server.line, "wlc"), |found| (found.line, found.value()));
    if matches!(name, "rr" | "lc") {
        for endpoint in &mut backend.endpoints {
            endpoint.weight = endpoint.weight.min(1);
        }
    }
    let algorithm = match name {
        "rr" | "wrr" => LoadBalancerType::RoundRobin,
        "lc" | "wlc" => LoadBalancerType::LeastConnections,
        "sh" | "mh" => {
            if server.last(&format!("{name}-port")).is_none() {
                backend.set_affinity();
            }
            LoadBalancerType::Maglev
        }
        "fo" => {
            // The highest weight wins. The kernel lists the server that was added last first.
            backend.endpoints.reverse();
            backend
                .endpoints
                .sort_by_key(|endpoint| (endpoint.is_backup, std::cmp::Reverse(endpoint.weight)));
            backend.use_in_order();
            LoadBalancerType::RoundRobin
        }
        other if is_one_of(other, "dh lblc lblcr nq ovf sed twos") => {
            return Err(Problem::unsupported(line, &format!("the scheduler {other}")));
        }
        other => {
            report.warn(
                line,
                format!("keepalived uses wlc in place of the unknown scheduler {other}, and so does the import"),
            );
            LoadBalancerType::LeastConnections
        }
    };
    backend.set_algorithm(algorithm);
    Ok(())
}

fn persistence(server: &Node, backend: &mut Backend) -> Result<(), Problem> {
    let Some(timeout) = server.last("persistence_timeout") else {
        return Ok(());
    };
    let ms = if timeout.value().is_empty() {
        360_000
    } else {
        syntax::time_ms(timeout)?
    };
    if ms == 0 {
        return Ok(());
    }
    let client = backend.set_affinity();
    client.timeout = Some(units::duration(ms));
    if let Some(mask) = server.last("persistence_granularity") {
        match mask
            .value()
            .parse()
            .ok()
            .and_then(|mask| ipnet::ipv4_mask_to_prefix(mask).ok())
        {
            Some(length) => client.ipv4_prefix_length = length,
            None => {
                client.ipv6_prefix_length = u8::try_from(units::number(mask.line, mask.value())?).unwrap_or(u8::MAX)
            }
        }
    }
    Ok(())
}

/// The kernel's defaults are 15 minutes for TCP and 5 for UDP.
fn idle_timeout(root: &Node, is_udp: bool, backend: &mut Backend) -> Result<(), Problem> {
    let (protocol, mut seconds) = if is_udp { ("udp", 300) } else { ("tcp", 900) };
    for timeouts in root
        .all("global_defs")
        .into_iter()
        .flat_map(|global| global.all("lvs_timeouts"))
    {
        if let Some(text) = timeouts.args().into_iter().skip_while(|word| *word != protocol).nth(1) {
            seconds = Some(units::number(timeouts.line, text)?)
                .filter(|set| *set > 0)
                .unwrap_or(seconds);
        }
    }
    let timeout = Some(units::duration(u64::from(seconds) * 1000));
    if is_udp {
        backend.policy.udp.idle_timeout = timeout;
    } else {
        backend.policy.timeout.tcp.idle_timeout = timeout;
    }
    Ok(())
}
