//! Syslog settings.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;

use rustls_pki_types::ServerName;
use toml::de::DeValue;

use super::reader::Reader;
use super::{AuditTarget, Config, keys, value};

/// The facilities of RFC 5424, 6.2.1, that suit a daemon, by their usual names.
const FACILITIES: [(&str, u8); 12] = [
    ("user", 1),
    ("daemon", 3),
    ("auth", 4),
    ("authpriv", 10),
    ("local0", 16),
    ("local1", 17),
    ("local2", 18),
    ("local3", 19),
    ("local4", 20),
    ("local5", 21),
    ("local6", 22),
    ("local7", 23),
];

/// Settings that the logs sent to syslog share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Syslog {
    /// The facility's numerical code.
    pub facility: u8,
    /// Maximum queued messages of each log.
    pub queue: u32,
    /// The CAs that TLS collectors are verified against; `None` for the system's.
    pub ca_file: Option<PathBuf>,
    /// The files of the client certificate and of its key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
}

/// A syslog collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyslogCollector {
    /// How messages travel.
    pub transport: SyslogTransport,
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    /// The collector's port.
    pub port: u16,
}

/// A transport mapping of syslog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogTransport {
    /// One message per datagram (RFC 5426).
    Udp,
    /// Octet counting (RFC 6587).
    Tcp,
    /// Octet counting within TLS (RFC 5425).
    Tls,
}

impl SyslogTransport {
    fn scheme(self) -> &'static str {
        match self {
            SyslogTransport::Udp => "udp",
            SyslogTransport::Tcp => "tcp",
            SyslogTransport::Tls => "tls",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            SyslogTransport::Udp | SyslogTransport::Tcp => 514,
            SyslogTransport::Tls => 6514,
        }
    }
}

impl SyslogCollector {
    /// Parses `SCHEME://HOST[:PORT]`.
    fn parse(url: &str) -> Option<SyslogCollector> {
        let (scheme, authority) = url.split_once("://")?;
        let transports = [SyslogTransport::Udp, SyslogTransport::Tcp, SyslogTransport::Tls];
        let transport = transports.into_iter().find(|transport| transport.scheme() == scheme)?;
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => rest
                .split_once(']')
                .filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
            None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
        };
        let port = match port {
            "" => transport.default_port(),
            _ => port.strip_prefix(':')?.parse::<u16>().ok().filter(|port| *port != 0)?,
        };
        ServerName::try_from(host).is_ok().then(|| SyslogCollector {
            transport,
            host: host.to_owned(),
            port,
        })
    }
}

impl fmt::Display for SyslogCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, host, port) = (self.transport.scheme(), &self.host, self.port);
        if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}")
        } else {
            write!(f, "{scheme}://{host}:{port}")
        }
    }
}

impl Syslog {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Syslog> {
        let facility = reader.read(&keys::SYSLOG_FACILITY, facility);
        let queue = reader.read(&keys::SYSLOG_QUEUE, value::queue_length);
        let ca_file = reader.read(&keys::SYSLOG_CA_FILE, value::optional_path);
        let certificate = reader.read(&keys::SYSLOG_CERTIFICATE_FILE, value::optional_path);
        let key = reader.read(&keys::SYSLOG_KEY_FILE, value::optional_path);
        let (certificate, key) = (certificate?, key?);
        if certificate.is_some() != key.is_some() {
            let problem = "must be set together with syslog.certificate_file; set both or neither";
            reader.invalid(&keys::SYSLOG_KEY_FILE, problem.to_owned());
        }
        Some(Syslog {
            facility: facility?,
            queue: queue?,
            ca_file: ca_file?,
            client_certificate: certificate.zip(key),
        })
    }
}

pub(super) fn collector(value: &DeValue<'_>) -> Option<Option<SyslogCollector>> {
    match value.as_str()? {
        "" => Some(None),
        url => SyslogCollector::parse(url).map(Some),
    }
}

fn facility(value: &DeValue<'_>) -> Option<u8> {
    let name = value.as_str()?;
    let found = FACILITIES.into_iter().find(|(known, _)| *known == name);
    found.map(|(_, code)| code)
}

/// Refuses settings that would have no effect.
pub(super) fn refuse_unused(reader: &mut Reader<'_>, config: &Config) {
    if config.audit.syslog.is_some() && config.audit.target == AuditTarget::Off {
        let problem = "sends a copy of the audit log, but audit.to is \"off\"; give audit.to a file";
        reader.invalid(&keys::AUDIT_SYSLOG, problem.to_owned());
    }
    let mut collectors = config.access_log.syslog.iter().chain(&config.audit.syslog);
    let uses_tls = collectors.any(|collector| collector.transport == SyslogTransport::Tls);
    let Syslog {
        ca_file,
        client_certificate,
        ..
    } = &config.syslog;
    for (key, is_set) in [
        (&keys::SYSLOG_CA_FILE, ca_file.is_some()),
        (&keys::SYSLOG_CERTIFICATE_FILE, client_certificate.is_some()),
    ] {
        if is_set && !uses_tls {
            let problem = "is only for TLS; use tls:// in access_log.syslog or audit.syslog, or remove it";
            reader.invalid(key, problem.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_urls() {
        for (url, expected) in [
            ("udp://192.0.2.1", Some("udp://192.0.2.1:514")),
            ("tcp://logs.example.com:601", Some("tcp://logs.example.com:601")),
            ("tls://[2001:db8::1]", Some("tls://[2001:db8::1]:6514")),
            ("tls://2001:db8::1", None),
            ("tls://[logs]:1", None),
            ("logs.example.com:514", None),
            ("http://logs", None),
            ("tcp://", None),
            ("tcp://logs:0", None),
            ("tcp://logs:514/path", None),
            ("tcp://user@logs", None),
        ] {
            let found = SyslogCollector::parse(url).map(|collector| collector.to_string());
            assert_eq!(found.as_deref(), expected, "{url}");
        }
    }
}
