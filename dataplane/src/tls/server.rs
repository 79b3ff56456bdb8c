//! The TLS configuration of a listener that terminates TLS: certificates, client authentication and ALPN.

use std::sync::Arc;

use guideway_plan::plan::{ClientSettings, ClientTrust, TlsParameters};
use guideway_x509::ClientVerifier;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage};

use crate::tls::credentials::VERSIONS;
use crate::tls::resolver::Resolver;
use crate::tls::tickets::Ticketer;

/// The settings of a listener that go into its [`Server`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServerSettings {
    policy: Option<Arc<ClientTrust>>,
    gateway: Option<Arc<ClientTrust>>,
    alpn_protocols: Vec<String>,
    parameters: TlsParameters,
}

/// How a listener answers a ClientHello.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) config: Arc<ServerConfig>,
    /// For clients that offer none of the listener's protocols. rustls would refuse them; HAProxy continues without
    /// ALPN.
    without_alpn: Arc<ServerConfig>,
    clients: Option<Arc<ClientVerifier>>,
}

impl ServerSettings {
    pub(crate) fn of(settings: &ClientSettings) -> ServerSettings {
        ServerSettings {
            policy: settings.clients.clone(),
            gateway: settings.gateway_clients.clone(),
            alpn_protocols: settings.alpn_protocols.clone(),
            parameters: settings.tls_parameters.clone(),
        }
    }

    /// A client must satisfy both the policy and the Gateway. A Gateway that only asks for a certificate adds nothing
    /// to a policy.
    fn trusts(&self) -> Vec<&ClientTrust> {
        let gateway = self.gateway.as_deref();
        let gateway = gateway.filter(|gateway| !gateway.optional || self.policy.is_none());
        self.policy.as_deref().into_iter().chain(gateway).collect()
    }
}

impl Server {
    /// `None` if clients must be verified and cannot be: the listener then refuses everyone.
    pub(super) fn new(
        resolver: Resolver,
        settings: &ServerSettings,
        provider: &Arc<CryptoProvider>,
        tickets: Ticketer,
    ) -> Option<Server> {
        let trusts = settings.trusts();
        let is_mandatory = trusts.iter().any(|trust| !trust.optional);
        // `AllowInsecureFallback` is the Gateway's only optional mode.
        let admits_invalid = settings.policy.is_none() && !is_mandatory;
        let mut verifier = ClientVerifier::new(provider, is_mandatory, admits_invalid);
        for trust in &trusts {
            if let Err(error) = verifier.trust(&trust.authorities, &trust.revoked) {
                tracing::warn!(%error, "failed to set up client certificate verification; the listener rejects all clients");
                return None;
            }
        }
        let clients = (!trusts.is_empty()).then(|| Arc::new(verifier));
        let (mut allowed, parameters) = (CryptoProvider::clone(provider), &settings.parameters);
        (allowed.cipher_suites).retain(|suite| !parameters.refused_ciphers.contains(&suite.suite().into()));
        (allowed.kx_groups).retain(|group| !parameters.refused_groups.contains(&group.name().into()));
        let mut versions = VERSIONS.to_vec();
        versions.retain(|version| !parameters.refused_versions.contains(&version.version.into()));
        // Fails only without a version, suite or group, which validation rules out.
        let builder = ServerConfig::builder_with_provider(Arc::new(allowed));
        let builder = builder.with_protocol_versions(&versions).ok()?;
        let builder = match clients.clone() {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        // A resumed session would not show its certificate again, which may have been revoked since.
        if clients.is_none() {
            config.ticketer = Arc::new(tickets);
        }
        // Every handshake, also a resumed one, replaces the ticket that it may have used.
        config.send_tls13_tickets = usize::from(clients.is_none());
        let without_alpn = Arc::new(config.clone());
        config.alpn_protocols = settings
            .alpn_protocols
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();
        Some(Server {
            config: Arc::new(config),
            without_alpn,
            clients,
        })
    }

    /// The configuration to answer a ClientHello with.
    pub(crate) fn config(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let mut offered = hello.alpn().into_iter().flatten();
        let is_shared = offered.any(|name| self.config.alpn_protocols.iter().any(|own| own == name));
        Arc::clone(if is_shared { &self.config } else { &self.without_alpn })
    }

    /// The client's certificate after a completed handshake, unless it was admitted without being valid.
    pub(crate) fn verified<'a>(&self, chain: &'a [CertificateDer<'static>]) -> Option<&'a [u8]> {
        let (clients, (leaf, intermediates)) = self.clients.as_ref().zip(chain.split_first())?;
        let is_valid = !clients.admits_invalid() || clients.verify(leaf, intermediates, UnixTime::now()).is_ok();
        is_valid.then_some(leaf)
    }
}
