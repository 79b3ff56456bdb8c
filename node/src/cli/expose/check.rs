//! The `--check` flag of `guideway expose`.

use serde_json::{Value, json};

/// Values of `healthCheck.active.type` that need no settings.
const PLAIN: [&str; 8] = ["TCP", "HTTP", "DNS", "PostgreSQL", "MySQL", "Redis", "MQTT", "SMTP"];

/// A health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// An active check of this type, with its defaults.
    Plain(&'static str),
    Tls,
    HttpPath(String),
    DnsZone(String),
    Passive,
    Off,
    /// The fields of `healthCheck` that an earlier run has set.
    Stored(Value),
}

pub(super) fn parse(text: &str) -> Result<Check, String> {
    let (name, argument) = match text.split_once(':') {
        Some((name, argument)) => (name, Some(argument)),
        None => (text, None),
    };
    let check = match (name.to_ascii_lowercase().as_str(), argument) {
        ("http", Some(path)) if path.starts_with('/') && !path.starts_with("//") => {
            Some(Check::HttpPath(path.to_owned()))
        }
        ("dns", Some(zone)) if !zone.is_empty() => Some(Check::DnsZone(zone.to_owned())),
        (_, Some(_)) => None,
        ("tls", None) => Some(Check::Tls),
        ("passive", None) => Some(Check::Passive),
        ("none", None) => Some(Check::Off),
        (name, None) => PLAIN
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(name))
            .map(Check::Plain),
    };
    let rule =
        "must be tcp, tls, http, http:/PATH, dns, dns:ZONE, postgresql, mysql, redis, mqtt, smtp, passive or none";
    check.ok_or_else(|| rule.to_owned())
}

impl Check {
    /// `healthCheck` of a Backend. A TLS check sends the first of `hostnames` that is no wildcard.
    pub(super) fn manifest(&self, hostnames: &[String]) -> Option<Value> {
        let active = match self {
            Check::Off => return None,
            Check::Stored(fields) => return Some(fields.clone()),
            Check::Passive => return Some(json!({ "passive": {} })),
            Check::Plain(name) => json!({ "type": name }),
            Check::HttpPath(path) => json!({ "type": "HTTP", "http": { "path": path } }),
            Check::DnsZone(zone) => json!({ "type": "DNS", "dns": { "name": zone } }),
            Check::Tls => match hostnames.iter().find(|name| !name.starts_with('*')) {
                Some(hostname) => json!({ "type": "TLS", "tls": { "hostname": hostname } }),
                None => json!({ "type": "TLS" }),
            },
        };
        Some(json!({ "active": active }))
    }
}
