//! TLS handshake probes.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use guideway_plan::health::{TlsProbe, Trust};
use guideway_x509::{Roots, ServerVerifier, Violation};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, Error, RootCertStore};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::Failure;

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

/// The system roots, loaded once because there are more than a hundred.
static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// Completes a handshake and shuts down cleanly.
pub(super) async fn handshake(stream: TcpStream, target: SocketAddr, probe: &TlsProbe) -> Result<(), Failure> {
    let failed = |source| Failure::Tls { target, source };
    let config = config(&probe.trust).map_err(|error| failed(io::Error::other(error)))?;
    let name = match &probe.server_name {
        Some(name) => ServerName::try_from(name.clone()).map_err(|error| failed(io::Error::other(error)))?,
        // An IP address is not sent as SNI (RFC 6066, 3), but the certificate must match it.
        None => ServerName::IpAddress(target.ip().into()),
    };
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    let ended = connected.map_err(explained).map_err(failed)?.shutdown().await;
    ended.map_err(failed)
}

fn config(trust: &Trust) -> Result<ClientConfig, Error> {
    let verifier = Arc::new(match trust {
        Trust::Anyone => ServerVerifier::unverified(&PROVIDER),
        Trust::System => ServerVerifier::new(&PROVIDER, Roots::system(Arc::clone(&SYSTEM)), Vec::new()),
        Trust::Authorities(authorities) => ServerVerifier::new(&PROVIDER, Roots::configured(authorities), Vec::new()),
    });
    let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER)).with_safe_default_protocol_versions()?;
    let config = config.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = config.with_no_client_auth();
    // Every probe must test a full handshake.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Replaces rustls' name of a certificate error with the rule that was broken.
fn explained(error: io::Error) -> io::Error {
    let violation = error.get_ref().and_then(|inner| Violation::of(inner.downcast_ref()?));
    violation.map_or(error, io::Error::other)
}
