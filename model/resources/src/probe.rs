//! Health check settings, in the form that nodes run.

mod database;
mod effect;
mod options;
mod step;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::settings::ProxyVersion;

pub use self::database::{DatabaseProbe, DatabaseRole, Engine};
pub use self::effect::Exclusion;
pub use self::options::{AgentProbe, CheckOptions, SecretScope};
pub use self::step::{Data, Expectation, Pattern, SecretKey, Step};

/// A health check definition, identified by value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// Probe interval in steady state, in milliseconds; at least 1.
    pub interval_ms: u64,
    /// How long one probe may take, in milliseconds; at least 1.
    pub timeout_ms: u64,
    /// Consecutive failures that mark the endpoint down; at least 1.
    pub unhealthy_threshold: u32,
    /// Consecutive successes that mark the endpoint up; at least 1.
    pub healthy_threshold: u32,
    /// Overrides the endpoint's address for probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// Overrides the endpoint's port for probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The PROXY header to send first, for endpoints that require one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyVersion>,
    /// The probe to run.
    pub probe: Probe,
    /// Further settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: CheckOptions,
}

impl Check {
    /// The check of an endpoint that has only passive checks.
    pub fn passive() -> Check {
        Check {
            interval_ms: 1,
            timeout_ms: 1,
            unhealthy_threshold: 1,
            healthy_threshold: 1,
            address: None,
            port: None,
            proxy: None,
            probe: Probe::Sessions,
            options: CheckOptions::default(),
        }
    }

    /// The type of the check in the API and in messages.
    pub fn type_name(&self) -> &'static str {
        match &self.probe {
            Probe::Http(_) if self.options.tls.is_some() => "HTTPS",
            probe => probe.as_str(),
        }
    }

    /// The name of the Secret that the probe logs in with.
    pub fn login_secret(&self) -> Option<&String> {
        match &self.probe {
            Probe::Database(database) => database.secret.as_ref(),
            _ => None,
        }
    }

    /// Whether the probe passes as soon as its connection is established. The server process never sees such a probe.
    pub fn is_only_handshake(&self) -> bool {
        matches!(&self.probe, Probe::Tcp(exchanges) if exchanges.is_empty())
            && self.proxy.is_none()
            && self.options.tls.is_none()
            && self.options.secrets.is_none()
    }

    /// The Secret keys whose values the probe sends.
    pub fn secret_keys(&self) -> Vec<&SecretKey> {
        match &self.probe {
            Probe::Http(http) => {
                let values = http.headers.iter().map(|(_, value)| value).chain(&http.request_body);
                values.filter_map(Data::secret_key).collect()
            }
            Probe::Steps(steps) => {
                let sent = steps.iter().filter_map(|step| match step {
                    Step::Send(data) => data.secret_key(),
                    Step::Connect { .. } | Step::Expect(_) => None,
                });
                sent.collect()
            }
            Probe::Tcp(_)
            | Probe::Udp(_)
            | Probe::Dns(_)
            | Probe::Quic
            | Probe::Ntp
            | Probe::Tls(_)
            | Probe::MySql
            | Probe::Galera
            | Probe::Database(_)
            | Probe::Mqtt
            | Probe::Smtp
            | Probe::Sessions
            | Probe::Grpc(_)
            | Probe::Agent => Vec::new(),
        }
    }
}

/// The type and parameters of a probe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Probe {
    /// Connects by TCP and runs the send/expect steps, if any.
    Tcp(Vec<Exchange>),
    /// Sends an HTTP/1.1 request.
    Http(HttpProbe),
    /// Sends a datagram and waits for one.
    Udp(Exchange),
    /// Sends a DNS query over UDP (RFC 1035).
    Dns(DnsProbe),
    /// Makes a TLS handshake.
    Tls(TlsProbe),
    /// Attempts a MySQL or MariaDB login. The user need not exist: a denied login passes.
    MySql,
    /// No probe and no votes: each node uses only passive checks (see [`Passive`]).
    Sessions,
    /// Runs a sequence of connect, send and expect steps over TCP.
    Steps(Vec<Step>),
    /// Calls `grpc.health.v1.Health/Check`.
    Grpc(GrpcProbe),
    /// No probe: only the agent decides (see [`AgentProbe`]).
    Agent,
    /// Elicits a QUIC Version Negotiation packet (RFC 9000, 6).
    Quic,
    /// Logs in to a Galera server, and asks for its state.
    Galera,
    /// Asks an NTP server for the time (RFC 5905).
    Ntp,
    /// Logs in to a database, and runs a query.
    Database(DatabaseProbe),
    /// Sends an MQTT broker a CONNECT.
    Mqtt,
    /// Reads an SMTP server's greeting, and sends `QUIT`.
    Smtp,
}

impl Probe {
    /// The label in metrics.
    pub fn as_str(&self) -> &'static str {
        match self {
            Probe::Tcp(_) | Probe::Steps(_) => "TCP",
            Probe::Grpc(_) => "GRPC",
            Probe::Agent => "Agent",
            Probe::Http(_) => "HTTP",
            Probe::Udp(_) => "UDP",
            Probe::Dns(_) => "DNS",
            Probe::Quic => "QUIC",
            Probe::Ntp => "NTP",
            Probe::Tls(_) => "TLS",
            Probe::MySql => "MySQL",
            Probe::Galera => "Galera",
            Probe::Database(database) => match database.engine {
                Engine::PostgreSql => "PostgreSQL",
                Engine::MySql => "MySQL",
                Engine::Galera => "Galera",
                Engine::Redis => "Redis",
            },
            Probe::Mqtt => "MQTT",
            Probe::Smtp => "SMTP",
            Probe::Sessions => "Passive",
        }
    }
}

/// One send/expect step.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exchange {
    /// The payload to send; may be empty.
    pub send: Vec<u8>,
    /// The response must contain one of these. If empty, no response is required.
    pub expect: Vec<Vec<u8>>,
}

/// A DNS query. Any response other than a server failure passes, including NXDOMAIN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DnsProbe {
    /// The query name; empty for the root.
    pub name: String,
}

/// A call of the gRPC health checking protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrpcProbe {
    /// The service to ask about; empty for the whole server.
    pub service: String,
    /// The `:authority`; defaults to the TLS server name, or else the probed address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
}

/// An HTTP/1.1 request and its expected response.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpProbe {
    /// Such as `GET`.
    pub method: String,
    /// Such as `/primary`.
    pub path: String,
    /// The `Host` header; defaults to the probed address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Expected status codes, ascending.
    pub statuses: Vec<u16>,
    /// A required substring of the body; may be empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub body: Vec<u8>,
    /// Further request headers, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, Data)>,
    /// The request's body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_body: Option<Data>,
    /// Further conditions on the response's body.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expect: Vec<Expectation>,
    /// The MD5 digest of the response's body, in lower-case hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
}

/// A TLS handshake and its certificate verification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsProbe {
    /// The name for SNI and certificate verification; defaults to the probed address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The trusted CAs.
    pub trust: Trust,
}

/// The trust anchors for certificate verification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// Skip verification.
    Anyone,
    /// The system trust store.
    System,
    /// These CA certificates, in DER.
    Authorities(Vec<Vec<u8>>),
}

/// A health-check target: one endpoint with one check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckTarget {
    /// The endpoint.
    pub endpoint: SocketAddr,
    /// The check.
    pub check: Arc<Check>,
}

impl CheckTarget {
    /// The address to probe.
    pub fn target(&self) -> SocketAddr {
        let ip = self.check.address.unwrap_or(self.endpoint.ip());
        SocketAddr::new(ip, self.check.port.unwrap_or(self.endpoint.port()))
    }

    /// The address of the endpoint's agent, if it has one.
    pub fn agent_target(&self) -> Option<SocketAddr> {
        let agent = self.check.options.agent.as_ref()?;
        Some(SocketAddr::new(agent.address.unwrap_or(self.endpoint.ip()), agent.port))
    }

    /// Every address to which the check opens TCP connections.
    pub fn tcp_targets(&self) -> Vec<SocketAddr> {
        let target = self.target();
        let mut targets = match &self.check.probe {
            Probe::Udp(_) | Probe::Dns(_) | Probe::Quic | Probe::Ntp | Probe::Sessions | Probe::Agent => Vec::new(),
            Probe::Tcp(_)
            | Probe::Http(_)
            | Probe::Tls(_)
            | Probe::MySql
            | Probe::Galera
            | Probe::Database(_)
            | Probe::Mqtt
            | Probe::Smtp
            | Probe::Grpc(_) => {
                vec![target]
            }
            Probe::Steps(steps) => {
                let ports = steps.iter().filter_map(|step| match step {
                    Step::Connect { port, .. } => Some(port.unwrap_or(target.port())),
                    Step::Send(_) | Step::Expect(_) => None,
                });
                ports.map(|port| SocketAddr::new(target.ip(), port)).collect()
            }
        };
        targets.extend(self.agent_target());
        targets
    }
}

/// When and for how long a node ejects an endpoint whose sessions fail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Passive {
    /// Consecutive failures that eject the endpoint; at least 1.
    pub consecutive: u32,
    /// Percentage of failed attempts within `window` that ejects the endpoint; `None` disables this.
    pub failure_percent: Option<u8>,
    /// The measurement window for `failure_percent`.
    pub window: Duration,
    /// Base ejection time. It doubles with each ejection that follows shortly after the last.
    pub ejection: Duration,
    /// Maximum ejection time.
    pub longest_ejection: Duration,
    /// Maximum percentage of a backendRef's endpoints that may be ejected, counting those that are DOWN.
    pub most_percent: u8,
    /// Whether only failed connects count.
    pub ignores_resets: bool,
    /// Whether no object asks for it: a UDP route without any health check has it.
    pub is_implicit: bool,
}
