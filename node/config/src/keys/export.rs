//! The keys of syslog and of scheduled backups.

use super::Key;

const COLLECTOR: &str =
    "udp://, tcp:// or tls:// and HOST[:PORT], such as \"tls://logs.example.com:6514\", or \"\" for none";
const OPTIONAL_PATH: &str = "an absolute path, or \"\" for none";

pub(crate) const ACCESS_LOG_SYSLOG: Key = Key {
    name: "access_log.syslog",
    default: Some("\"\""),
    rule: COLLECTOR,
    meaning: "Syslog collector that gets every line of the access log, even if access_log.to is \"off\".",
};

pub(crate) const AUDIT_SYSLOG: Key = Key {
    name: "audit.syslog",
    default: Some("\"\""),
    rule: COLLECTOR,
    meaning: "Syslog collector that gets a copy of every line of the audit log.",
};

pub(crate) const SYSLOG_FACILITY: Key = Key {
    name: "syslog.facility",
    default: Some("\"local0\""),
    rule: "\"local0\" to \"local7\", \"daemon\", \"user\", \"auth\" or \"authpriv\"",
    meaning: "Facility of syslog messages.",
};

pub(crate) const SYSLOG_QUEUE: Key = Key {
    name: "syslog.queue",
    default: Some("16384"),
    rule: "an integer from 1 to 1000000",
    meaning: "Maximum number of messages of each log that wait for a slow or unreachable collector, about 500 bytes \
        each. Further ones are dropped and counted.",
};

pub const SYSLOG_CA_FILE: Key = Key {
    name: "syslog.ca_file",
    default: Some("\"\""),
    rule: OPTIONAL_PATH,
    meaning: "PEM file with the CAs that tls:// collectors are verified against, in place of the system's.",
};

pub const SYSLOG_CERTIFICATE_FILE: Key = Key {
    name: "syslog.certificate_file",
    default: Some("\"\""),
    rule: OPTIONAL_PATH,
    meaning: "PEM file with the client certificate for tls:// collectors, and its chain.",
};

pub const SYSLOG_KEY_FILE: Key = Key {
    name: "syslog.key_file",
    default: Some("\"\""),
    rule: OPTIONAL_PATH,
    meaning: "PEM file with the private key of syslog.certificate_file.",
};

pub(crate) const BACKUP_INTERVAL: Key = Key {
    name: "backup.interval",
    default: Some("\"off\""),
    rule: "\"off\", or a duration such as \"1h\", from 1s to 30d",
    meaning: "Interval at which this node writes a backup of the cluster to backup.directory. Under the systemd unit, \
        which provides that directory, the default is \"1d\".",
};

pub(crate) const BACKUP_DIRECTORY: Key = Key {
    name: "backup.directory",
    default: Some("\"/var/lib/guideway-backups\""),
    rule: "an absolute path",
    meaning: "Directory of scheduled backups. Nodes can share one. The systemd unit provides the default.",
};

pub(crate) const BACKUP_KEPT_FILES: Key = Key {
    name: "backup.kept_files",
    default: Some("48"),
    rule: "an integer from 1 to 10000",
    meaning: "Number of this node's scheduled backups to keep; older ones are deleted after a successful backup.",
};
