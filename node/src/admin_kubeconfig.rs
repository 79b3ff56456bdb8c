//! The administrator's kubeconfig in the data directory.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_consensus::{self as consensus, Keyring};
use guideway_identity::{AuthorityError, KubeconfigServer, MASTERS, UserSubject, Validity, kubeconfig};
use rustls_pki_types::UnixTime;

/// Why there is no kubeconfig for the administrator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    /// The authority cannot be read.
    #[error(transparent)]
    Credentials(#[from] consensus::CredentialsError),
    /// The certificate cannot be signed.
    #[error("failed to sign the admin certificate: {0}")]
    Sign(#[from] AuthorityError),
    /// The file cannot be written.
    #[error("{path:?}: {source}")]
    Write {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}

/// Name of the administrator's kubeconfig in the data folder.
pub(crate) const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";

/// How long the administrator's certificate is good for. It is not renewed by itself: any member's machine can make
/// another.
pub(crate) const ADMIN_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// A kubeconfig with a context for each server, for a new administrator of the cluster whose member has this data folder.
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

/// Writes a file that only its owner may read. What was there is replaced when the new one is whole, and never followed: whoever may
/// write into the folder may have put a link there.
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
        // The room that it takes is needed.
        fs::remove_file(unfinished).ok();
    }
    replaced
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_private_file_takes_the_place_of_a_link_and_follows_none() {
        let folder = tempfile::tempdir().expect("a folder");
        let [path, elsewhere] = ["admin.kubeconfig", "elsewhere"].map(|name| folder.path().join(name));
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
