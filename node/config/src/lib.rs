//! The TOML configuration file, parsed once into validated types.
//!
//! Every error is reported, with file, line, column, key and rule. Nothing is bound or written until the whole file is
//! valid.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the binary's own crates use it, and a clear name needs no comment"
)]

mod backup;
mod effective;
mod environment;
mod error;
pub mod keys;
mod raft;
mod reader;
mod syslog;
mod value;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_dataplane::Driver;
use tracing_subscriber::filter::Targets;

pub use self::backup::BackupSchedule;
pub use self::effective::{Effective, explain};
pub use self::error::{FieldError, FieldErrors};
pub use self::raft::Raft;
use self::reader::Reader;
pub use self::syslog::{Syslog, SyslogCollector, SyslogTransport};

/// A valid configuration of one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The node's unique name.
    pub name: String,
    /// Directory of the replicated store.
    pub data_dir: PathBuf,
    /// Where the transport between nodes listens, and where other nodes reach it.
    pub peer_listen: SocketAddr,
    /// Lifetime of the certificates that this node signs.
    pub certificate_life: Duration,
    /// Timeouts of the replicated log.
    pub raft: Raft,
    /// Where the REST API listens.
    pub api_listen: SocketAddr,
    /// Whether the API also accepts plain HTTP; allowed only on a loopback address.
    pub api_plain_http: bool,
    /// Audit log settings.
    pub audit: Audit,
    /// Where `/metrics` is served; a loopback address.
    pub metrics_listen: SocketAddr,
    /// Data plane settings.
    pub data: Data,
    /// Heartbeats of floating addresses.
    pub failover: Failover,
    /// Executables that move floating addresses.
    pub hooks: Hooks,
    /// Executables that publish the DNS records of ACME challenges.
    pub acme: Acme,
    /// The proxy for sign-in providers and ACME servers, if any.
    pub http_proxy: Option<guideway_https::Proxy>,
    /// The BGP daemon to query, if any.
    pub bgp_daemon: Option<BgpDaemon>,
    /// Slots of the flow table of kernel forwarding.
    pub forwarding_max_flows: u32,
    /// How DNS names of endpoints are looked up.
    pub dns: Dns,
    /// Access log settings.
    pub access_log: AccessLog,
    /// Settings of the logs that go to syslog.
    pub syslog: Syslog,
    /// Scheduled backups, if any.
    pub backup: Option<BackupSchedule>,
    /// Process log settings.
    pub log: Log,
    /// How long a start waits for a leader before it serves the last plan known committed.
    pub start_wait: Duration,
    /// How long sessions may drain during shutdown.
    pub shutdown_deadline: Duration,
    /// How long TLS-terminated sessions may go on in this process after an in-place upgrade.
    pub upgrade_deadline: Duration,
    /// The replicated store.
    pub store: Store,
}

/// Settings of the data plane.
#[derive(Clone, Debug, PartialEq)]
pub struct Data {
    /// Where listeners without `spec.addresses` are bound; `None` is all addresses.
    pub address: Option<IpAddr>,
    /// Relay threads.
    pub threads: NonZeroUsize,
    /// Addresses that connections to endpoints come from; empty lets the kernel choose.
    pub source_addresses: Vec<IpAddr>,
    /// How long one attempt to reach an endpoint may take.
    pub connect_timeout: Duration,
    /// Endpoints that one session tries at most, the first included.
    pub max_tries: u8,
    /// Idle timeout of TCP sessions.
    pub idle_timeout: Duration,
    /// How long a TLS handshake may take.
    pub handshake_timeout: Duration,
    /// Idle timeout of UDP flows.
    pub udp_idle_timeout: Duration,
    /// Maximum UDP flows per listener.
    pub udp_max_flows: u32,
    /// Maximum UDP flows per client and listener.
    pub udp_max_flows_per_client: u32,
    /// Maximum client-IP affinity entries.
    pub max_affinity_entries: u32,
    /// The I/O driver.
    pub driver: Driver,
}

/// Heartbeats of Layer 2 floating addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The UDP port of heartbeats.
    pub port: u16,
    /// The interval between heartbeats.
    pub heartbeat_interval: Duration,
}

/// The executables that ACMEIssuers may name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acme {
    /// Absolute paths, by name.
    pub hooks: BTreeMap<String, PathBuf>,
    /// How long a call may take.
    pub hook_timeout: Duration,
}

/// The executables that pools with `announce: Hook` may name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hooks {
    /// Absolute paths, by name.
    pub executables: BTreeMap<String, PathBuf>,
    /// How long a call may take.
    pub timeout: Duration,
    /// The longest wait between a successful call and the next.
    pub interval: Duration,
}

/// A BGP daemon, by the path of its control socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BgpDaemon {
    /// BIRD 2.
    Bird(PathBuf),
    /// FRR's bgpd.
    Frr(PathBuf),
}

/// How DNS names of endpoints are looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    /// Name servers; empty for those of the system.
    pub servers: Vec<SocketAddr>,
    /// How long an address must be absent from DNS before this node votes to remove it.
    pub keep: Duration,
}

/// Settings of the access log.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessLog {
    /// The log's destination.
    pub target: AccessLogTarget,
    /// Size at which a file is rotated.
    pub max_bytes: u64,
    /// Number of rotated files to keep.
    pub kept_files: u32,
    /// Whether a session's start is written too, not only its end.
    pub open_lines: bool,
    /// The collector that gets every line too.
    pub syslog: Option<SyslogCollector>,
}

/// Where access log lines go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// Disabled.
    Off,
    /// Standard output.
    Stdout,
    /// Appended to this file.
    File(PathBuf),
}

/// Settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The log's destination.
    pub target: AuditTarget,
    /// Size at which the file is rotated.
    pub max_bytes: u64,
    /// Number of rotated files to keep.
    pub kept_files: u32,
    /// Maximum queued records.
    pub queue: u32,
    /// How long an API write waits for room in the queue.
    pub timeout: Duration,
    /// The collector that gets every line too.
    pub syslog: Option<SyslogCollector>,
}

/// Where audit lines go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditTarget {
    /// Disabled.
    Off,
    /// `audit.log` in the data directory.
    DataDir,
    /// Appended to this file.
    File(PathBuf),
}

/// Settings of the process log, which goes to standard error.
#[derive(Clone, Debug, PartialEq)]
pub struct Log {
    /// The level filter.
    pub level: Targets,
    /// The format of log lines.
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Settings of the replicated store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Store {
    /// Log size in bytes that triggers a snapshot and compaction.
    pub snapshot_log_bytes: u64,
    /// Free bytes of the file system below which writes are refused.
    pub free_space_mark: u64,
}

/// Why a configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file could not be read.
    #[error("cannot read the configuration {}: {source}\n\
        Specify another file with --config FILE; `guideway check-config --explain` prints a template.", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The file failed validation.
    #[error(transparent)]
    Faults(#[from] FieldErrors),
}

const MAX_FILE_MIB: u64 = 1;

impl Config {
    /// Reads and validates a file.
    pub fn load(path: &Path) -> Result<(Config, Effective), LoadError> {
        let text = std::fs::File::open(path)
            .and_then(|file| guideway_system::input::read_text(file, MAX_FILE_MIB))
            .map_err(|source| LoadError::Read {
                path: path.to_owned(),
                source,
            })?;
        Ok(Config::parse(path, &text)?)
    }

    /// Validates `text`; `file` is used only in error messages.
    pub fn parse(file: &Path, text: &str) -> Result<(Config, Effective), FieldErrors> {
        let mut reader = Reader::new(file, text)?;
        let config = read(&mut reader);
        if let Some(valid) = &config {
            syslog::refuse_unused(&mut reader, valid);
            refuse_shared_addresses(&mut reader, config.as_ref());
            refuse_plain_http_off_loopback(&mut reader, config.as_ref());
        }
        let (effective, faults) = reader.finish();
        match config {
            Some(config) if faults.is_empty() => Ok((config, effective)),
            _ => Err(FieldErrors(faults)),
        }
    }
}

impl Config {
    /// The API's advertised URL. Always HTTPS, even if plain HTTP is enabled, because client certificates need TLS.
    pub fn api_url(&self) -> String {
        let mut address = self.api_listen;
        // For a wildcard, advertise the peer or data address. 0.0.0.0 covers only IPv4.
        if address.ip().is_unspecified() {
            let known = [Some(self.peer_listen.ip()), self.data.address];
            let mut known = known.into_iter().flatten();
            let reached = known.find(|known| known.is_ipv4() || address.is_ipv6());
            address.set_ip(reached.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        }
        format!("https://{address}")
    }
}

fn read(reader: &mut Reader<'_>) -> Option<Config> {
    let name = reader.read(&keys::NAME, value::node_name);
    let data_dir = reader.read(&keys::DATA_DIR, value::absolute_path);
    let peer_listen = reader.read(&keys::PEER_LISTEN, value::reachable);
    let certificate_life = reader.read(&keys::PEER_CERTIFICATE_LIFE, value::certificate_life);
    let raft = Raft::read(reader);
    let api_listen = reader.read(&keys::API_LISTEN, value::listen);
    let api_plain_http = reader.read(&keys::API_PLAIN_HTTP, value::boolean);
    let metrics_listen = reader.read(&keys::METRICS_LISTEN, value::loopback);
    let data = read_data(reader);
    let failover_port = reader.read(&keys::FAILOVER_PORT, value::port);
    let heartbeat_interval = reader.read(&keys::FAILOVER_INTERVAL, value::heartbeat_interval);
    let hooks = read_hooks(reader);
    let acme = read_acme(reader);
    let http_proxy = read_http_proxy(reader);
    let bgp_daemon = read_bgp_daemon(reader);
    let forwarding_max_flows = reader.read(&keys::FORWARDING_MAX_FLOWS, value::forwarded_flows);
    let name_servers = reader.read(&keys::DNS_SERVERS, value::name_servers);
    let keep_names = reader.read(&keys::DNS_KEEP, value::keep_names);
    let access_log = read_access_log(reader);
    let audit = read_audit(reader);
    let syslog = Syslog::read(reader);
    let backup = BackupSchedule::read(reader);
    let level = reader.read(&keys::LOG_LEVEL, value::log_level);
    let format = reader.read(&keys::LOG_FORMAT, value::log_format);
    let start_wait = reader.read(&keys::START_WAIT, value::start_wait);
    let shutdown_deadline = reader.read(&keys::SHUTDOWN_DEADLINE, value::shutdown_deadline);
    let upgrade_deadline = reader.read(&keys::UPGRADE_DEADLINE, value::upgrade_deadline);
    let snapshot_log_bytes = reader.read(&keys::SNAPSHOT_LOG_BYTES, value::snapshot_log_bytes);
    let free_space_mark = reader.read(&keys::FREE_SPACE_MARK, value::free_space_mark);
    Some(Config {
        name: name?,
        data_dir: data_dir?,
        peer_listen: peer_listen?,
        certificate_life: certificate_life?,
        raft: raft?,
        api_listen: api_listen?,
        api_plain_http: api_plain_http?,
        audit: audit?,
        metrics_listen: metrics_listen?,
        data: data?,
        failover: Failover {
            port: failover_port?,
            heartbeat_interval: heartbeat_interval?,
        },
        hooks: hooks?,
        acme: acme?,
        http_proxy: http_proxy?,
        bgp_daemon: bgp_daemon?,
        forwarding_max_flows: forwarding_max_flows?,
        dns: Dns {
            servers: name_servers?,
            keep: keep_names?,
        },
        access_log: access_log?,
        syslog: syslog?,
        backup: backup?,
        log: Log {
            level: level?,
            format: format?,
        },
        start_wait: start_wait?,
        shutdown_deadline: shutdown_deadline?,
        upgrade_deadline: upgrade_deadline?,
        store: Store {
            snapshot_log_bytes: snapshot_log_bytes?,
            free_space_mark: free_space_mark?,
        },
    })
}

fn read_hooks(reader: &mut Reader<'_>) -> Option<Hooks> {
    let executables = reader.read(&keys::FAILOVER_HOOKS, value::hooks);
    let timeout = reader.read(&keys::FAILOVER_HOOK_TIMEOUT, value::hook_duration);
    let interval = reader.read(&keys::FAILOVER_HOOK_INTERVAL, value::hook_duration);
    Some(Hooks {
        executables: executables?,
        timeout: timeout?,
        interval: interval?,
    })
}

fn read_acme(reader: &mut Reader<'_>) -> Option<Acme> {
    let hooks = reader.read(&keys::ACME_HOOKS, value::hooks);
    let hook_timeout = reader.read(&keys::ACME_HOOK_TIMEOUT, value::hook_duration);
    Some(Acme {
        hooks: hooks?,
        hook_timeout: hook_timeout?,
    })
}

fn read_http_proxy(reader: &mut Reader<'_>) -> Option<Option<guideway_https::Proxy>> {
    let proxy = reader.read(&keys::HTTP_PROXY_URL, value::http_proxy);
    let exceptions = reader.read(&keys::HTTP_PROXY_EXCEPT, value::proxy_exceptions)?;
    if proxy == Some(None) && !exceptions.is_empty() {
        reader.invalid(
            &keys::HTTP_PROXY_EXCEPT,
            "has no effect without http_proxy.url; set that, or remove this key".to_owned(),
        );
    }
    Some(proxy?.map(|proxy| proxy.except(exceptions)))
}

fn read_bgp_daemon(reader: &mut Reader<'_>) -> Option<Option<BgpDaemon>> {
    let bird = reader.read(&keys::BGP_BIRD_SOCKET, value::optional_path);
    let frr = reader.read(&keys::BGP_FRR_SOCKET, value::optional_path);
    let (bird, frr) = (bird?.map(BgpDaemon::Bird), frr?.map(BgpDaemon::Frr));
    if bird.is_some() && frr.is_some() {
        reader.invalid(
            &keys::BGP_FRR_SOCKET,
            "must not be set together with bgp.bird_socket; remove one".to_owned(),
        );
        return None;
    }
    Some(bird.or(frr))
}

fn read_data(reader: &mut Reader<'_>) -> Option<Data> {
    let address = reader.read(&keys::DATA_ADDRESS, value::data_address);
    let threads = reader.read(&keys::DATA_THREADS, value::threads);
    let source_addresses = reader.read(&keys::DATA_SOURCE_ADDRESSES, value::source_addresses);
    let connect_timeout = reader.read(&keys::DATA_CONNECT_TIMEOUT, value::connect_timeout);
    let max_tries = reader.read(&keys::DATA_MAX_TRIES, value::tries);
    let idle_timeout = reader.read(&keys::DATA_IDLE_TIMEOUT, value::idle_timeout);
    let handshake_timeout = reader.read(&keys::DATA_HANDSHAKE_TIMEOUT, value::connect_timeout);
    let udp_idle_timeout = reader.read(&keys::DATA_UDP_IDLE_TIMEOUT, value::idle_timeout);
    let udp_max_flows = reader.read(&keys::DATA_UDP_MAX_FLOWS, value::flows);
    let udp_max_flows_per_client = reader.read(&keys::DATA_UDP_MAX_FLOWS_PER_CLIENT, value::flows);
    let max_affinity_entries = reader.read(&keys::DATA_MAX_AFFINITY_ENTRIES, value::flows);
    let driver = reader.read(&keys::DATA_DRIVER, value::driver);
    Some(Data {
        address: address?,
        threads: threads?,
        source_addresses: source_addresses?,
        connect_timeout: connect_timeout?,
        max_tries: max_tries?,
        idle_timeout: idle_timeout?,
        handshake_timeout: handshake_timeout?,
        udp_idle_timeout: udp_idle_timeout?,
        udp_max_flows: udp_max_flows?,
        udp_max_flows_per_client: udp_max_flows_per_client?,
        max_affinity_entries: max_affinity_entries?,
        driver: driver?,
    })
}

fn read_access_log(reader: &mut Reader<'_>) -> Option<AccessLog> {
    let target = reader.read(&keys::ACCESS_LOG_TO, value::access_log_target);
    let max_bytes = reader.read(&keys::ACCESS_LOG_MAX_BYTES, value::log_bytes);
    let kept_files = reader.read(&keys::ACCESS_LOG_KEPT_FILES, value::log_files);
    let open_lines = reader.read(&keys::ACCESS_LOG_OPEN_LINES, value::boolean);
    let syslog = reader.read(&keys::ACCESS_LOG_SYSLOG, syslog::collector);
    Some(AccessLog {
        target: target?,
        max_bytes: max_bytes?,
        kept_files: kept_files?,
        open_lines: open_lines?,
        syslog: syslog?,
    })
}

fn read_audit(reader: &mut Reader<'_>) -> Option<Audit> {
    let target = reader.read(&keys::AUDIT_TO, value::audit_target);
    let max_bytes = reader.read(&keys::AUDIT_MAX_BYTES, value::log_bytes);
    let kept_files = reader.read(&keys::AUDIT_KEPT_FILES, value::log_files);
    let queue = reader.read(&keys::AUDIT_QUEUE, value::queue_length);
    let timeout = reader.read(&keys::AUDIT_TIMEOUT, value::audit_timeout);
    let syslog = reader.read(&keys::AUDIT_SYSLOG, syslog::collector);
    Some(Audit {
        target: target?,
        max_bytes: max_bytes?,
        kept_files: kept_files?,
        queue: queue?,
        timeout: timeout?,
        syslog: syslog?,
    })
}

/// Plain HTTP would expose tokens to anyone on the network path.
fn refuse_plain_http_off_loopback(reader: &mut Reader<'_>, config: Option<&Config>) {
    let Some(config) = config else { return };
    if config.api_plain_http && !config.api_listen.ip().is_loopback() {
        let listen = config.api_listen;
        reader.invalid(
            &keys::API_PLAIN_HTTP,
            format!(
                "true, but api.listen is {listen}, which is not on loopback; set it to false, or listen on \
                127.0.0.1"
            ),
        );
    }
}

fn refuse_shared_addresses(reader: &mut Reader<'_>, config: Option<&Config>) {
    let Some(config) = config else { return };
    let listens = [
        (&keys::PEER_LISTEN, config.peer_listen),
        (&keys::API_LISTEN, config.api_listen),
        (&keys::METRICS_LISTEN, config.metrics_listen),
    ];
    for (index, (key, address)) in listens.iter().enumerate() {
        if let Some((earlier, _)) = listens[..index].iter().find(|(_, other)| other == address) {
            reader.invalid(
                key,
                format!(
                    "{address} is also {}; each needs its own address and port",
                    earlier.name
                ),
            );
        }
    }
}

#[cfg(test)]
mod tests;
