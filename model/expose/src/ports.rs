//! Well-known ports whose servers need more than the defaults.

use crate::{Forwarding, Service};

/// The setting that a server needs in its service.
#[derive(Clone, Copy)]
enum Need {
    /// The clients' own addresses and ports.
    ClientAddress,
    /// One server for all connections of a client.
    Affinity,
    /// A step on the server, or in a manifest.
    Guide,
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
        Need::Guide,
        "PgBouncer answers logins while its database is down, and logs each. The manual's guide to PgBouncer has a check that runs a query.",
    ),
];

impl Service {
    /// One line for each need that the service's ports, or those of its endpoints, suggest and that it does not meet.
    pub(crate) fn port_advice(&self) -> impl Iterator<Item = &'static str> {
        let is_met = |need| match need {
            Need::ClientAddress => self.preserve_client_address || self.forwarding == Some(Forwarding::DirectReturn),
            Need::Affinity => self.affinity || self.affinity_group.is_some() || self.endpoints.len() < 2,
            Need::Guide => false,
        };
        let has =
            |port: u16| self.ports.contains(&port) || self.endpoints.iter().any(|endpoint| endpoint["port"] == port);
        let unmet = KNOWN
            .into_iter()
            .filter(move |(port, need, _)| has(*port) && !is_met(*need));
        unmet.map(|(.., line)| line)
    }
}
