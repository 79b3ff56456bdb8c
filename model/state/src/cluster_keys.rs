//! The active CA and Secret encryption key, and the progress of their rotation. The keys themselves are never
//! replicated.
//!
//! ```text
//! Stable ──► Prepared ──► Distributing ──► Switching ──► Stable
//!    └──────────────────────────▲
//! ```

use guideway_plan::digest::Digest;
use serde::{Deserialize, Serialize};

/// The keys of a cluster that has rotated them at least once, or is doing so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterKeys {
    /// Rises by one with each change of this record, from 1.
    pub step: u64,
    /// The keys that sign and encrypt.
    pub active: KeyIds,
    /// The rotation phase, with the other accepted keys.
    pub phase: RotationPhase,
    /// How many members had been removed when the newest keys were generated. A member that was removed later may have them.
    pub removed_members: u64,
}

/// Identifies a CA and an encryption key that were generated together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyIds {
    /// SHA-256 of the CA's public key.
    pub authority: Digest,
    /// Id of the encryption key.
    pub sealing: String,
}

/// A phase of a rotation, with the keys that are accepted beside the active ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RotationPhase {
    /// No rotation is in progress.
    Stable,
    /// Members fetch and accept these new keys; the rotation waits for an operator to continue it.
    Prepared(KeyIds),
    /// Like `Prepared`, but the rotation continues once every live member has the keys.
    Distributing(KeyIds),
    /// These old keys are accepted until every live member uses the active ones and every Secret is re-encrypted.
    Switching(KeyIds),
}

impl ClusterKeys {
    /// The keys that are accepted beside the active ones.
    pub fn standby(&self) -> Option<&KeyIds> {
        match &self.phase {
            RotationPhase::Stable => None,
            RotationPhase::Prepared(keys) | RotationPhase::Distributing(keys) | RotationPhase::Switching(keys) => {
                Some(keys)
            }
        }
    }

    /// The keys that will be active when the rotation has ended.
    pub fn newest(&self) -> &KeyIds {
        match &self.phase {
            RotationPhase::Stable | RotationPhase::Switching(_) => &self.active,
            RotationPhase::Prepared(next) | RotationPhase::Distributing(next) => next,
        }
    }

    /// The record of the next phase; `None` if no rotation is in progress.
    pub fn advanced(&self) -> Option<ClusterKeys> {
        let active = self.active.clone();
        let (active, phase) = match self.phase.clone() {
            RotationPhase::Stable => return None,
            RotationPhase::Prepared(next) => (active, RotationPhase::Distributing(next)),
            RotationPhase::Distributing(next) => (next, RotationPhase::Switching(active)),
            RotationPhase::Switching(_) => (active, RotationPhase::Stable),
        };
        Some(ClusterKeys {
            step: self.step + 1,
            active,
            phase,
            removed_members: self.removed_members,
        })
    }
}
