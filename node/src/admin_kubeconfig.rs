//! The administrator's kubeconfig in the data directory.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_consensus::{self as consensus, Keyring};
use guideway_identity::{AuthorityError, KubeconfigServer, MASTERS, UserSubject, Validity, kubeconfig};
use rustls_pki_types::UnixTime;

/// Why the admin kubeconfig could not be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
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
pub(crate) const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";

/// Lifetime of the admin certificate. It is not renewed automatically; any member can issue a new one.
pub(crate) const ADMIN_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Issues an admin certificate with the CA in `data_dir`, and returns a kubeconfig with a context per server.
pub(crate) fn administrator(data_dir: &Path, servers: &[KubeconfigServer]) -> Result<String, AdminError> {
    let keyring = Keyring::read(data_dir)?;
    let (certificate, key) = admin_certificate(&keyring)?;
    Ok(kubeconfig(servers, "admin", &keyring.bundle_pem(), &certificate, &key))
}

/// A client certificate and key for an administrator, in PEM. They outlast a key rotation that is in progress.
pub(crate) fn admin_certificate(keyring: &Keyring) -> Result<(String, String), AuthorityError> {
    let admin = UserSubject {
        user: "admin".to_owned(),
        groups: vec![MASTERS.to_owned()],
    };
    keyring
        .newest()
        .issue_user(&admin, Validity::starting(UnixTime::now(), ADMIN_LIFE))
}

/// Writes a file that only its owner may read.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), AdminError> {
    write_private_bytes(path, text.as_bytes()).map_err(|source| AdminError::Write {
        path: path.to_owned(),
        source,
    })
}

/// Atomically replaces a file with one that only its owner may read. Never follows a symlink, which anyone with write
/// access to the directory could have planted.
pub(crate) fn write_private_bytes(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".unfinished");
    let unfinished = Path::new(&unfinished);
    match fs::remove_file(unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(unfinished)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let replaced = written.and_then(|()| fs::rename(unfinished, path));
    if replaced.is_err() {
        // Free the space, because the disk may be full.
        fs::remove_file(unfinished).ok();
    }
    replaced
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn private_file_replaces_symlink_without_following() {
        let directory = tempfile::tempdir().expect("a directory");
        let [path, elsewhere] = ["admin.kubeconfig", "elsewhere"].map(|name| directory.path().join(name));
        fs::write(&elsewhere, "theirs").expect("a file");
        symlink(&elsewhere, &path).expect("a link");
        for text in ["first", "second"] {
            write_private_bytes(&path, text.as_bytes()).expect("written");
            assert_eq!(fs::read_to_string(&path).expect("a file"), text);
        }
        assert_eq!(fs::read_to_string(&elsewhere).expect("a file"), "theirs");
        let mode = fs::symlink_metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o7777, 0o600);
    }
}
