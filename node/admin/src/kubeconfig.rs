//! The administrator's kubeconfig in the data directory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_consensus::{self as consensus, Keyring};
use guideway_identity::{AuthorityError, KubeconfigServer, MASTERS, UserSubject, Validity, kubeconfig};
use guideway_system::private_file::write_private_bytes;
use rustls_pki_types::UnixTime;

/// Why the admin kubeconfig could not be created.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The cluster CA cannot be loaded.
    #[error(transparent)]
    Credentials(#[from] consensus::CredentialsError),
    /// The certificate cannot be signed.
    #[error("failed to sign the admin certificate: {0}")]
    Sign(#[from] AuthorityError),
    /// The file cannot be written.
    #[error("{path:?}: {source}")]
    Write { path: PathBuf, source: io::Error },
}

/// Name of the administrator's kubeconfig in the data directory.
pub const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";

/// Lifetime of the admin certificate. It is not renewed automatically; any member can issue a new one.
pub(crate) const ADMIN_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Issues an admin certificate with the CA in `data_dir`, and returns a kubeconfig with a context per server.
pub fn administrator(data_dir: &Path, servers: &[KubeconfigServer]) -> Result<String, AdminError> {
    let keyring = Keyring::read(data_dir)?;
    let (certificate, key) = admin_certificate(&keyring)?;
    Ok(kubeconfig(servers, "admin", &keyring.bundle_pem(), &certificate, &key))
}

/// A client certificate and key for an administrator, in PEM. They outlast a key rotation that is in progress.
pub fn admin_certificate(keyring: &Keyring) -> Result<(String, String), AuthorityError> {
    let admin = UserSubject {
        user: "admin".to_owned(),
        groups: vec![MASTERS.to_owned()],
    };
    keyring
        .newest()
        .issue_user(&admin, Validity::starting(UnixTime::now(), ADMIN_LIFE))
}

/// Writes a file that only its owner may read.
pub fn write_private(path: &Path, text: &str) -> Result<(), AdminError> {
    write_private_bytes(path, text.as_bytes()).map_err(|source| AdminError::Write {
        path: path.to_owned(),
        source,
    })
}
