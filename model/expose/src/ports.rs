//! Well-known ports whose servers need more than the defaults.

use crate::stored::Stored;
use crate::{Error, Forwarding, Service, Setting, check, invalid};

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

impl Service {
    fn has_port(&self, port: u16) -> bool {
        self.ports.contains(&port) || self.endpoints.iter().any(|endpoint| endpoint.port == port)
    }

    fn shows_clients(&self) -> bool {
        self.preserve_client_address
            || self.proxy_protocol.is_some()
            || self.forwarding == Some(Forwarding::DirectReturn)
    }

    /// Refuses to let every client reach such a server from the load balancer's address, unless the stored service does so already.
    pub(crate) fn check_client_address(&self, objects: &Stored<'_>, reset: &[Setting]) -> Result<(), Error> {
        let stored = objects.describe();
        let stored = stored.as_ref();
        let had_acl = (objects.client_policy).is_some_and(|policy| policy.spec.authorization.is_some());
        let was_open = |port: u16| {
            stored.is_some_and(|old| {
                let mut endpoints = old.endpoints.iter();
                (old.ports.contains(&port) || endpoints.any(|endpoint| endpoint.ends_with(&format!(":{port}"))))
                    && !(had_acl
                        || old.preserve_client_address
                        || old.proxy_protocol.is_some()
                        || old.forwarding == Some(Forwarding::DirectReturn))
            })
        };
        // Another field manager may have set the ACL or the mode, and then they stay.
        let keeps = |setting| !reset.contains(&setting);
        let stays_closed = (had_acl && keeps(Setting::Allow))
            || stored.is_some_and(|old| {
                (old.preserve_client_address && keeps(Setting::PreserveClientAddress))
                    || (old.proxy_protocol.is_some() && keeps(Setting::ProxyProtocol))
                    || (old.forwarding == Some(Forwarding::DirectReturn)
                        && self.forwarding.is_none()
                        && keeps(Setting::Forwarding))
            });
        let mut ports = TRUSTING.into_iter();
        match ports.find(|(port, _)| self.has_port(*port) && !was_open(*port)) {
            Some((port, consequence))
                if self.acl.is_none()
                    && self.client_policy.get("authorization").is_none()
                    && !self.shows_clients()
                    && !stays_closed =>
            {
                let [header, preserve, allow] =
                    ["proxyProtocol", "preserveClientAddress", "allow"].map(|field| self.naming.of(field));
                let rule = format!(
                    "is required on port {port}, because the servers see the load balancer's address in place of their clients', and \
                     {consequence}; name the clients, or use {header} or {preserve}. If the servers do not trust that address, use \
                     {allow} any"
                );
                Err(invalid("allow", rule))
            }
            _ => Ok(()),
        }
    }

    /// Refuses to make a database a single writer by the default check, which a replica passes too.
    pub(crate) fn check_writer_port(&self, stored: &Stored<'_>) -> Result<(), Error> {
        let is_default = stored.backend.is_none() || check::shown(stored.health_check()).as_deref() == Some("tcp");
        match DATABASES
            .into_iter()
            .find(|(port, _)| is_default && self.has_port(*port))
        {
            Some((port, value)) => {
                let [single_writer, check, secret] =
                    ["singleWriter", "check", "checkSecret"].map(|field| self.naming.of(field));
                let rule = format!(
                    "is required with {single_writer} on port {port}, because a replica accepts connections too; \
                     use {check} {value}, with {secret}"
                );
                Err(invalid("check", rule))
            }
            None => Ok(()),
        }
    }

    /// One line for each need that the service's ports, or those of its endpoints, suggest and that it does not meet.
    pub(crate) fn port_advice(&self) -> impl Iterator<Item = &'static str> {
        let is_met = |need| match need {
            Need::ClientAddress => self.shows_clients(),
            Need::Affinity => self.affinity || self.affinity_group.is_some() || self.endpoints.len() < 2,
            Need::Login => self.check_secret.is_some(),
        };
        let unmet = KNOWN
            .into_iter()
            .filter(move |(port, need, _)| self.has_port(*port) && !is_met(*need));
        unmet.map(|(.., line)| line)
    }
}
