//! Well-known ports whose servers need more than the defaults.

use guideway_resources::resource::ExposedService;

use crate::service::Service;
use crate::{Error, Forwarding, Naming, invalid, settings};

/// The setting that a server needs in its service.
#[derive(Clone, Copy)]
enum Need {
    /// The clients' own addresses and ports.
    ClientAddress,
    /// One server for all connections of a client.
    Affinity,
    /// A check that can run a query.
    Login,
}

const KNOWN: [(u16, Need, &str); 5] = [
    (
        22,
        Need::ClientAddress,
        "OpenSSH 9.8 and later lock out an address after failed logins, and all clients would share one. Add --preserve-client-address.",
    ),
    (
        2049,
        Need::ClientAddress,
        "NFS servers admit clients by address, and by default only from ports below 1024. Add --preserve-client-address.",
    ),
    (
        3389,
        Need::Affinity,
        "A user who reconnects must reach the server that has their desktop. Add --affinity, and drain with --keep-affinity.",
    ),
    (
        6432,
        Need::Affinity,
        "A request to cancel a query must reach the PgBouncer that runs it. Add --affinity.",
    ),
    (
        6432,
        Need::Login,
        "PgBouncer answers logins while its database is down, so only a query shows its health. Add --check postgresql and --check-secret.",
    ),
];

/// The ports of databases, and the checks that find their primary.
const DATABASES: [(u16, &str); 4] = [
    (3306, "mysql or galera"),
    (5432, "postgresql"),
    (6379, "redis"),
    (6432, "postgresql"),
];

/// The ports of servers that usually trust their own subnet, and so the load balancer; with the consequence.
const TRUSTING: [(u16, &str); 5] = [
    (25, OPEN_RELAY),
    (465, OPEN_RELAY),
    (587, OPEN_RELAY),
    (53, "a DNS server that trusts its subnet would become an open resolver"),
    (
        2049,
        "an NFS server that trusts its subnet would export its files to everyone",
    ),
];
const OPEN_RELAY: &str = "a mail server that trusts its subnet would become an open relay";

/// Refuses a change that makes a service unsafe on a well-known port. What the stored service does already stays possible.
///
/// # Errors
/// The field that is needed, or the service is invalid.
pub fn admit(service: &ExposedService, stored: Option<&ExposedService>, naming: Naming) -> Result<(), Error> {
    let service = Service::read(service, naming)?;
    let stored = stored.and_then(|stored| Service::read(stored, naming).ok());
    service.check_client_address(stored.as_ref())?;
    service.check_writer_port(stored.as_ref())
}

/// The settings that the servers need, and how to keep the probes out of their logs. The advice on ports is for a new service, and
/// that on the check also for an update that changes what the servers see of it.
pub fn advice(service: &ExposedService, stored: Option<&ExposedService>) -> Vec<String> {
    let Ok(service) = Service::read(service, Naming::Fields) else {
        return Vec::new();
    };
    let mut advice = Vec::new();
    if stored.is_none() {
        advice.extend(service.port_advice());
    }
    let stored = stored.and_then(|stored| Service::read(stored, Naming::Fields).ok());
    if stored.is_none_or(|stored| stored.check_advice() != service.check_advice()) {
        advice.extend(service.check_advice());
    }
    advice.into_iter().map(str::to_owned).collect()
}

impl Service<'_> {
    fn has_port(&self, port: u16) -> bool {
        self.spec.ports.contains(&port) || self.endpoints.iter().any(|endpoint| endpoint.port == port)
    }

    fn shows_clients(&self) -> bool {
        self.spec.preserve_client_address
            || self.proxy_protocol.is_some()
            || self.spec.forwarding == Some(Forwarding::DirectReturn)
    }

    /// Whether every client reaches this port of the servers from the load balancer's address, although the user has not said so.
    fn is_open(&self, port: u16) -> bool {
        let names_clients = !self.spec.allow.is_empty() || self.spec.client_policy.contains_key("authorization");
        self.has_port(port) && !self.spec.redirect_to_https && !names_clients && !self.shows_clients()
    }

    fn check_client_address(&self, stored: Option<&Service<'_>>) -> Result<(), Error> {
        let is_opened = |port| self.is_open(port) && !stored.is_some_and(|stored| stored.is_open(port));
        let Some((port, consequence)) = TRUSTING.into_iter().find(|(port, _)| is_opened(*port)) else {
            return Ok(());
        };
        let [header, preserve, allow] =
            ["proxyProtocol", "preserveClientAddress", "allow"].map(|field| self.naming.of(field));
        let rule = format!(
            "is required on port {port}, because the servers see the load balancer's address in place of their clients', and \
             {consequence}; name the clients, or use {header} or {preserve}. If the servers do not trust that address, use \
             {allow} any"
        );
        Err(invalid("allow", rule))
    }

    /// Whether it is a single writer, and no field says which check finds that.
    fn elects_by_default_check(&self) -> bool {
        let mut others = [&self.spec.backend, &self.spec.backend_policy].into_iter();
        let names_probe = others.any(|settings| settings::get(settings, "healthCheck.active.type").is_some());
        self.spec.single_writer && self.check.is_none() && !names_probe
    }

    /// Refuses to make a database a single writer by the default check, which a replica passes too.
    fn check_writer_port(&self, stored: Option<&Service<'_>>) -> Result<(), Error> {
        if !self.elects_by_default_check() || stored.is_some_and(Service::elects_by_default_check) {
            return Ok(());
        }
        let Some((port, value)) = DATABASES.into_iter().find(|(port, _)| self.has_port(*port)) else {
            return Ok(());
        };
        let [single_writer, check, secret] =
            ["singleWriter", "check", "checkSecret"].map(|field| self.naming.of(field));
        let rule = format!(
            "is required with {single_writer} on port {port}, because a replica accepts connections too; \
             use {check} {value}, with {secret}"
        );
        Err(invalid("check", rule))
    }

    fn check_advice(&self) -> &'static [&'static str] {
        let needs_login = self.spec.check_secret.is_some() || self.spec.single_writer;
        self.check.as_ref().map_or(&[], |check| check.advice(needs_login))
    }

    /// One line for each need that the service's ports, or those of its endpoints, suggest and that it does not meet.
    fn port_advice(&self) -> impl Iterator<Item = &'static str> {
        let is_met = |need| match need {
            Need::ClientAddress => self.shows_clients(),
            Need::Affinity => self.has_affinity() || self.spec.endpoints.len() < 2,
            Need::Login => self.spec.check_secret.is_some(),
        };
        let unmet = KNOWN
            .into_iter()
            .filter(move |(port, need, _)| self.has_port(*port) && !is_met(*need));
        unmet.map(|(.., line)| line)
    }
}
