//! The TLS handshake of probes.

use std::io;
use std::sync::{Arc, LazyLock};

use guideway_plan::health::{Probe, TlsProbe, Trust};
use guideway_plan::values::ServerCertificate;
use guideway_x509::{Roots, ServerVerifier, Violation};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, Error, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{Context, Failure};

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

/// The system roots, loaded once because there are more than a hundred.
static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// Connects and completes a handshake.
pub(super) async fn connect(cx: Context<'_>, probe: &TlsProbe) -> Result<TlsStream<TcpStream>, Failure> {
    handshake(cx, probe, cx.connect(false).await?).await
}

/// Completes a handshake on a connection.
pub(super) async fn handshake(
    cx: Context<'_>,
    probe: &TlsProbe,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, Failure> {
    let target = cx.target;
    let failed = |source| Failure::Tls { target, source };
    let config = config(&probe.trust, cx.credentials.certificate.as_ref());
    let mut config = config.map_err(|error| failed(io::Error::other(error)))?;
    if matches!(cx.check.probe, Probe::Grpc(_)) {
        config.alpn_protocols = vec![b"h2".to_vec()];
    }
    let name = match &probe.server_name {
        Some(name) => ServerName::try_from(name.clone()).map_err(|error| failed(io::Error::other(error)))?,
        // An IP address is not sent as SNI (RFC 6066, 3), but the certificate must match it.
        None => ServerName::IpAddress(target.ip().into()),
    };
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    connected.map_err(explained).map_err(failed)
}

fn config(trust: &Trust, certificate: Option<&ServerCertificate>) -> Result<ClientConfig, Error> {
    let verifier = Arc::new(match trust {
        Trust::Anyone => ServerVerifier::unverified(&PROVIDER),
        Trust::System => ServerVerifier::new(&PROVIDER, Roots::system(Arc::clone(&SYSTEM)), Vec::new()),
        Trust::Authorities(authorities) => ServerVerifier::new(&PROVIDER, Roots::configured(authorities), Vec::new()),
    });
    let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER)).with_safe_default_protocol_versions()?;
    let config = config.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match certificate {
        None => config.with_no_client_auth(),
        Some(certificate) => {
            let chain = certificate.chain.iter().cloned().map(CertificateDer::from).collect();
            let key = PrivateKeyDer::from_pem_slice(&certificate.key);
            let key = key.map_err(|_| Error::General("the client certificate's key is not PEM".to_owned()))?;
            config.with_client_auth_cert(chain, key)?
        }
    };
    // Every probe must test a full handshake.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Replaces rustls' name of a certificate error with the rule that was broken.
fn explained(error: io::Error) -> io::Error {
    let violation = error.get_ref().and_then(|inner| Violation::of(inner.downcast_ref()?));
    violation.map_or(error, io::Error::other)
}
