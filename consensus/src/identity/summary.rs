//! Certificate information for the operator; holds no secret.

use std::path::Path;

use guideway_identity::{CertificateSummary, SealingKeyId, certificates, summary};
use guideway_plan::NodeId;

use crate::identity::credentials::CredentialsError;
use crate::identity::credentials::directory::{AUTHORITY_CERTIFICATE, IdentityDirectory, NODE_CERTIFICATE};
use crate::identity::credentials::keyring::Keyring;
use crate::identity::file::Identity;

/// A node's certificates and key IDs, without private keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentitySummary {
    /// The cluster ID.
    pub cluster: String,
    /// The node's ID.
    pub node: NodeId,
    /// The node's name when it joined.
    pub name: String,
    /// The cluster CA's certificate.
    pub authority: CertificateSummary,
    /// The certificate of the second CA that is trusted during a key rotation.
    pub standby_authority: Option<CertificateSummary>,
    /// The node's certificate.
    pub certificate: CertificateSummary,
    /// IDs of the keys that decrypt Secrets; the first also encrypts.
    pub sealing_keys: Vec<SealingKeyId>,
}

/// Reads the directory of the node in `data_dir`, whether it runs or not. Blocks on the disk.
///
/// # Errors
/// A file is missing or corrupt. A directory without a node gives `None`.
pub fn identity_summary(data_dir: &Path) -> Result<Option<IdentitySummary>, CredentialsError> {
    let identity = Identity::read(data_dir).map_err(|source| CredentialsError::Io {
        path: data_dir.display().to_string(),
        source,
    })?;
    let Some(identity) = identity else {
        return Ok(None);
    };
    let dir = IdentityDirectory::of(data_dir);
    Ok(Some(IdentitySummary {
        cluster: identity.cluster,
        node: identity.node,
        name: identity.name,
        authority: first(&dir, AUTHORITY_CERTIFICATE)?,
        standby_authority: Keyring::load(&dir)?
            .standby()
            .and_then(|standby| summary(standby.certificate()).ok()),
        certificate: first(&dir, NODE_CERTIFICATE)?,
        sealing_keys: dir.sealing_keys()?.ids(),
    }))
}

/// The first certificate in a file.
fn first(dir: &IdentityDirectory, name: &str) -> Result<CertificateSummary, CredentialsError> {
    let text = dir.read(name)?;
    let read = certificates(&text).and_then(|chain| summary(chain.first().map_or(&[], |first| first.as_ref())));
    read.map_err(|error| dir.damaged(name, error.into()))
}
