//! The field `check`.

use std::sync::LazyLock;

use guideway_resources::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, DnsActiveHealthCheck, GrpcActiveHealthCheck, HealthCheck,
    HttpActiveHealthCheck, PassiveHealthCheck, TlsActiveHealthCheck,
};
use guideway_resources::{Kind, fields};
use serde_json::json;

/// The values of `healthCheck.active.type` that need no settings. UDP needs a request to send.
static PLAIN: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut types = fields::values_of(Kind::Backend, "spec.healthCheck.active.type");
    types.retain(|name| name != "UDP");
    types
});

/// A health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// An active check of this type, with its defaults.
    Plain(ActiveHealthCheckType),
    Tls,
    HttpPath(String),
    /// HTTP over TLS to this path, without certificate verification.
    Https(String),
    GrpcService(String),
    DnsZone(String),
    Passive,
    Off,
}

pub(crate) fn parse(text: &str) -> Result<Check, String> {
    let (name, argument) = match text.split_once(':') {
        Some((name, argument)) => (name, Some(argument)),
        None => (text, None),
    };
    let check = match (name.to_ascii_lowercase().as_str(), argument) {
        ("http", Some(path)) if path.starts_with('/') && !path.starts_with("//") => {
            Some(Check::HttpPath(path.to_owned()))
        }
        ("https", Some(path)) if path.starts_with('/') && !path.starts_with("//") => {
            Some(Check::Https(path.to_owned()))
        }
        ("https", None) => Some(Check::Https("/".to_owned())),
        ("grpc", Some(service)) if !service.is_empty() => Some(Check::GrpcService(service.to_owned())),
        ("dns", Some(zone)) if !zone.is_empty() => Some(Check::DnsZone(zone.to_owned())),
        (_, Some(_)) => None,
        ("tls", None) => Some(Check::Tls),
        ("passive", None) => Some(Check::Passive),
        ("none", None) => Some(Check::Off),
        (name, None) => PLAIN
            .iter()
            .find(|known| known.eq_ignore_ascii_case(name))
            .and_then(|known| serde_json::from_value(json!(known)).ok())
            .map(Check::Plain),
    };
    let types = || PLAIN.join(", ").to_lowercase();
    check.ok_or_else(|| {
        format!(
            "must be {}, http:/PATH, https, https:/PATH, grpc:SERVICE, dns:ZONE, passive or none",
            types()
        )
    })
}

/// The text of a Backend's `healthCheck`; `None` for a check that the field cannot name.
pub(crate) fn shown(health: Option<&HealthCheck>) -> Option<String> {
    let Some(active) = health.and_then(|health| health.active.as_ref()) else {
        let is_passive = health.is_some_and(|health| health.passive.is_some());
        return Some(if is_passive { "passive" } else { "none" }.to_owned());
    };
    let name = match active.check_type {
        ActiveHealthCheckType::HTTP if active.tls.is_some() => "https".to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    let path = active.http.as_ref().and_then(|http| http.path.as_ref());
    let service = active.grpc.as_ref().and_then(|grpc| grpc.service.as_ref());
    let zone = active.dns.as_ref().and_then(|dns| dns.name.as_ref());
    let text = match path.or(service).or(zone) {
        Some(argument) => format!("{name}:{argument}"),
        None => name,
    };
    parse(&text).is_ok().then_some(text)
}

impl Check {
    /// The settings that servers need for the check, and how to keep the probes out of their logs.
    pub(crate) fn advice(&self, needs_login: bool) -> &'static [&'static str] {
        const PGBOUNCER: &str = "PgBouncer logs every probe. To stop that, set in pgbouncer.ini: log_connections = 0, log_disconnections = 0";
        match self {
            Check::Plain(ActiveHealthCheckType::PostgreSQL) if needs_login => &[PGBOUNCER],
            Check::Plain(ActiveHealthCheckType::PostgreSQL) => &[
                "The check begins a login as `guideway`, which is not logged if pg_hba.conf asks the nodes for a password.",
                "If it trusts them, run on the server: CREATE ROLE guideway LOGIN;",
                PGBOUNCER,
            ],
            Check::Plain(ActiveHealthCheckType::MySQL) if needs_login => {
                &["A replica must have read_only = ON, or the check takes it for a primary."]
            }
            Check::Plain(ActiveHealthCheckType::MySQL) => &[
                "The check logs in as `guideway`. To keep that out of the server's log, run there: CREATE USER guideway@'%';",
                "With require_secure_transport, run on MariaDB instead: SET GLOBAL log_warnings = 1;",
            ],
            Check::Plain(ActiveHealthCheckType::Redis) if needs_login => {
                &["The check's user must be allowed to run PING: ACL SETUSER USER +ping"]
            }
            Check::Plain(ActiveHealthCheckType::Redis) => &[
                "A server that asks for a password passes the check even while it loads its data. Give the check a login with --check-secret.",
            ],
            Check::Plain(ActiveHealthCheckType::MQTT) => {
                &["Mosquitto logs every probe. To stop that, add to mosquitto.conf: connection_messages false"]
            }
            Check::Plain(ActiveHealthCheckType::NTP) => &[
                "Each node probes every two seconds. Exempt the nodes from rate limits: `limited` in ntpd, `ratelimit` in chrony.",
            ],
            _ => &[],
        }
    }

    /// `healthCheck` of a Backend. A TLS or HTTPS check sends the first of `hostnames` that is no wildcard.
    pub(crate) fn health_check(&self, hostnames: &[String]) -> Option<HealthCheck> {
        let passive = (*self == Check::Passive).then(PassiveHealthCheck::default);
        (*self != Check::Off).then(|| HealthCheck {
            active: self.probe(hostnames),
            passive,
            ..HealthCheck::default()
        })
    }

    fn probe(&self, hostnames: &[String]) -> Option<ActiveHealthCheck> {
        let tls = TlsActiveHealthCheck {
            hostname: hostnames.iter().find(|name| !name.starts_with('*')).cloned(),
            ..TlsActiveHealthCheck::default()
        };
        let mut probe = ActiveHealthCheck::default();
        match self {
            Check::Off | Check::Passive => return None,
            Check::Plain(check_type) => probe.check_type = *check_type,
            Check::HttpPath(path) | Check::Https(path) => {
                probe.check_type = ActiveHealthCheckType::HTTP;
                probe.http = Some(HttpActiveHealthCheck {
                    path: Some(path.clone()),
                    ..HttpActiveHealthCheck::default()
                });
                probe.tls = matches!(self, Check::Https(_)).then_some(tls);
            }
            Check::DnsZone(zone) => {
                probe.check_type = ActiveHealthCheckType::DNS;
                probe.dns = Some(DnsActiveHealthCheck {
                    name: Some(zone.clone()),
                });
            }
            Check::GrpcService(service) => {
                probe.check_type = ActiveHealthCheckType::GRPC;
                probe.grpc = Some(GrpcActiveHealthCheck {
                    service: Some(service.clone()),
                    authority: None,
                });
            }
            Check::Tls => {
                probe.check_type = ActiveHealthCheckType::TLS;
                probe.tls = tls.hostname.is_some().then_some(tls);
            }
        }
        Some(probe)
    }
}
