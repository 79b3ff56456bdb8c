//! Mutual TLS 1.3 between nodes.
//!
//! The server presents its certificate only if the SNI contains the CA's fingerprint; other clients get an alert and
//! learn nothing. Resumption is disabled, because it would skip authentication.

use std::sync::{Arc, OnceLock};

use guideway_identity::{Authority, Digest, fingerprint, parse_peer, verify_issued};
use guideway_resources::meta::{Timestamp, UnixMillis};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, DnsName, ServerName, UnixTime};

use crate::identity::credentials::Credentials;
use crate::transport::authentication::{Caller, Rejection, Trust};

/// The ALPN protocol ID.
const PROTOCOL: &[u8] = b"guideway-peer/1";

/// The TLS client configuration.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(super) name: ServerName<'static>,
    pub(super) config: Arc<ClientConfig>,
}

impl Dialer {
    /// For a member: presents the node certificate and accepts only members.
    pub(crate) fn of_member(credentials: &Credentials, trust: Arc<Trust>) -> Dialer {
        let authority = credentials.keyring().origin();
        let resolver = NodeCertificateResolver(credentials.clone());
        Dialer::new(authority, Arc::new(ServerVerifier::Members(trust)), Arc::new(resolver))
    }

    /// For a joining node or a local command: pins the CA by its fingerprint.
    pub(crate) fn pinned(authority: Digest, presented: Arc<CertifiedKey>) -> Dialer {
        Dialer::new(
            authority,
            Arc::new(ServerVerifier::Pinned(authority)),
            Arc::new(FixedCertificateResolver(presented)),
        )
    }

    fn new(authority: Digest, verifier: Arc<dyn ServerCertVerifier>, presented: Arc<dyn ResolvesClientCert>) -> Dialer {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites of TLS 1.3");
        let mut config = builder
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(presented);
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.resumption = Resumption::disabled();
        Dialer {
            name: ServerName::DnsName(cluster_name(authority)),
            config: Arc::new(config),
        }
    }
}

/// Builds the TLS server configuration.
#[derive(Clone, Debug)]
pub(crate) struct PeerAcceptor {
    credentials: Credentials,
    trust: Arc<Trust>,
}

/// The authentication result of one connection.
pub(super) type AuthenticationResult = Arc<OnceLock<Result<Caller, Rejection>>>;

impl PeerAcceptor {
    pub(crate) fn new(credentials: Credentials, trust: Arc<Trust>) -> PeerAcceptor {
        PeerAcceptor { credentials, trust }
    }

    pub(crate) fn trust(&self) -> &Arc<Trust> {
        &self.trust
    }

    /// The configuration for one connection, and the cell that receives its authentication result.
    pub(super) fn config(&self) -> (Arc<ServerConfig>, AuthenticationResult) {
        let result = AuthenticationResult::default();
        let verifier = ClientVerifier {
            trust: self.trust.clone(),
            result: result.clone(),
        };
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites of TLS 1.3");
        let mut config = builder
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(NodeCertificateResolver(self.credentials.clone())));
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.send_tls13_tickets = 0;
        (Arc::new(config), result)
    }
}

fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER.get_or_init(|| Arc::new(aws_lc_rs::default_provider())).clone()
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

/// The server name that stands for a cluster.
fn cluster_name(authority: Digest) -> DnsName<'static> {
    let label = &authority.to_string()[..32];
    DnsName::try_from(format!("{label}.guideway.internal")).expect("hexadecimal digits are a label")
}

/// Resolves to this node's current certificate.
#[derive(Debug)]
struct NodeCertificateResolver(Credentials);

impl ResolvesServerCert for NodeCertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (keyring, asked) = (self.0.keyring(), hello.server_name()?);
        let mut known = keyring.trusted().map(Authority::fingerprint).chain([keyring.origin()]);
        known
            .any(|authority| asked == cluster_name(authority).as_ref())
            .then(|| self.0.current().certified.clone())
    }
}

impl ResolvesClientCert for NodeCertificateResolver {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current().certified.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Resolves to a fixed certificate.
#[derive(Debug)]
struct FixedCertificateResolver(Arc<CertifiedKey>);

impl ResolvesClientCert for FixedCertificateResolver {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Accepts members and joining nodes as clients.
#[derive(Debug)]
struct ClientVerifier {
    trust: Arc<Trust>,
    result: AuthenticationResult,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Hints would name the cluster.
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let checked = self.trust.caller(&chain(leaf, others), true, now);
        let checked = self.result.get_or_init(|| checked);
        match checked {
            Ok(_) => Ok(ClientCertVerified::assertion()),
            Err(rejection) => Err(alert_for(rejection)),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported between nodes".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

/// Chooses the TLS alert. It reveals only whether a certificate or token is revoked or expired.
fn alert_for(rejection: &Rejection) -> Error {
    use guideway_state::outcome::InvalidJoinToken;
    Error::InvalidCertificate(match rejection {
        Rejection::Removed(_) => CertificateError::Revoked,
        Rejection::Token {
            fault: InvalidJoinToken::Used,
            ..
        } => CertificateError::Revoked,
        Rejection::Expired => CertificateError::Expired,
        Rejection::Token {
            fault: InvalidJoinToken::Expired,
            ..
        } => CertificateError::Expired,
        Rejection::NoNode(_)
        | Rejection::Authority(_)
        | Rejection::OtherCluster(_)
        | Rejection::NoMember(_)
        | Rejection::OtherKey(_)
        | Rejection::Token {
            fault: InvalidJoinToken::Unknown,
            ..
        } => CertificateError::ApplicationVerificationFailure,
    })
}

/// The servers that a client accepts.
#[derive(Debug)]
enum ServerVerifier {
    Members(Arc<Trust>),
    /// Any node whose CA has this fingerprint. A joining node has no state, and takes the fingerprint from its token.
    Pinned(Digest),
}

impl ServerVerifier {
    fn check_peer(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let rejection = |problem: &dyn std::fmt::Display| Error::General(problem.to_string());
        match self {
            ServerVerifier::Members(trust) => {
                let checked = trust.caller(chain, false, now);
                checked.map(|_| ()).map_err(|error| rejection(&error))
            }
            ServerVerifier::Pinned(authority) => {
                let mut others = chain.iter().skip(1);
                let authority = others.find(|certificate| fingerprint(certificate) == Ok(*authority));
                let authority = authority.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
                verify_issued(chain, authority, now, true).map_err(|error| rejection(&describe(&error)))?;
                let leaf = chain.first().map(AsRef::as_ref).unwrap_or_default();
                parse_peer(leaf).map(|_| ()).map_err(|error| rejection(&error))
            }
        }
    }
}

/// Describes why a member's certificate is invalid. Members renew theirs, so a validity error means a wrong clock.
fn describe(error: &webpki::Error) -> String {
    let (now, limit, bound, skew) = match error {
        webpki::Error::CertNotValidYet { time, not_before } => (time, not_before, "from", "behind"),
        webpki::Error::CertExpired { time, not_after } => (time, not_after, "until", "ahead of"),
        _ => return "it is not a valid node certificate of the cluster's CA".to_owned(),
    };
    let [now, limit] = [now, limit].map(|time| Timestamp::from(UnixMillis(time.as_secs().saturating_mul(1000))));
    format!(
        "it is valid {bound} {limit}, and this host's clock shows {now}, so the clock is {skew} the member's; synchronize \
         both clocks with NTP, then try again"
    )
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The SNI identifies only the cluster, so verify the certificate's node and cluster IDs instead.
        self.check_peer(&chain(leaf, others), now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported between nodes".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

fn chain<'a>(leaf: &CertificateDer<'a>, others: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
    std::iter::once(leaf).chain(others).cloned().collect()
}
