//! The name servers and options of lookups, as resolv.conf(5) defines them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const DNS_PORT: u16 = 53;

/// The caps that resolv.conf(5) puts on its options.
const MAX_TIMEOUT_SECONDS: u32 = 30;
const MAX_ATTEMPTS: u32 = 5;
const MAX_NDOTS: u32 = 15;

/// Whom to ask, and how.
pub(super) struct Settings {
    pub(super) servers: Vec<SocketAddr>,
    /// How long one server may take.
    pub(super) timeout: Duration,
    /// How many times the list of servers is tried.
    pub(super) attempts: u32,
    pub(super) uses_edns: bool,
    pub(super) uses_only_tcp: bool,
    pub(super) asks_for_ipv6: bool,
    /// The search list, without trailing dots.
    search: Vec<String>,
    ndots: u32,
    /// Whether a name without a dot is also tried as a top-level domain.
    tries_top_level: bool,
}

/// A fully qualified name to ask for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Candidate {
    /// The name as it was written.
    AsIs(String),
    /// The name in a domain of the search list.
    Searched(String),
}

impl Settings {
    /// For the servers of `dns.servers`, which have no search list.
    pub(super) fn of_servers(servers: Vec<SocketAddr>, timeout: Duration) -> Settings {
        Settings {
            servers,
            timeout,
            attempts: 1,
            uses_edns: true,
            uses_only_tcp: false,
            asks_for_ipv6: true,
            search: Vec::new(),
            ndots: 1,
            tries_top_level: true,
        }
    }

    /// Like glibc, it silently skips what it does not understand, and asks the local machine if the file names no server.
    pub(super) fn of_resolv_conf(text: &[u8]) -> Settings {
        let (config, _skipped) = resolv_conf::Config::parse_with_errors(text);
        let mut addresses = Vec::from_iter(config.nameservers.iter().map(IpAddr::from));
        if addresses.is_empty() {
            addresses.push(Ipv4Addr::LOCALHOST.into());
        }
        let mut domains = Vec::from_iter(config.get_last_search_or_domain().cloned());
        if domains.is_empty() {
            domains.extend(config.get_system_domain());
        }
        let domains = domains.iter().map(|domain| domain.trim_matches('.').to_owned());
        Settings {
            servers: addresses.into_iter().map(|ip| SocketAddr::new(ip, DNS_PORT)).collect(),
            timeout: Duration::from_secs(config.timeout.clamp(1, MAX_TIMEOUT_SECONDS).into()),
            attempts: config.attempts.clamp(1, MAX_ATTEMPTS),
            uses_edns: config.edns0,
            uses_only_tcp: config.use_vc,
            asks_for_ipv6: !config.no_aaaa,
            search: domains.filter(|domain| !domain.is_empty()).collect(),
            ndots: config.ndots.min(MAX_NDOTS),
            tries_top_level: !config.no_tld_query,
        }
    }

    /// The names to ask for, in order. They are qualified here, because hickory could resolve different ones for A and AAAA.
    pub(super) fn candidates(&self, name: &str) -> Vec<Candidate> {
        if name.ends_with('.') {
            return vec![Candidate::AsIs(name.to_owned())];
        }
        let in_domain = |domain: &String| Candidate::Searched(format!("{name}.{domain}."));
        let mut candidates = Vec::from_iter(self.search.iter().map(in_domain));
        let as_is = Candidate::AsIs(format!("{name}."));
        let dots = name.matches('.').count();
        if dots >= self.ndots as usize {
            candidates.insert(0, as_is);
        } else if dots > 0 || self.tries_top_level || candidates.is_empty() {
            candidates.push(as_is);
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_order_the_candidates() {
        let as_is = |name: &str| Candidate::AsIs(name.to_owned());
        let searched = |name: &str| Candidate::Searched(name.to_owned());
        let in_domains = |name: &str| ["corp.test", "lab.test"].map(|domain| searched(&format!("{name}.{domain}.")));
        let candidates = |options: &str, name: &str| {
            let text = format!("search corp.test. . lab.test\noptions unknown {options}\n");
            Settings::of_resolv_conf(text.as_bytes()).candidates(name)
        };
        let [corp, lab] = in_domains("db.prod");
        assert_eq!(candidates("", "db.prod"), [as_is("db.prod."), corp, lab]);
        let [corp, lab] = in_domains("db.prod");
        assert_eq!(candidates("ndots:2", "db.prod"), [corp, lab, as_is("db.prod.")]);
        assert_eq!(candidates("no-tld-query", "db"), in_domains("db"));
        assert_eq!(candidates("", "db.prod."), [as_is("db.prod.")]);
    }
}
