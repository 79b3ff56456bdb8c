//! The kinds of TLS material in a Secret or ConfigMap, each of which is usable or not on its own.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::facts::BLANK;
use super::{
    AUTHORITIES_KEY, DataKey, SecretInfo, authorities_of_config_map, certificate_info, revocations_of_config_map,
};
use crate::object::Object;
use crate::resource::{ConfigMap, Secret};

/// A kind of TLS material in a Secret or ConfigMap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Content {
    /// `tls.crt` and `tls.key`.
    Certificate,
    /// `ca.crt`.
    CaBundle,
    /// `ca.crl`.
    Crl,
}

/// Why a [`Content`] cannot be used. Displays as a sentence fragment without secret data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The CA bundle is missing or blank, which withdraws the trust in every CA.
    #[error("{} is missing or empty", DataKey(AUTHORITIES_KEY))]
    NoCa,
    /// The data is malformed or inconsistent.
    #[error("{0}")]
    Invalid(String),
}

impl Content {
    /// Every variant.
    pub const ALL: &[Content] = &[Content::Certificate, Content::CaBundle, Content::Crl];

    /// Validates this content of an object at a cluster level, without decrypting it.
    ///
    /// # Errors
    /// If the object lacks it, or it is invalid.
    pub fn check(self, object: &Object, level: u32) -> Result<(), Unusable> {
        match (self, object) {
            (Content::Certificate, Object::Secret(secret)) => {
                certificate_info(secret).map(drop).map_err(Unusable::Invalid)
            }
            (Content::CaBundle, Object::Secret(secret)) => check_secret_bundle(secret),
            (Content::CaBundle, Object::ConfigMap(map)) => check_config_map_bundle(map, level),
            (Content::Crl, Object::ConfigMap(map)) => {
                let lists = revocations_of_config_map(map, level);
                lists.map(drop).map_err(|error| Unusable::Invalid(error.to_string()))
            }
            _ => Err(Unusable::Invalid(format!(
                "a {} cannot hold one",
                object.kind().info().name
            ))),
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Content::Certificate => "certificate",
            Content::CaBundle => "CA bundle",
            Content::Crl => "CRL",
        })
    }
}

fn check_secret_bundle(secret: &Secret) -> Result<(), Unusable> {
    let facts = match &secret.sealed {
        Some(sealed) => &sealed.facts,
        None => &SecretInfo::of(secret),
    };
    match &facts.authorities {
        Ok(_) => Ok(()),
        Err(problem) if problem == BLANK || !facts.keys.iter().any(|key| key == AUTHORITIES_KEY) => Err(Unusable::NoCa),
        Err(problem) => Err(invalid_bundle(problem)),
    }
}

fn check_config_map_bundle(map: &ConfigMap, level: u32) -> Result<(), Unusable> {
    let text = map.data.get(AUTHORITIES_KEY).map(String::as_bytes);
    let bytes = map.binary_data.get(AUTHORITIES_KEY).map(|blob| blob.0.as_slice());
    if text.or(bytes).is_none_or(|bundle| bundle.trim_ascii().is_empty()) {
        return Err(Unusable::NoCa);
    }
    authorities_of_config_map(map, level).map(drop).map_err(invalid_bundle)
}

fn invalid_bundle(problem: impl fmt::Display) -> Unusable {
    Unusable::Invalid(format!("{} {problem}", DataKey(AUTHORITIES_KEY)))
}
