//! The outcome for each client, from the compiled plan.

use std::collections::BTreeSet;

use guideway_plan::node::Protocol;
use guideway_plan::plan::{
    ClientSettings, EndpointPhase, Entry, ListenerService, OpaqueListener, Plan, Pool, TlsHandling, TlsPort, Unmatched,
};

use super::reach::{Client, DOMAINS, Destination, NAMES, Outcome, Reach, Servers, ServiceName, Target, clients};

pub(super) fn reach(plan: &Plan) -> Reach {
    let mut reach = Reach::new();
    for listener in &plan.listeners {
        let is_udp = listener.socket.protocol == Protocol::Udp;
        for name in NAMES {
            let outcome = match &listener.service {
                ListenerService::Opaque(opaque) => Some(of_whole_port(opaque, is_udp)),
                ListenerService::Tls(shared) => of_name(shared, name, is_udp),
            };
            let Some(outcome) = outcome else { continue };
            for port in listener.ports() {
                let destination = Destination {
                    address: listener.socket.address.resolve(None),
                    is_udp,
                    port,
                    name,
                };
                reach.insert(destination, outcome.clone());
            }
        }
    }
    reach
}

fn of_whole_port(listener: &OpaqueListener, is_udp: bool) -> Outcome {
    let target = match &listener.route {
        Some(route) => target(&route.pool, is_udp),
        None if listener.redirects_to_https() => Target::Redirect,
        None => Target::Nothing,
    };
    Outcome {
        service: ServiceName::new(&listener.name.namespace, &listener.name.gateway),
        refused: refused(&listener.settings, false),
        target,
        certificate: None,
    }
}

fn of_name(port: &TlsPort, name: &str, is_udp: bool) -> Option<Outcome> {
    let sent = if name.is_empty() { None } else { Some(name) };
    let (listener, target) = match port.find(sent) {
        Ok((listener, route)) => (listener, target(&route.pool, is_udp)),
        Err(Unmatched::Listener) => return None,
        Err(Unmatched::Route(index)) => match &port.listeners[index] {
            listener if listener.redirects_to_https() => (listener, Target::Redirect),
            listener => (listener, Target::Nothing),
        },
    };
    let certificate = match &listener.handling {
        TlsHandling::Terminate { certificates } => Some(domain(&certificates[0].chain[0])),
        TlsHandling::Passthrough | TlsHandling::PlainHttp => None,
    };
    Some(Outcome {
        service: ServiceName::new(&listener.name.namespace, &listener.name.gateway),
        refused: refused(&listener.settings, certificate.is_some()),
        target,
        certificate,
    })
}

/// DER has the names of a certificate as plain text.
fn domain(certificate: &[u8]) -> String {
    let text = String::from_utf8_lossy(certificate);
    let found = DOMAINS.into_iter().find(|domain| text.contains(domain));
    found.expect("one of the test's certificates").to_owned()
}

fn refused(settings: &ClientSettings, terminates_tls: bool) -> BTreeSet<Client> {
    let needs_certificate = terminates_tls && settings.clients.as_ref().is_some_and(|trust| !trust.optional);
    let is_admitted = |client: &Client| {
        let acl = settings.guard.sources.as_ref();
        acl.is_none_or(|acl| acl.admits(client.address)) && (client.has_certificate || !needs_certificate)
    };
    clients().filter(|client| !is_admitted(client)).collect()
}

fn target(pool: &Pool, is_udp: bool) -> Target {
    let shares = pool.table.shares();
    let mut active = BTreeSet::new();
    let mut standby = BTreeSet::new();
    let mut settings = None;
    for (index, entry) in pool.entries.iter().enumerate() {
        let Entry::Endpoint {
            address,
            upstream,
            standing,
            ..
        } = entry
        else {
            continue;
        };
        settings = Some(&upstream.settings);
        if pool.has_single_writer || shares.get(index).is_some_and(|rows| *rows > 0) {
            active.insert(*address);
        } else if *standing == EndpointPhase::Standby {
            standby.insert(*address);
        }
    }
    match settings {
        Some(settings) if !active.is_empty() => Target::Servers(Servers {
            active,
            standby,
            get_proxy_header: settings.proxy.is_some(),
            idle_timeout: if is_udp {
                settings.udp.idle_timeout
            } else {
                settings.tcp_idle_timeout
            },
        }),
        _ => Target::Nothing,
    }
}
