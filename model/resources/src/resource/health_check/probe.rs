//! The probe types of active health checks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::http::HttpActiveHealthCheck;
use super::preset;
use super::step::{self, HealthCheckStep, check_binary};
use crate::meta::is_default;
use crate::probe::{DnsProbe, Engine, Exchange, GrpcProbe, Probe, TlsProbe, Trust};
use crate::resource::{ActiveHealthCheck, BackendTlsValidation, Blob, HealthCheckProxyProtocol};
use crate::validation::{FieldErrors, ShownVariant};
use crate::{format, pem};

/// Type of a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ActiveHealthCheckType {
    /// A TCP connect, with the optional exchange in `tcp`.
    #[default]
    TCP,
    /// An HTTP/1.1 request, configured in `http`.
    HTTP,
    /// A datagram and its reply, configured in `udp`.
    UDP,
    /// A DNS query over UDP, configured in `dns`.
    DNS,
    /// PostgreSQL and PgBouncer: a login and a query. Without `secretRef` and `role`, a denied login passes; a server that is starting
    /// or shutting down fails, and one that is out of connections keeps its status.
    PostgreSQL,
    /// Redis and compatible servers: `PING`, which the user must be allowed to run. Without `secretRef` and `role`, a request for a
    /// password passes; a server that is loading its data fails.
    Redis,
    /// MQTT 3.1.1: a CONNECT with an empty client ID. A refusal passes, except "server unavailable".
    MQTT,
    /// SMTP: the greeting, and `QUIT`.
    SMTP,
    /// A TLS handshake, configured in `tls`.
    TLS,
    /// MySQL and MariaDB: a login and a query. Without `secretRef` and `role`, a denied login passes.
    MySQL,
    /// The gRPC health checking protocol, configured in `grpc`.
    GRPC,
    /// A QUIC packet of a reserved version. A Version Negotiation packet that offers version 1 or 2 passes.
    QUIC,
    /// A Galera server: a login, and a query of its state. Only `Synced` passes.
    Galera,
    /// An NTP request. A server whose clock is not synchronized fails.
    NTP,
}

/// A call of `grpc.health.v1.Health/Check`, which must return `SERVING`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GrpcActiveHealthCheck {
    /// The service to ask about. Default: the whole server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub service: Option<String>,
    /// The `:authority` header. Default: `tls.hostname`, or else the probed address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub authority: Option<String>,
}

/// The client certificate of probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthCheckCertificate {
    /// Name of a Secret of type `kubernetes.io/tls` in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The login of a database check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthCheckSecret {
    /// Name of a Secret of type `guideway.dev/health-check` in the same namespace, with the keys `username`, `password` and optionally
    /// `database`.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The exchange of a TCP probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpActiveHealthCheck {
    /// Payload to send after connecting. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send: Option<HealthCheckPayload>,
    /// Payload that the first 64 KiB of the response must contain. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive: Option<HealthCheckPayload>,
    /// A sequence of steps, in place of `send` and `receive`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub steps: Vec<HealthCheckStep>,
}

/// The datagram of a UDP probe and its expected reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpActiveHealthCheck {
    /// Payload to send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send: Option<HealthCheckPayload>,
    /// Payload that the reply must contain. Default: any reply passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive: Option<HealthCheckPayload>,
}

/// A TLS handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsActiveHealthCheck {
    /// Server name to send (SNI). Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub hostname: Option<String>,
    /// CA certificates in PEM. One of them must have signed the endpoint's certificate, which must match `hostname`, or without
    /// one the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16384))]
    pub ca_certificates: Option<String>,
    /// `System` to use the node's system trust store instead.
    #[serde(rename = "wellKnownCACertificates", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub well_known_ca_certificates: Option<String>,
    /// The certificate to present if the endpoint asks for one. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate_ref: Option<HealthCheckCertificate>,
}

/// A DNS probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DnsActiveHealthCheck {
    /// The name whose SOA record is queried. Default: the root.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub name: Option<String>,
}

/// A payload, as text or in base64.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckPayload {
    /// Encoding of the payload.
    #[serde(rename = "type")]
    pub payload_type: HealthCheckPayloadType,
    /// The payload, with type Text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub text: Option<String>,
    /// The payload in base64, with type Binary.
    #[serde(skip_serializing_if = "is_default")]
    pub binary: Option<Blob>,
}

/// Encoding of a payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HealthCheckPayloadType {
    /// As text.
    #[default]
    Text,
    /// In base64.
    Binary,
}

impl ActiveHealthCheck {
    /// The probe that nodes run.
    pub(super) fn probe(&self) -> Probe {
        match self.check_type {
            ActiveHealthCheckType::TCP => match &self.tcp {
                Some(tcp) if !tcp.steps.is_empty() => Probe::Steps(step::steps(&tcp.steps, self.tls.is_some())),
                tcp => Probe::Tcp(tcp.iter().map(TcpActiveHealthCheck::exchange).collect()),
            },
            ActiveHealthCheckType::GRPC => {
                let grpc = self.grpc.clone().unwrap_or_default();
                Probe::Grpc(GrpcProbe {
                    service: grpc.service.unwrap_or_default(),
                    authority: grpc.authority,
                })
            }
            ActiveHealthCheckType::HTTP => {
                let http = self.http.as_ref();
                Probe::Http(http.map_or_else(
                    || HttpActiveHealthCheck::default().probe(),
                    HttpActiveHealthCheck::probe,
                ))
            }
            ActiveHealthCheckType::UDP => {
                let udp = self.udp.as_ref();
                Probe::Udp(exchange(
                    udp.and_then(|udp| udp.send.as_ref()),
                    udp.and_then(|udp| udp.receive.as_ref()),
                ))
            }
            ActiveHealthCheckType::DNS => Probe::Dns(DnsProbe {
                name: self.dns.as_ref().and_then(|dns| dns.name.clone()).unwrap_or_default(),
            }),
            ActiveHealthCheckType::PostgreSQL => Probe::Tcp(preset::postgresql()),
            ActiveHealthCheckType::Redis => Probe::Tcp(preset::redis()),
            ActiveHealthCheckType::MQTT => Probe::Tcp(preset::mqtt()),
            ActiveHealthCheckType::SMTP => Probe::Tcp(preset::smtp()),
            ActiveHealthCheckType::TLS => Probe::Tls(self.tls.clone().unwrap_or_default().probe()),
            ActiveHealthCheckType::MySQL => Probe::MySql,
            ActiveHealthCheckType::QUIC => Probe::Quic,
            ActiveHealthCheckType::Galera => Probe::Galera,
            ActiveHealthCheckType::NTP => Probe::Ntp,
        }
    }

    /// Validates the settings of the probe's type, and rejects those of other types.
    pub(super) fn check_probe(&self, path: &str, errors: &mut FieldErrors) {
        for (field, present, needed) in [
            ("http", self.http.is_some(), ActiveHealthCheckType::HTTP),
            ("tcp", self.tcp.is_some(), ActiveHealthCheckType::TCP),
            ("udp", self.udp.is_some(), ActiveHealthCheckType::UDP),
            ("grpc", self.grpc.is_some(), ActiveHealthCheckType::GRPC),
            ("dns", self.dns.is_some(), ActiveHealthCheckType::DNS),
        ] {
            if present && self.check_type != needed {
                errors.forbidden(
                    format!("{path}.{field}"),
                    format_args!(
                        "must only be set with type {}, the type is {}",
                        ShownVariant(needed),
                        ShownVariant(self.check_type)
                    ),
                );
            }
        }
        if let Some(tcp) = &self.tcp {
            tcp.check(&format!("{path}.tcp"), errors);
        }
        if let Some(udp) = &self.udp {
            check_payload(udp.send.as_ref(), &format!("{path}.udp.send"), errors);
            check_payload(udp.receive.as_ref(), &format!("{path}.udp.receive"), errors);
        }
        if self.check_type == ActiveHealthCheckType::UDP && self.udp.as_ref().is_none_or(|udp| udp.send.is_none()) {
            errors.required(
                format!("{path}.udp.send"),
                "must be set with type UDP: the probe needs a datagram to send",
            );
        }
        if let Some(name) = self.dns.as_ref().and_then(|dns| dns.name.as_deref())
            && !format::labels_fit(name)
        {
            errors.invalid_text(
                format!("{path}.dns.name"),
                name,
                "must have at most 63 characters between dots (RFC 1123)",
            );
        }
        if let Some(http) = &self.http {
            http.check(&format!("{path}.http"), errors);
        }
        if let Some(tls) = &self.tls {
            tls.check(&format!("{path}.tls"), errors);
        }
        if let Some(authority) = self.grpc.as_ref().and_then(|grpc| grpc.authority.as_deref())
            && !authority.bytes().all(|byte| byte.is_ascii_graphic())
        {
            let rule = "must have visible ASCII characters only (RFC 9110, 7.2)";
            errors.invalid_text(format!("{path}.grpc.authority"), authority, rule);
        }
        self.check_login(path, errors);
        self.check_transport(path, errors);
    }

    fn check_login(&self, path: &str, errors: &mut FieldErrors) {
        let (engine, shown) = (self.check_type.engine(), ShownVariant(self.check_type));
        if self.secret_ref.is_some() && engine.is_none() {
            errors.forbidden(
                format!("{path}.secretRef"),
                format_args!("must only be set with type PostgreSQL, MySQL, Galera or Redis, the type is {shown}"),
            );
        }
        if self.role.is_some() && engine.is_none_or(|engine| engine == Engine::Galera) {
            errors.forbidden(
                format!("{path}.role"),
                format_args!("must only be set with type PostgreSQL, MySQL or Redis, the type is {shown}"),
            );
        }
    }

    /// Rejects TLS and PROXY settings that the probe's protocol cannot use.
    fn check_transport(&self, path: &str, errors: &mut FieldErrors) {
        use ActiveHealthCheckType::{DNS, MySQL, NTP, PostgreSQL, QUIC, UDP};
        let shown = ShownVariant(self.check_type);
        let lacks_login = matches!(self.check_type, PostgreSQL | MySQL) && self.secret_ref.is_none();
        if self.tls.is_some() && (lacks_login || matches!(self.check_type, UDP | DNS | NTP | QUIC)) {
            errors.forbidden(
                format!("{path}.tls"),
                format_args!(
                    "must only be set with type TLS, TCP, HTTP, GRPC, Redis, MQTT, SMTP or Galera, or with secretRef, the type is {shown}"
                ),
            );
        }
        if self.proxy_protocol == Some(HealthCheckProxyProtocol::V1)
            && matches!(self.check_type, UDP | DNS | NTP | QUIC)
        {
            errors.forbidden(
                format!("{path}.proxyProtocol"),
                format_args!("must not be V1 with type {shown}, because only V2 supports datagrams"),
            );
        }
    }
}

impl TlsActiveHealthCheck {
    pub(super) fn probe(self) -> TlsProbe {
        let pem = self.ca_certificates.as_ref();
        // Validation has already parsed this PEM. The result identifies the check in the replicated state, so it is read as it is.
        let authorities = pem.map(|pem| pem::read_authorities(Some(pem.as_bytes())).unwrap_or_default());
        let trust = match authorities {
            Some(authorities) => Trust::Authorities(authorities),
            None if self.well_known_ca_certificates.is_some() => Trust::System,
            None => Trust::Anyone,
        };
        TlsProbe {
            server_name: self.hostname,
            trust,
        }
    }

    fn check(&self, path: &str, errors: &mut FieldErrors) {
        if let Some(pem) = &self.ca_certificates {
            let whole = pem::authorities_of_pem(pem.as_bytes()).and_then(|all| {
                match pem::read_authorities(Some(pem.as_bytes())) {
                    Ok(read) if read == all => Ok(()),
                    _ => Err(pem::InvalidPem::Damaged("a BEGIN or END does not begin its line")),
                }
            });
            if let Err(error) = whole {
                errors.invalid_text(
                    format!("{path}.caCertificates"),
                    &format!("{} characters", pem.len()),
                    format!("must be CA certificates in PEM: {error}"),
                );
            }
            if self.well_known_ca_certificates.is_some() {
                errors.forbidden(
                    format!("{path}.wellKnownCACertificates"),
                    "must not be set together with caCertificates",
                );
            }
        }
        if let Some(known) = self.well_known_ca_certificates.as_deref()
            && known != BackendTlsValidation::SYSTEM
        {
            errors.invalid_text(format!("{path}.wellKnownCACertificates"), known, "must be System");
        }
    }
}

impl TcpActiveHealthCheck {
    fn check(&self, path: &str, errors: &mut FieldErrors) {
        check_payload(self.send.as_ref(), &format!("{path}.send"), errors);
        check_payload(self.receive.as_ref(), &format!("{path}.receive"), errors);
        if !self.steps.is_empty() && (self.send.is_some() || self.receive.is_some()) {
            errors.forbidden(
                format!("{path}.steps"),
                "must not be set together with send or receive: make those steps too",
            );
        }
        for (index, step) in self.steps.iter().enumerate() {
            step.check(&format!("{path}.steps[{index}]"), errors);
        }
    }

    fn exchange(&self) -> Exchange {
        exchange(self.send.as_ref(), self.receive.as_ref())
    }
}

fn exchange(send: Option<&HealthCheckPayload>, receive: Option<&HealthCheckPayload>) -> Exchange {
    Exchange {
        send: bytes(send),
        expect: receive.map(|receive| bytes(Some(receive))).into_iter().collect(),
    }
}

pub(super) fn bytes(payload: Option<&HealthCheckPayload>) -> Vec<u8> {
    match payload {
        None => Vec::new(),
        Some(payload) => match payload.payload_type {
            HealthCheckPayloadType::Text => payload.text.clone().unwrap_or_default().into_bytes(),
            HealthCheckPayloadType::Binary => payload.binary.as_ref().map(|blob| blob.0.clone()).unwrap_or_default(),
        },
    }
}

pub(super) fn check_payload(payload: Option<&HealthCheckPayload>, path: &str, errors: &mut FieldErrors) {
    let Some(payload) = payload else { return };
    let (needed, wrong, exists, is_wrong) = match payload.payload_type {
        HealthCheckPayloadType::Text => ("text", "binary", payload.text.is_some(), payload.binary.is_some()),
        HealthCheckPayloadType::Binary => ("binary", "text", payload.binary.is_some(), payload.text.is_some()),
    };
    if !exists {
        errors.required(
            format!("{path}.{needed}"),
            format_args!("must be set with type {}", ShownVariant(payload.payload_type)),
        );
    }
    if is_wrong {
        errors.forbidden(
            format!("{path}.{wrong}"),
            format_args!("must not be set with type {}", ShownVariant(payload.payload_type)),
        );
    }
    check_binary(payload.binary.as_ref(), path, errors);
}
