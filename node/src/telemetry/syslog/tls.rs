//! The TLS configuration of syslog.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use guideway_config::{Syslog, keys};
use guideway_x509::{Roots, ServerVerifier, Violation};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Why the TLS settings of syslog are unusable.
#[derive(Debug, thiserror::Error)]
pub enum SyslogTlsError {
    /// A file cannot be read or parsed.
    #[error("{key}: cannot use {path:?}: {source}; it must be a PEM file that the node's user can read")]
    File {
        /// The configuration key.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: pem::Error,
    },
    /// Nothing would be trusted.
    #[error("syslog.ca_file: no usable CA certificate was found; name a PEM file with the collector's CA")]
    NoRoots,
    /// The key is of an unsupported type, or not the certificate's.
    #[error("syslog.key_file: cannot use the key with syslog.certificate_file: {0}")]
    Key(#[from] rustls::Error),
}

/// Reads the files.
pub(super) fn client_config(settings: &Syslog) -> Result<ClientConfig, SyslogTlsError> {
    let roots = match &settings.ca_file {
        Some(path) => {
            let found = certificates(keys::SYSLOG_CA_FILE.name, path)?;
            Roots::configured(&found.iter().map(|der| der.to_vec()).collect::<Vec<_>>())
        }
        None => {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            Roots::system(Arc::new(store))
        }
    };
    if roots.is_empty() {
        return Err(SyslogTlsError::NoRoots);
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Arc::new(ServerVerifier::new(&provider, roots, Vec::new()));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let Some((certificate, key)) = &settings.client_certificate else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = certificates(keys::SYSLOG_CERTIFICATE_FILE.name, certificate)?;
    let key = read_pem(key)
        .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem))
        .map_err(unusable(keys::SYSLOG_KEY_FILE.name, key))?;
    Ok(builder.with_client_auth_cert(chain, key)?)
}

/// Names the rule that a certificate breaks, and a timeout as such.
pub(super) fn explained(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock {
        return io::Error::other("the TLS handshake timed out");
    }
    let violation = error.get_ref().and_then(|inner| Violation::of(inner.downcast_ref()?));
    violation.map_or(error, io::Error::other)
}

fn read_pem(path: &Path) -> Result<Vec<u8>, pem::Error> {
    let pem = std::fs::read(path).map_err(pem::Error::Io)?;
    Ok(guideway_resources::certificate::normalized(&pem))
}

fn certificates(key: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, SyslogTlsError> {
    let found = read_pem(path).and_then(|pem| CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>());
    match found {
        Ok(found) if found.is_empty() => Err(pem::Error::NoItemsFound),
        other => other,
    }
    .map_err(unusable(key, path))
}

fn unusable(key: &'static str, path: &Path) -> impl FnOnce(pem::Error) -> SyslogTlsError + use<> {
    let path = path.to_owned();
    move |source| SyslogTlsError::File { key, path, source }
}
