//! The default, rule and description of every configuration key. The parser, its errors and `check-config --explain`
//! all use this list.

mod export;

pub(crate) use self::export::{
    ACCESS_LOG_SYSLOG, AUDIT_SYSLOG, BACKUP_DIRECTORY, BACKUP_INTERVAL, BACKUP_KEPT_FILES, SYSLOG_FACILITY,
    SYSLOG_QUEUE,
};
pub use self::export::{SYSLOG_CA_FILE, SYSLOG_CERTIFICATE_FILE, SYSLOG_KEY_FILE};

/// One key.
#[derive(Debug, PartialEq, Eq)]
pub struct Key {
    /// Dotted name: `table.key`.
    pub name: &'static str,
    /// The default as TOML; `None` for a required key.
    pub default: Option<&'static str>,
    /// Completes "must be ...".
    pub rule: &'static str,
    /// The key's description.
    pub meaning: &'static str,
}

const FLOWS: &str = "an integer from 1 to 16777216";

const LOOPBACK: &str =
    "an ADDRESS:PORT on loopback (127.0.0.0/8 or [::1]), because it has neither TLS nor authentication";

pub const NAME: Key = Key {
    name: "name",
    default: None,
    rule: "a name of 1 to 63 lower-case letters, digits and '-', with a letter or digit at both ends",
    meaning: "Name of this node, unique in the cluster.",
};

pub const DATA_DIR: Key = Key {
    name: "data_dir",
    default: Some("\"/var/lib/guideway\""),
    rule: "an absolute path",
    meaning: "Data directory for the Raft log, snapshots and keys; created by `guideway init` or `guideway join`.",
};

pub const PEER_LISTEN: Key = Key {
    name: "peer.listen",
    default: Some("\"127.0.0.1:7444\""),
    rule: "an ADDRESS:PORT that the other nodes can reach, not 0.0.0.0 or [::]",
    meaning: "Listen address for traffic between nodes. Only members can connect, authenticated by mutual TLS 1.3.",
};

pub(crate) const PEER_CERTIFICATE_LIFE: Key = Key {
    name: "peer.certificate_life",
    default: Some("\"90d\""),
    rule: "a duration such as \"90d\", from 2s to 825d",
    meaning: "Lifetime of the certificates that this node issues to itself and to nodes that join through it. A \
        certificate is renewed after two thirds of its lifetime.",
};

pub(crate) const RAFT_HEARTBEAT_INTERVAL: Key = Key {
    name: "raft.heartbeat_interval",
    default: Some("\"100ms\""),
    rule: "a duration such as \"100ms\", from 10ms to 10s",
    meaning: "Interval between the Raft leader's heartbeats. Use the same value on every node.",
};

pub(crate) const RAFT_ELECTION_TIMEOUT: Key = Key {
    name: "raft.election_timeout",
    default: Some("\"850ms\""),
    rule: "a duration such as \"850ms\", from 100ms to 1m, and at least five times raft.heartbeat_interval",
    meaning: "Maximum time without a heartbeat before a node starts an election; each node picks a random timeout \
        between about 75% and 100% of it. Use the same value on every node.",
};

pub(crate) const RAFT_MAX_TIMEOUT_SCALE: Key = Key {
    name: "raft.max_timeout_scale",
    default: Some("32"),
    rule: "an integer from 1 to 255",
    meaning: "Maximum factor by which the node scales its Raft timeouts to the measured disk and network latency. 1 \
        disables scaling.",
};

pub(crate) const RAFT_LIVENESS_TIMEOUT: Key = Key {
    name: "raft.liveness_timeout",
    default: Some("\"1s\""),
    rule: "a duration such as \"1s\", from 100ms to 1m",
    meaning: "How long a member may fail to respond to the leader's pings before it is marked down.",
};

pub(crate) const RAFT_REQUEST_TIMEOUT: Key = Key {
    name: "raft.request_timeout",
    default: Some("\"5s\""),
    rule: "a duration such as \"5s\", from 1s to 20s",
    meaning: "Timeout of a write or a linearizable read, including the wait for a leader. Extended by up to 15s \
        while the Raft timeouts are scaled.",
};

pub const API_LISTEN: Key = Key {
    name: "api.listen",
    default: Some("\"127.0.0.1:7443\""),
    rule: "an ADDRESS:PORT",
    meaning: "Listen address of the REST API (HTTPS). It is advertised to the cluster and in kubeconfigs; for \
        0.0.0.0 and [::] the IP address of peer.listen is advertised instead.",
};

pub(crate) const API_PLAIN_HTTP: Key = Key {
    name: "api.plain_http",
    default: Some("false"),
    rule: "true or false, and true only where api.listen is on loopback",
    meaning: "Also accept plain HTTP on api.listen, for a local proxy that terminates TLS. Such requests must \
        authenticate with a token.",
};

pub const AUDIT_TO: Key = Key {
    name: "audit.to",
    default: Some("\"data_dir\""),
    rule: "\"off\", \"data_dir\" for audit.log in data_dir, or the absolute path of a file",
    meaning: "Destination of the audit log: one JSON line for each write, session close and drain through the API \
        and, rate-limited, for failed authentication and denied requests. `guideway init` and `guideway join` \
        set it to /var/log/guideway/audit.log.",
};

pub(crate) const AUDIT_MAX_BYTES: Key = Key {
    name: "audit.max_bytes",
    default: Some("\"64MiB\""),
    rule: "a size such as \"64MiB\", from 1MiB to 16GiB",
    meaning: "Size at which the audit log is rotated to audit.log.1.",
};

pub(crate) const AUDIT_KEPT_FILES: Key = Key {
    name: "audit.kept_files",
    default: Some("8"),
    rule: "an integer from 0 to 1000",
    meaning: "Number of rotated audit logs to keep; older ones are deleted.",
};

pub(crate) const AUDIT_QUEUE: Key = Key {
    name: "audit.queue",
    default: Some("1024"),
    rule: "an integer from 1 to 1000000",
    meaning: "Maximum number of lines queued for the audit log. While the queue is full, API writes block, and fail \
        after audit.patience.",
};

pub(crate) const AUDIT_TIMEOUT: Key = Key {
    name: "audit.patience",
    default: Some("\"5s\""),
    rule: "a duration such as \"500ms\" or \"5s\", from 1ms to 1m",
    meaning: "Timeout for an API write that is blocked by the audit log.",
};

pub const METRICS_LISTEN: Key = Key {
    name: "metrics.listen",
    default: Some("\"127.0.0.1:7445\""),
    rule: LOOPBACK,
    meaning: "Listen address of the Prometheus endpoint, /metrics.",
};

pub(crate) const DATA_ADDRESS: Key = Key {
    name: "data.address",
    default: Some("\"all\""),
    rule: "an IP address, or \"all\"",
    meaning: "Bind address for the listeners of Gateways without spec.addresses.",
};

pub(crate) const DATA_THREADS: Key = Key {
    name: "data.threads",
    default: Some("\"auto\""),
    rule: "an integer from 1 to 1024, or \"auto\"",
    meaning: "Number of data plane worker threads; \"auto\" is one per CPU available to the process.",
};

pub(crate) const DATA_SOURCE_ADDRESSES: Key = Key {
    name: "data.source_addresses",
    default: Some("[]"),
    rule: "a list of at most 64 distinct IP addresses",
    meaning: "Source addresses for connections to endpoints; each adds its own range of ephemeral ports. If empty, \
        the kernel chooses.",
};

pub(crate) const DATA_CONNECT_TIMEOUT: Key = Key {
    name: "data.connect_timeout",
    default: Some("\"5s\""),
    rule: "a duration such as \"500ms\" or \"5s\", from 1ms to 10m",
    meaning: "Timeout of one connection attempt, after which the next endpoint is tried. A session fails after \
        three timeouts; refused connections do not count as timeouts.",
};

pub(crate) const DATA_MAX_TRIES: Key = Key {
    name: "data.max_tries",
    default: Some("16"),
    rule: "an integer from 1 to 255",
    meaning: "Maximum number of endpoints that a session tries, including the first. 1 disables redispatch, so a \
        client fails if its endpoint is down but not yet marked down.",
};

pub(crate) const DATA_IDLE_TIMEOUT: Key = Key {
    name: "data.idle_timeout",
    default: Some("\"1h\""),
    rule: "a duration such as \"30s\" or \"1h\", from 1s to 7d",
    meaning: "Idle timeout of TCP sessions: a session is closed after this long without data in either direction.",
};

pub(crate) const DATA_HANDSHAKE_TIMEOUT: Key = Key {
    name: "data.handshake_timeout",
    default: Some("\"15s\""),
    rule: "a duration such as \"500ms\" or \"5s\", from 1ms to 10m",
    meaning: "Timeout for the ClientHello on a TLS listener, or for the whole handshake where TLS is terminated; a \
        policy can override it. It starts at the client's first byte, or after one second without data.",
};

pub(crate) const DATA_UDP_IDLE_TIMEOUT: Key = Key {
    name: "data.udp_idle_timeout",
    default: Some("\"60s\""),
    rule: "a duration such as \"30s\" or \"1h\", from 1s to 7d",
    meaning: "Idle timeout of UDP flows; a policy can override it. The pins of a failed node last 60s regardless of \
        this value, unless a policy sets udp.idleTimeout.",
};

pub(crate) const DATA_UDP_MAX_FLOWS: Key = Key {
    name: "data.udp_max_flows",
    default: Some("1048576"),
    rule: FLOWS,
    meaning: "Maximum number of UDP flows per listener; at the limit, an idle flow that has had its answer gives way to a new one. A policy \
        can override it.",
};

pub(crate) const DATA_UDP_MAX_FLOWS_PER_CLIENT: Key = Key {
    name: "data.udp_max_flows_per_client",
    default: Some("16384"),
    rule: FLOWS,
    meaning: "Maximum number of UDP flows per client (an IPv4 address or an IPv6 /64) and listener. A policy can \
        override it.",
};

pub(crate) const DATA_MAX_AFFINITY_ENTRIES: Key = Key {
    name: "data.max_affinity_entries",
    default: Some("1000000"),
    rule: FLOWS,
    meaning: "Maximum number of client-IP affinity entries on this node, about 150 bytes each. At the limit, the \
        namespace with the most entries without sessions loses the one that expires first.",
};

pub(crate) const DATA_DRIVER: Key = Key {
    name: "data.driver",
    default: Some("\"auto\""),
    rule: "\"auto\", \"io_uring\" or \"epoll\"",
    meaning: "I/O driver for datagrams and, on a busy thread, for new connections and session data. \"auto\" uses \
        io_uring if the kernel supports (Linux 6.1 or newer) and permits it, and epoll otherwise; `guideway \
        status` shows the driver and the reason. Lightly loaded threads, bulk transfers and terminated TLS \
        always use epoll.",
};

pub(crate) const BGP_BIRD_SOCKET: Key = Key {
    name: "bgp.bird_socket",
    default: Some("\"\""),
    rule: "an absolute path, or \"\" for none",
    meaning: "BIRD's control socket, usually /run/bird/bird.ctl. The node asks it which floating addresses are advertised.",
};

pub(crate) const BGP_FRR_SOCKET: Key = Key {
    name: "bgp.frr_socket",
    default: Some("\"\""),
    rule: "an absolute path, or \"\" for none",
    meaning: "The same for FRR: the VTY socket of bgpd, usually /run/frr/bgpd.vty. Set at most one of the two.",
};

pub(crate) const FAILOVER_PORT: Key = Key {
    name: "failover.port",
    default: Some("7446"),
    rule: "a port from 1 to 65535",
    meaning: "UDP port of the heartbeats that nodes broadcast on the interface of each Layer2 floating address or \
        send to each other for a hook's, and of the records by which they replicate forwarded flows. Use the same value on every node.",
};

pub(crate) const FAILOVER_INTERVAL: Key = Key {
    name: "failover.heartbeat_interval",
    default: Some("\"100ms\""),
    rule: "a duration such as \"100ms\", from 20ms to 300ms",
    meaning: "Interval between failover heartbeats. An address fails over after its owner misses three. Use the \
        same value on every node.",
};

pub(crate) const FAILOVER_HOOKS: Key = Key {
    name: "failover.hooks",
    default: Some("{}"),
    rule: "a table of names (lower-case letters, digits and '-') and absolute paths, such as \
        { provider = \"/usr/local/bin/move-address\" }",
    meaning: "Executables that an IPAddressPool with announce: Hook may name. The owner of an address runs one with the \
        address, the node's name and the epoch as arguments.",
};

pub(crate) const FAILOVER_HOOK_TIMEOUT: Key = Key {
    name: "failover.hook_timeout",
    default: Some("\"90s\""),
    rule: "a duration such as \"90s\", from 1s to 1h",
    meaning: "How long a hook may run before it is killed and retried. Allow more than the provider needs to move an address.",
};

pub(crate) const FAILOVER_HOOK_INTERVAL: Key = Key {
    name: "failover.hook_interval",
    default: Some("\"60s\""),
    rule: "a duration such as \"60s\", from 1s to 1h",
    meaning: "The longest wait before a successful hook runs again, to undo a late request of a previous owner.",
};

pub(crate) const ACME_HOOKS: Key = Key {
    name: "acme.hooks",
    default: Some("{}"),
    rule: "a table of names (lower-case letters, digits and '-') and absolute paths, such as \
        { provider = \"/usr/local/bin/acme-dns\" }",
    meaning: "Executables that an ACMEIssuer may name for DNS-01. The leader runs one with present or cleanup, the name of \
        the TXT record and its value as arguments. Use the same names on every node.",
};

pub(crate) const ACME_HOOK_TIMEOUT: Key = Key {
    name: "acme.hook_timeout",
    default: Some("\"2m\""),
    rule: "a duration such as \"2m\", from 1s to 1h",
    meaning: "How long an ACME hook may run before it is killed, which fails the order.",
};

pub(crate) const HTTP_PROXY_URL: Key = Key {
    name: "http_proxy.url",
    default: Some("\"\""),
    rule: "a URL such as \"http://proxy.example.com:3128\" or \"http://USER:PASSWORD@proxy.example.com:3128\", or \"\" for none",
    meaning: "The HTTP proxy through which the node reaches sign-in providers and ACME servers. HTTPS_PROXY is not read.",
};

pub(crate) const HTTP_PROXY_EXCEPT: Key = Key {
    name: "http_proxy.except",
    default: Some("[]"),
    rule: "a list of DNS names and CIDRs, such as [\"corp.example.com\", \"10.0.0.0/8\"]",
    meaning: "Servers that the node reaches without the proxy, besides loopback. A name covers those below it, and a CIDR \
        covers URLs that have an address as their host.",
};

pub(crate) const FORWARDING_MAX_FLOWS: Key = Key {
    name: "forwarding.max_flows",
    default: Some("262144"),
    rule: "an integer from 1024 to 16777216",
    meaning: "Maximum number of flows that the kernel forwards, and of their affinity entries. Every node holds those of \
        the whole cluster, so use the same value on all. The table takes 473 bytes a slot, and is allocated when it is \
        first needed. When it is full, new flows are dropped.",
};

pub(crate) const DNS_SERVERS: Key = Key {
    name: "dns.servers",
    default: Some("[]"),
    rule: "a list of at most 8 distinct ADDRESS:PORT entries",
    meaning: "DNS servers for resolving endpoint hostnames, in order: the next is queried only if the previous one \
        fails or does not respond within 5s. If empty, /etc/resolv.conf is used.",
};

pub(crate) const DNS_KEEP: Key = Key {
    name: "dns.keep",
    default: Some("\"60s\""),
    rule: "a duration such as \"60s\", from 1s to 1d",
    meaning: "For a name whose DNS responses are changing subsets, how long an address must be absent before this node votes \
        to remove it, or three times the TTL if that is longer. Otherwise the first response without it suffices.",
};

pub(crate) const ACCESS_LOG_TO: Key = Key {
    name: "access_log.to",
    default: Some("\"stdout\""),
    rule: "\"off\", \"stdout\" or the absolute path of a file",
    meaning: "Destination of the access log: one JSON line for each closed session. GUIDEWAY_DEFAULT_ACCESS_LOG \
        replaces the default; the systemd unit sets it to /var/log/guideway/access.log.",
};

pub(crate) const ACCESS_LOG_MAX_BYTES: Key = Key {
    name: "access_log.max_bytes",
    default: Some("\"128MiB\""),
    rule: AUDIT_MAX_BYTES.rule,
    meaning: "Size at which the access log's file is rotated to access.log.1. Lines are dropped while its file system \
        has less than twice store.free_space_mark free.",
};

pub(crate) const ACCESS_LOG_KEPT_FILES: Key = Key {
    name: "access_log.kept_files",
    default: Some("7"),
    rule: AUDIT_KEPT_FILES.rule,
    meaning: "Number of rotated access logs to keep; older ones are deleted.",
};

pub(crate) const ACCESS_LOG_OPEN_LINES: Key = Key {
    name: "access_log.open_lines",
    default: Some("false"),
    rule: "true or false",
    meaning: "Also log a line when a session opens.",
};

pub(crate) const LOG_LEVEL: Key = Key {
    name: "log.level",
    default: Some("\"info\""),
    rule: "a level (error, warn, info, debug, trace, off) or a list such as \"info,openraft=debug\"",
    meaning: "Level of the process log, which goes to standard error. Libraries log less unless they are named in \
        the list.",
};

pub(crate) const LOG_FORMAT: Key = Key {
    name: "log.format",
    default: Some("\"text\""),
    rule: "\"text\" or \"json\"",
    meaning: "Format of the process log.",
};

pub(crate) const START_WAIT: Key = Key {
    name: "start.wait",
    default: Some("\"10s\""),
    rule: "a duration such as \"10s\", from 0s to 10m",
    meaning: "How long a starting node waits for a leader before it serves its last known committed configuration.",
};

pub(crate) const SHUTDOWN_DEADLINE: Key = Key {
    name: "shutdown.deadline",
    default: Some("\"10s\""),
    rule: "a duration such as \"10s\", from 0s to 1h",
    meaning: "Graceful shutdown timeout: how long sessions may continue after SIGTERM before they are closed.",
};

pub(crate) const UPGRADE_DEADLINE: Key = Key {
    name: "upgrade.deadline",
    default: Some("\"1h\""),
    rule: "a duration such as \"1h\", from 0s to 168h",
    meaning: "How long TLS-terminated sessions may continue in this process after `guideway upgrade` before they are closed.",
};

pub(crate) const SNAPSHOT_LOG_BYTES: Key = Key {
    name: "store.snapshot_log_bytes",
    default: Some("\"64MiB\""),
    rule: "a size such as \"64MiB\", from 1MiB to 16GiB",
    meaning: "Maximum size of the Raft log. A snapshot is written and the log is compacted sooner if the log is larger than both 8 MiB and the last snapshot, and after hundreds of object changes, so that a restart does not replay them.",
};

pub(crate) const FREE_SPACE_MARK: Key = Key {
    name: "store.free_space_mark",
    default: Some("\"64MiB\""),
    rule: "a size such as \"64MiB\", from 0B to 1TiB",
    meaning: "Writes are rejected while the file system of data_dir has less free space than this; traffic is not \
        affected.",
};

/// All keys, in the order they are shown; those without a table first.
pub const ALL: &[&Key] = &[
    &NAME,
    &DATA_DIR,
    &PEER_LISTEN,
    &PEER_CERTIFICATE_LIFE,
    &RAFT_HEARTBEAT_INTERVAL,
    &RAFT_ELECTION_TIMEOUT,
    &RAFT_MAX_TIMEOUT_SCALE,
    &RAFT_LIVENESS_TIMEOUT,
    &RAFT_REQUEST_TIMEOUT,
    &API_LISTEN,
    &API_PLAIN_HTTP,
    &METRICS_LISTEN,
    &DATA_ADDRESS,
    &DATA_THREADS,
    &DATA_SOURCE_ADDRESSES,
    &DATA_CONNECT_TIMEOUT,
    &DATA_MAX_TRIES,
    &DATA_IDLE_TIMEOUT,
    &DATA_HANDSHAKE_TIMEOUT,
    &DATA_UDP_IDLE_TIMEOUT,
    &DATA_UDP_MAX_FLOWS,
    &DATA_UDP_MAX_FLOWS_PER_CLIENT,
    &DATA_MAX_AFFINITY_ENTRIES,
    &DATA_DRIVER,
    &FAILOVER_PORT,
    &FAILOVER_INTERVAL,
    &FAILOVER_HOOKS,
    &FAILOVER_HOOK_TIMEOUT,
    &FAILOVER_HOOK_INTERVAL,
    &ACME_HOOKS,
    &ACME_HOOK_TIMEOUT,
    &HTTP_PROXY_URL,
    &HTTP_PROXY_EXCEPT,
    &BGP_BIRD_SOCKET,
    &BGP_FRR_SOCKET,
    &FORWARDING_MAX_FLOWS,
    &DNS_SERVERS,
    &DNS_KEEP,
    &ACCESS_LOG_TO,
    &ACCESS_LOG_MAX_BYTES,
    &ACCESS_LOG_KEPT_FILES,
    &ACCESS_LOG_OPEN_LINES,
    &ACCESS_LOG_SYSLOG,
    &AUDIT_TO,
    &AUDIT_MAX_BYTES,
    &AUDIT_KEPT_FILES,
    &AUDIT_QUEUE,
    &AUDIT_TIMEOUT,
    &AUDIT_SYSLOG,
    &SYSLOG_FACILITY,
    &SYSLOG_QUEUE,
    &SYSLOG_CA_FILE,
    &SYSLOG_CERTIFICATE_FILE,
    &SYSLOG_KEY_FILE,
    &BACKUP_INTERVAL,
    &BACKUP_DIRECTORY,
    &BACKUP_KEPT_FILES,
    &LOG_LEVEL,
    &LOG_FORMAT,
    &START_WAIT,
    &SHUTDOWN_DEADLINE,
    &UPGRADE_DEADLINE,
    &SNAPSHOT_LOG_BYTES,
    &FREE_SPACE_MARK,
];

impl Key {
    /// Table and name within it.
    pub fn split(&self) -> (Option<&'static str>, &'static str) {
        match self.name.split_once('.') {
            Some((table, leaf)) => (Some(table), leaf),
            None => (None, self.name),
        }
    }
}

/// The key that `name` was probably meant to be.
pub fn nearest(name: &str) -> Option<&'static Key> {
    let leaf = name.rsplit('.').next().unwrap_or(name);
    ALL.iter()
        .copied()
        .map(|key| {
            let whole = edits(name, key.name);
            (whole.min(edits(leaf, key.split().1)), whole, key)
        })
        .filter(|(distance, _, _)| *distance <= 2 && distance * 2 <= leaf.len())
        .min_by_key(|(distance, whole, _)| (*distance, *whole))
        .map(|(_, _, key)| key)
}

/// Levenshtein distance in bytes.
fn edits(left: &str, right: &str) -> usize {
    let right = right.as_bytes();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (above, byte) in left.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = above + 1;
        for column in 0..right.len() {
            let replaced = diagonal + usize::from(right[column] != byte);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_key_gets_suggestion() {
        for (typed, meant) in [
            ("api.lisen", "api.listen"),
            ("idle_timeout", "data.idle_timeout"),
            ("access_log.open_line", "access_log.open_lines"),
            ("nmae", "name"),
        ] {
            assert_eq!(nearest(typed).map(|key| key.name), Some(meant), "{typed}");
        }
        assert_eq!(nearest("weather"), None);
        assert_eq!(nearest("foo"), None, "`to` is as near to anything short");
    }
}
