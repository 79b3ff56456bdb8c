//! The directory `identity` in the data directory, readable only by its owner.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use guideway_identity::{Authority, AuthorityError, Key, SealingKeys};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::CredentialsError;
use super::keyring::StoredAuthorities;

/// Name of the directory.
pub(crate) const DIRECTORY: &str = "identity";
/// Certificate of the cluster CA.
pub(crate) const AUTHORITY_CERTIFICATE: &str = "ca.crt";
/// Certificate of the cluster CA for browsers, with name constraints.
pub(crate) const BROWSER_CERTIFICATE: &str = "browser-ca.crt";
/// Key of the cluster CA.
pub(crate) const AUTHORITY_KEY: &str = "ca.key";
/// The CAs with their keys, from the first rotation on.
pub(crate) const KEYRING: &str = "keyring.json";
/// Certificate of the node, followed by the CA's.
pub(crate) const NODE_CERTIFICATE: &str = "node.crt";
/// Key of the node.
pub(crate) const NODE_KEY: &str = "node.key";
/// The Secret encryption keys.
pub(crate) const SEALING_KEY: &str = "sealing.key";
/// Members that were known when the node joined.
pub(crate) const MEMBERS: &str = "members.json";

#[derive(Clone, Debug)]
pub(crate) struct IdentityDirectory {
    path: PathBuf,
}

impl IdentityDirectory {
    pub(crate) fn of(data_dir: &Path) -> IdentityDirectory {
        IdentityDirectory {
            path: data_dir.join(DIRECTORY),
        }
    }

    /// A saved copy at an arbitrary path.
    pub(crate) fn at(path: &Path) -> IdentityDirectory {
        IdentityDirectory { path: path.to_owned() }
    }

    /// Creates the directory if needed, and restricts it and the data directory to their owner.
    pub(crate) fn make(&self) -> Result<(), CredentialsError> {
        let make = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
            let data_dir = self.path.parent().unwrap_or(&self.path);
            for dir in [data_dir, &self.path] {
                std::fs::set_permissions(dir, Permissions::from_mode(0o700))?;
            }
            Ok(())
        };
        make().map_err(|source| self.failed(DIRECTORY, source))
    }

    /// The cluster CA.
    pub(crate) fn authority(&self) -> Result<Authority, CredentialsError> {
        if let Some(stored) = self.stored_authorities()? {
            return stored.active().map_err(|source| self.damaged(KEYRING, source));
        }
        let (certificate, key) = (self.read(AUTHORITY_CERTIFICATE)?, self.read(AUTHORITY_KEY)?);
        Authority::from_pem(&certificate, &key).map_err(|source| self.damaged(AUTHORITY_KEY, source))
    }

    /// `None` before the first rotation.
    pub(crate) fn stored_authorities(&self) -> Result<Option<StoredAuthorities>, CredentialsError> {
        match self.read_json(KEYRING) {
            Err(CredentialsError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    pub(crate) fn write_authorities(&self, stored: &StoredAuthorities) -> Result<(), CredentialsError> {
        let text = serde_json::to_string_pretty(stored).map_err(|error| self.failed(KEYRING, error.into()))?;
        self.write_secret(KEYRING, &text)
    }

    /// The Secret encryption keys.
    pub(crate) fn sealing_keys(&self) -> Result<SealingKeys, CredentialsError> {
        let path = || self.path.join(SEALING_KEY).display().to_string();
        let text = match self.read(SEALING_KEY) {
            Err(CredentialsError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Err(CredentialsError::NoSealingKey { path: path() });
            }
            other => other?,
        };
        SealingKeys::parse(&text).map_err(|source| CredentialsError::SealingKey { path: path(), source })
    }

    /// The node's key.
    pub(crate) fn key(&self) -> Result<Key, CredentialsError> {
        Key::from_pem(&self.read(NODE_KEY)?).map_err(|error| self.damaged(NODE_KEY, error.into()))
    }

    /// Loads or generates the node's key, so that a retried join uses the same one.
    pub(crate) fn key_or_new(&self) -> Result<Key, CredentialsError> {
        match self.key() {
            Err(CredentialsError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                let key = Key::generate().map_err(|error| CredentialsError::Sign(error.into()))?;
                self.write_secret(NODE_KEY, &key.pem())?;
                Ok(key)
            }
            other => other,
        }
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T, CredentialsError> {
        let text = self.read(name)?;
        serde_json::from_str(&text).map_err(|error| self.failed(name, error.into()))
    }

    pub(crate) fn write_json<T: Serialize>(&self, name: &str, value: &T) -> Result<(), CredentialsError> {
        let text = serde_json::to_string_pretty(value).map_err(|error| self.failed(name, error.into()))?;
        self.write(name, &text)
    }

    /// Writes a world-readable file.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), CredentialsError> {
        self.put(name, text, 0o644).map_err(|source| self.failed(name, source))
    }

    /// Writes a file that only its owner may read.
    pub(crate) fn write_secret(&self, name: &str, text: &str) -> Result<(), CredentialsError> {
        self.put(name, text, 0o600).map_err(|source| self.failed(name, source))
    }

    pub(crate) fn read(&self, name: &str) -> Result<String, CredentialsError> {
        std::fs::read_to_string(self.path.join(name)).map_err(|source| self.failed(name, source))
    }

    /// Replaces a file atomically.
    fn put(&self, name: &str, text: &str, mode: u32) -> io::Result<()> {
        let path = self.path.join(name);
        let new = self.path.join(format!("{name}.new"));
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(mode).open(&new)?;
        // A file left by an earlier attempt may have a different mode.
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&new, &path)?;
        File::open(&self.path)?.sync_all()
    }

    fn failed(&self, name: &str, source: io::Error) -> CredentialsError {
        CredentialsError::Io {
            path: self.path.join(name).display().to_string(),
            source,
        }
    }

    pub(crate) fn damaged(&self, name: &str, source: AuthorityError) -> CredentialsError {
        CredentialsError::Damaged {
            path: self.path.join(name).display().to_string(),
            source,
        }
    }
}
