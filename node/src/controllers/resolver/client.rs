//! Lookups in `/etc/hosts`, and then through the system's resolvers, or those of the configuration.

mod own_name;
mod settings;
mod srv;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::select;
use guideway_resources::resource::can_be_endpoint;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::lookup_ip::LookupIp;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::{Hosts, TokioResolver};

use self::settings::{Candidate, Settings};
use super::answers::Resolved;

/// How long a server of `dns.servers` may take: the default of resolv.conf(5).
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long the second address family is waited for once the first has addresses; after that the first counts alone.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_millis(2500);

/// TTL of entries from `/etc/hosts`.
const HOSTS_TTL: Duration = Duration::from_secs(10);

/// A DNS stub resolver.
pub(super) struct Client {
    servers: Vec<SocketAddr>,
    timeout: Duration,
    second_family_timeout: Duration,
    /// Whether the cluster has other nodes, on which a loopback address means another machine.
    has_peers: AtomicBool,
}

impl Client {
    /// Queries `servers`, or those of `/etc/resolv.conf` if it is empty.
    pub(super) fn new(servers: Vec<SocketAddr>) -> Client {
        Client {
            servers,
            timeout: TIMEOUT,
            second_family_timeout: SECOND_FAMILY_TIMEOUT,
            has_peers: AtomicBool::new(false),
        }
    }

    pub(super) fn set_has_peers(&self, has_peers: bool) {
        self.has_peers.store(has_peers, Ordering::Relaxed);
    }

    /// Resolves a name. An empty result is an error, so that an emptied zone does not remove the endpoints.
    pub(super) async fn look_up(&self, name: String) -> (String, Result<Resolved, String>) {
        let answer = self.resolve(&name).await.map_err(|error| explain(&error));
        let answer = answer.and_then(|resolved| match resolved.addresses.is_empty() {
            false => Ok(resolved),
            true => Err("no address records".to_owned()),
        });
        (name, answer)
    }

    async fn resolve(&self, name: &str) -> Result<Resolved, NetError> {
        // Kubernetes accepts an IPv4 address as `externalName`.
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(Resolved {
                addresses: can_be_endpoint(address).then_some(address).into_iter().collect(),
                ttl: Duration::MAX,
                is_complete: true,
            });
        }
        let settings = &self.settings();
        let in_dns = search(settings, name, |resolver, name| async move {
            self.ask(settings, &resolver, &name).await
        });
        let listed = in_hosts(&system_hosts(), name);
        if self.has_peers.load(Ordering::Relaxed) {
            return own_name::for_cluster(name, listed, in_dns).await;
        }
        match listed {
            Some(found) => Ok(found),
            None => in_dns.await,
        }
    }

    /// Asks one server for both families, so that a split-horizon name never gets addresses from two views.
    async fn ask(&self, settings: &Settings, resolver: &TokioResolver, name: &Name) -> Result<Resolved, NetError> {
        let look_up = |family| Box::pin(within(settings.timeout, resolver.lookup(name.clone(), family)));
        if !settings.asks_for_ipv6 {
            return Ok(resolved(&look_up(RecordType::A).await?.into(), true));
        }
        let both = select(look_up(RecordType::A), look_up(RecordType::AAAA));
        let (first, other) = both.await.into_inner();
        let second = match first {
            // Some name servers never answer for a family that a name has no address of.
            Ok(_) => within(self.second_family_timeout, other).await,
            Err(_) => other.await,
        };
        merge(first, second)
    }

    /// Read for each lookup, so that a change of `/etc/resolv.conf` counts.
    fn settings(&self) -> Settings {
        if self.servers.is_empty() {
            Settings::of_resolv_conf(&std::fs::read("/etc/resolv.conf").unwrap_or_default())
        } else {
            Settings::of_servers(self.servers.clone(), self.timeout)
        }
    }
}

/// Runs `query` for each candidate of a name, until one has records. Without any, a failure is reported rather than a negative answer.
///
/// As in glibc's `res_search`, SERVFAIL leads to the next candidate. A search domain that gets no response ends the search list, but
/// the name is still tried as it was written.
async fn search<T, F: Future<Output = Result<T, NetError>>>(
    settings: &Settings,
    name: &str,
    query: impl Fn(TokioResolver, Name) -> F,
) -> Result<T, NetError> {
    let mut failure = None;
    let mut negative = NetError::NoConnections;
    let mut has_list_ended = false;
    for candidate in settings.candidates(name) {
        let (qualified, is_searched) = match candidate {
            Candidate::AsIs(qualified) => (qualified, false),
            Candidate::Searched(_) if has_list_ended => continue,
            Candidate::Searched(qualified) => (qualified, true),
        };
        // Unlike a hostname, a name in DNS may have an underscore.
        let answer = match Name::from_ascii(qualified) {
            Ok(qualified) => ask_in_order(settings, |resolver| query(resolver, qualified.clone())).await,
            Err(invalid) => Err(invalid.into()),
        };
        match answer {
            Ok(found) => return Ok(found),
            // A server refuses the names outside its zones every time.
            Err(error @ NetError::Dns(DnsError::NoRecordsFound(_) | DnsError::ResponseCode(ResponseCode::Refused))) => {
                negative = error;
            }
            Err(error) => {
                let is_servfail = matches!(error, NetError::Dns(DnsError::ResponseCode(ResponseCode::ServFail)));
                has_list_ended |= is_searched && !is_servfail;
                failure.get_or_insert(error);
            }
        }
    }
    Err(failure.unwrap_or(negative))
}

/// A comment in another encoding must not hide the file's entries. Lines without an address are dropped here, because hickory would
/// log them at each lookup.
fn system_hosts() -> Hosts {
    let bytes = std::fs::read("/etc/hosts").unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let has_address = |line: &&str| {
        let first_word = line.split_whitespace().next();
        first_word.is_some_and(|word| word.parse::<IpAddr>().is_ok())
    };
    let entries = Vec::from_iter(text.trim_start_matches('\u{feff}').lines().filter(has_address));
    let mut hosts = Hosts::default();
    hosts.read_hosts_conf(entries.join("\n").as_bytes()).ok();
    hosts
}

/// As in resolv.conf(5), the next server is asked only after a timeout or a failure. That a name has no address is final.
async fn ask_in_order<T, F: Future<Output = Result<T, NetError>>>(
    settings: &Settings,
    query: impl Fn(TokioResolver) -> F,
) -> Result<T, NetError> {
    let mut failure = NetError::NoConnections;
    for _ in 0..settings.attempts {
        for server in &settings.servers {
            match query(resolver(*server, settings)?).await {
                Err(error) if !error.is_no_records_found() => failure = error,
                answer => return answer,
            }
        }
    }
    Err(failure)
}

/// A resolver for one server. Given several, hickory races them and shares one timeout among them.
fn resolver(server: SocketAddr, settings: &Settings) -> Result<TokioResolver, NetError> {
    let mut server_config = if settings.uses_only_tcp {
        NameServerConfig::tcp(server.ip())
    } else {
        NameServerConfig::udp_and_tcp(server.ip())
    };
    for connection in &mut server_config.connections {
        connection.port = server.port();
    }
    let mut options = ResolverOpts::default();
    options.timeout = settings.timeout;
    options.attempts = 0;
    options.edns0 = settings.uses_edns;
    options.use_hosts_file = ResolveHosts::Never;
    let config = ResolverConfig::from_name_servers(vec![server_config]);
    TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
        .with_options(options)
        .build()
}

async fn within(timeout: Duration, lookup: impl Future<Output = Result<Lookup, NetError>>) -> Result<Lookup, NetError> {
    tokio::time::timeout(timeout, lookup)
        .await
        .unwrap_or(Err(NetError::Timeout))
}

/// Looks a name up in `/etc/hosts`. As for other programs, a match there overrides DNS.
fn in_hosts(hosts: &Hosts, name: &str) -> Option<Resolved> {
    let name = Name::from_str(name).ok()?;
    let families = [RecordType::A, RecordType::AAAA].into_iter();
    let found = families.filter_map(|family| hosts.lookup_static_host(&Query::query(name.clone(), family)));
    let found: Vec<LookupIp> = found.map(LookupIp::from).collect();
    // A blocklist entry with an unusable address still counts as a match.
    (!found.is_empty()).then(|| Resolved {
        addresses: found.iter().flat_map(addresses).collect(),
        ttl: HOSTS_TTL,
        is_complete: true,
    })
}

/// Merges the A and AAAA results. A negative answer counts as an answer; a refusal or a failure does not.
fn merge(first: Result<Lookup, NetError>, second: Result<Lookup, NetError>) -> Result<Resolved, NetError> {
    let is_answered = |found: &Result<Lookup, NetError>| match found {
        Ok(_) => true,
        Err(error) => error.is_no_records_found(),
    };
    let is_complete = is_answered(&first) && is_answered(&second);
    match (first, second) {
        (Ok(first), Ok(second)) => {
            let [mut found, more] = [first, second].map(|family| resolved(&family.into(), is_complete));
            found.addresses.extend(more.addresses);
            found.ttl = found.ttl.min(more.ttl);
            Ok(found)
        }
        (Ok(one), Err(_)) | (Err(_), Ok(one)) => Ok(resolved(&one.into(), is_complete)),
        // Prefer the failure, which is more informative than a negative answer.
        (Err(first), Err(second)) => Err(if first.is_no_records_found() { second } else { first }),
    }
}

fn resolved(found: &LookupIp, is_complete: bool) -> Resolved {
    Resolved {
        addresses: addresses(found),
        ttl: found.valid_until().saturating_duration_since(Instant::now()),
        is_complete,
    }
}

/// Drops addresses that a Backend could not list directly.
fn addresses(found: &LookupIp) -> BTreeSet<IpAddr> {
    let found = found.iter().map(|address| address.to_canonical());
    found.filter(|address| can_be_endpoint(*address)).collect()
}

/// An error message that is stable across repeated failures.
fn explain(error: &NetError) -> String {
    match error {
        NetError::Timeout => "DNS query timed out".to_owned(),
        NetError::Dns(DnsError::NoRecordsFound(found)) => format!("no address: {}", found.response_code),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    #[test]
    fn hosts_entries_resolve_with_short_ttl() {
        let mut hosts = Hosts::default();
        let lines = "10.0.0.1 db.test other.test\n10.0.0.2 DB.test # and\n2001:db8::1 other.test\n";
        hosts.read_hosts_conf(lines.as_bytes()).expect("lines of text");
        for (name, expected) in [
            ("db.test", ["10.0.0.1", "10.0.0.2"]),
            ("other.test", ["10.0.0.1", "2001:db8::1"]),
        ] {
            let expected = Resolved {
                addresses: expected.map(|text| text.parse().expect("an address")).into(),
                ttl: HOSTS_TTL,
                is_complete: true,
            };
            assert_eq!(in_hosts(&hosts, name), Some(expected), "{name}");
        }
        assert_eq!(in_hosts(&hosts, "test"), None);
    }

    /// How the test server responds to queries other than A.
    #[derive(Clone, Copy)]
    enum Otherwise {
        Silence,
        /// With this response code, and no record.
        Code(u8),
    }

    /// A name server that answers A queries with 10.0.0.7 (RFC 1035, section 4.1).
    async fn ipv4_only_server(otherwise: Otherwise) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("its address");
        tokio::spawn(async move {
            let mut asked = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut asked).await {
                let name = asked[12..length].iter().position(|byte| *byte == 0).expect("a name");
                let request = &asked[..12 + name + 5];
                let mut answer = request.to_vec();
                match otherwise {
                    _ if request[12 + name + 1..] == [0, 1, 0, 1] => {
                        answer[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]);
                        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 0, 0, 7]);
                    }
                    Otherwise::Code(code) => {
                        answer[2..12].copy_from_slice(&[0x81, 0x80 | code, 0, 1, 0, 0, 0, 0, 0, 0]);
                    }
                    Otherwise::Silence => continue,
                }
                socket.send_to(&answer, client).await.expect("it is sent");
            }
        });
        address
    }

    #[tokio::test]
    async fn one_family_suffices_after_timeout() {
        let client = Client {
            second_family_timeout: Duration::from_millis(10),
            ..Client::new(vec![ipv4_only_server(Otherwise::Silence).await])
        };
        let (_, found) = client.look_up("db.example.com".to_owned()).await;
        let found = found.expect("the A records");
        assert_eq!(found.addresses, BTreeSet::from([IpAddr::from([10, 0, 0, 7])]));
        assert!(!found.is_complete);
    }

    #[tokio::test]
    async fn nodata_is_complete_but_failure_is_not() {
        // NOERROR, SERVFAIL and REFUSED.
        for (code, is_complete) in [(0, true), (2, false), (5, false)] {
            let client = Client::new(vec![ipv4_only_server(Otherwise::Code(code)).await]);
            let (_, found) = client.look_up("db.example.com".to_owned()).await;
            let found = found.expect("the A records");
            assert_eq!(found.addresses, BTreeSet::from([IpAddr::from([10, 0, 0, 7])]));
            assert_eq!(found.is_complete, is_complete, "response code {code}");
        }
    }

    /// A name server that gives every query this response code and no record, after a delay.
    async fn server_without_records(code: u8, delay: Duration) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("its address");
        tokio::spawn(async move {
            let mut asked = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut asked).await {
                let name = asked[12..length].iter().position(|byte| *byte == 0).expect("a name");
                asked[2..12].copy_from_slice(&[0x81, 0x80 | code, 0, 1, 0, 0, 0, 0, 0, 0]);
                tokio::time::sleep(delay).await;
                socket
                    .send_to(&asked[..12 + name + 5], client)
                    .await
                    .expect("it is sent");
            }
        });
        address
    }

    #[tokio::test]
    async fn failure_or_timeout_tries_next_server() {
        let second = ipv4_only_server(Otherwise::Code(0)).await;
        let (slow, never) = (Duration::from_millis(20), Duration::from_secs(3600));
        // NOERROR and NXDOMAIN are final, however late; SERVFAIL, REFUSED and silence are not.
        for (code, delay, is_found) in [
            (0, slow, false),
            (3, slow, false),
            (2, slow, true),
            (5, slow, true),
            (0, never, true),
        ] {
            let client = Client {
                timeout: if delay == never {
                    Duration::from_secs(1)
                } else {
                    TIMEOUT
                },
                ..Client::new(vec![server_without_records(code, delay).await, second])
            };
            let (_, found) = client.look_up("db.example.com".to_owned()).await;
            assert_eq!(found.is_ok(), is_found, "code {code} after {delay:?}: {found:?}");
        }
    }

    #[tokio::test]
    async fn localhost_resolves_and_invalid_name_fails() {
        let client = Client::new(Vec::new());
        let (_, found) = client.look_up("localhost".to_owned()).await;
        let found = found.expect("localhost is known everywhere");
        assert!(found.addresses.iter().all(IpAddr::is_loopback), "{found:?}");
        let (_, found) = client.look_up("name.invalid".to_owned()).await;
        found.expect_err("there is no such name");
    }
}
