//! The keys that every member shares: the CA with its private key, and the Secret encryption keys.
//!
//! Until the first rotation they are the files `ca.crt`, `ca.key` and `sealing.key`. From then on `keyring.json` holds
//! the CAs, because a rotation must replace a certificate and its key atomically, and the first two files are copies
//! for operators.

use std::sync::Arc;

use guideway_identity::{Authority, AuthorityError, Digest, SealingKeyId, SealingKeys};
use guideway_plan::digest;
use guideway_state::cluster_keys::{ClusterKeys, KeyIds};
use rustls_pki_types::UnixTime;
use serde::{Deserialize, Serialize};

use super::CredentialsError;
use super::directory::{self, IdentityDirectory};
use crate::identity::encryption::Sealing;

/// One node's copy of the shared keys.
#[derive(Clone, Debug)]
pub struct Keyring {
    /// The step of [`ClusterKeys`] that it follows; 0 before the first rotation.
    step: u64,
    /// Fingerprint of the cluster's first CA. Members keep it as the TLS server name, so that they reach one that
    /// missed a rotation.
    origin: Digest,
    active: Arc<Authority>,
    standby: Option<Arc<Authority>>,
    is_standby_newer: bool,
    /// Previous keys stay, so that older backups can be restored.
    sealing: Arc<SealingKeys>,
}

/// `keyring.json`. Secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredAuthorities {
    step: u64,
    origin: digest::Digest,
    active: StoredAuthority,
    standby: Option<StoredAuthority>,
    is_standby_newer: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct StoredAuthority {
    certificate: String,
    key: String,
}

/// The wire form of a keyring. Secret.
#[derive(Serialize, Deserialize)]
pub(crate) struct SentKeyring {
    authorities: StoredAuthorities,
    sealing: String,
}

impl Keyring {
    /// Reads the keyring of the node in `data_dir`. Blocks on the disk.
    ///
    /// # Errors
    /// A file is missing or corrupt.
    pub fn read(data_dir: &std::path::Path) -> Result<Keyring, CredentialsError> {
        Keyring::load(&IdentityDirectory::of(data_dir))
    }

    /// The CA that signs node certificates. Cookies and heartbeats are authenticated with keys derived from it.
    pub fn active(&self) -> &Authority {
        &self.active
    }

    /// The other CA that is trusted during a rotation.
    pub fn standby(&self) -> Option<&Authority> {
        self.standby.as_deref()
    }

    /// The CA that outlasts the rotation in progress, and so signs client certificates.
    pub fn newest(&self) -> &Authority {
        self.standby().filter(|_| self.is_standby_newer).unwrap_or(&self.active)
    }

    /// The certificates of the trusted CAs in PEM, the newest first.
    pub fn bundle_pem(&self) -> String {
        let mut trusted: Vec<&str> = self.trusted().map(Authority::certificate_pem).collect();
        if self.is_standby_newer {
            trusted.reverse();
        }
        trusted.concat()
    }

    /// Whether a rotation has ever changed it.
    pub fn is_rotated(&self) -> bool {
        self.step > 0
    }

    /// Encrypts and decrypts Secrets with these keys.
    pub fn sealer(&self) -> Sealing {
        Sealing::shared(self.sealing().clone())
    }

    pub(crate) fn trusted(&self) -> impl Iterator<Item = &Authority> {
        std::iter::once(self.active()).chain(self.standby())
    }

    pub(crate) fn origin(&self) -> Digest {
        self.origin
    }

    pub(crate) fn sealing(&self) -> &Arc<SealingKeys> {
        &self.sealing
    }

    pub(crate) fn ids(&self) -> KeyIds {
        KeyIds {
            authority: digest::Digest(self.active.fingerprint().0),
            sealing: self.sealing.current().map(|id| id.to_string()).unwrap_or_default(),
        }
    }

    pub(crate) fn has_sealing_key(&self, id: &str) -> bool {
        id.parse()
            .is_ok_and(|id: SealingKeyId| self.sealing.ids().contains(&id))
    }

    /// Whether the keyring matches the record exactly.
    pub(crate) fn follows(&self, record: &ClusterKeys) -> bool {
        let standby = self
            .standby()
            .map(|authority| digest::Digest(authority.fingerprint().0));
        self.step == record.step
            && self.ids() == record.active
            && standby == record.standby().map(|ids| ids.authority)
            && record.standby().is_none_or(|ids| self.has_sealing_key(&ids.sealing))
    }

    /// Whether the record is history, which a node replays after it has joined or lost power.
    pub(crate) fn is_ahead_of(&self, record: &ClusterKeys) -> bool {
        self.step > record.step
    }

    /// A new CA and a new encryption key.
    pub(crate) fn generate(cluster: &str) -> Result<Keyring, CredentialsError> {
        let authority = Authority::create(cluster, UnixTime::now()).map_err(CredentialsError::Sign)?;
        Ok(Keyring::new(authority, SealingKeys::generate().map_err(sealing_error)?))
    }

    fn new(authority: Authority, sealing: SealingKeys) -> Keyring {
        Keyring {
            step: 0,
            origin: authority.fingerprint(),
            active: Arc::new(authority),
            standby: None,
            is_standby_newer: false,
            sealing: Arc::new(sealing),
        }
    }

    /// The keyring for a record, from the keys of this one and of `others`. Standby keys that none has are left out;
    /// `None` if none has the active ones.
    pub(crate) fn arranged(&self, record: &ClusterKeys, others: &[Keyring]) -> Option<Keyring> {
        let sources = || std::iter::once(self).chain(others);
        let authority = |ids: &KeyIds| {
            let mut all = sources().flat_map(|source| std::iter::once(&source.active).chain(&source.standby));
            all.find(|authority| authority.fingerprint().0 == ids.authority.0)
                .cloned()
        };
        let sealing: Vec<&SealingKeys> = sources().map(|source| source.sealing.as_ref()).collect();
        let standby = record.standby().and_then(|ids| ids.sealing.parse().ok());
        Some(Keyring {
            step: record.step,
            origin: self.origin,
            active: authority(&record.active)?,
            standby: record.standby().and_then(authority),
            is_standby_newer: *record.newest() != record.active,
            sealing: Arc::new(SealingKeys::merged(
                &sealing,
                record.active.sealing.parse().ok()?,
                standby,
            )?),
        })
    }

    /// The active CA as the first of a new cluster.
    pub(crate) fn restarted(self) -> Keyring {
        Keyring {
            step: 0,
            origin: self.active.fingerprint(),
            standby: None,
            is_standby_newer: false,
            ..self
        }
    }

    pub(crate) fn load(dir: &IdentityDirectory) -> Result<Keyring, CredentialsError> {
        match dir.stored_authorities()? {
            None => Ok(Keyring::new(dir.authority()?, dir.sealing_keys()?)),
            Some(stored) => stored
                .with(dir.sealing_keys()?)
                .map_err(|source| dir.damaged(directory::KEYRING, source)),
        }
    }

    /// Each file is replaced atomically, and `keyring.json` last: after a crash the node repeats the step.
    pub(crate) fn store(&self, dir: &IdentityDirectory) -> Result<(), CredentialsError> {
        dir.write_secret(directory::SEALING_KEY, &self.sealing.text())?;
        if self.is_rotated() && dir.stored_authorities()?.is_none() {
            // From here on the two files below are copies, and a crash between them does no harm.
            let before = dir.authority().ok().map(|authority| StoredAuthority::of(&authority));
            let before = before.map(|active| StoredAuthorities {
                step: 0,
                active,
                standby: None,
                ..self.stored()
            });
            before.map_or(Ok(()), |before| dir.write_authorities(&before))?;
        }
        dir.write_secret(directory::AUTHORITY_KEY, &self.active.key_pem())?;
        let bundle: String = self.trusted().map(Authority::certificate_pem).collect();
        dir.write(directory::AUTHORITY_CERTIFICATE, &bundle)?;
        if self.is_rotated() {
            dir.write_authorities(&self.stored())?;
        }
        Ok(())
    }

    pub(crate) fn stored(&self) -> StoredAuthorities {
        StoredAuthorities {
            step: self.step,
            origin: digest::Digest(self.origin.0),
            active: StoredAuthority::of(&self.active),
            standby: self.standby().map(StoredAuthority::of),
            is_standby_newer: self.is_standby_newer,
        }
    }

    pub(crate) fn sent(&self) -> SentKeyring {
        SentKeyring {
            authorities: self.stored(),
            sealing: self.sealing.text(),
        }
    }
}

impl SentKeyring {
    pub(crate) fn parse(&self) -> Result<Keyring, CredentialsError> {
        let sealing = SealingKeys::parse(&self.sealing).map_err(sealing_error)?;
        self.authorities
            .with(sealing)
            .map_err(|source| CredentialsError::Damaged {
                path: directory::KEYRING.to_owned(),
                source,
            })
    }
}

impl StoredAuthorities {
    pub(super) fn active(&self) -> Result<Authority, AuthorityError> {
        self.active.parse()
    }

    fn with(&self, sealing: SealingKeys) -> Result<Keyring, AuthorityError> {
        Ok(Keyring {
            step: self.step,
            origin: Digest(self.origin.0),
            active: Arc::new(self.active()?),
            standby: self
                .standby
                .as_ref()
                .map(StoredAuthority::parse)
                .transpose()?
                .map(Arc::new),
            is_standby_newer: self.is_standby_newer,
            sealing: Arc::new(sealing),
        })
    }
}

impl StoredAuthority {
    fn of(authority: &Authority) -> StoredAuthority {
        StoredAuthority {
            certificate: authority.certificate_pem().to_owned(),
            key: authority.key_pem(),
        }
    }

    fn parse(&self) -> Result<Authority, AuthorityError> {
        Authority::from_pem(&self.certificate, &self.key)
    }
}

fn sealing_error(source: guideway_identity::SealingKeysError) -> CredentialsError {
    CredentialsError::SealingKey {
        path: directory::SEALING_KEY.to_owned(),
        source,
    }
}
