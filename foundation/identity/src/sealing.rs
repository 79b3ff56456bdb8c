//! Sealing keys, which encrypt Secrets before replication so that the log, snapshots and backups hold no plaintext.
//!
//! ```text
//! envelope := version (1 byte) | id of the key (8 bytes) | nonce (12 bytes) | ciphertext | tag (16 bytes)
//! ```
//! The cipher is AES-256-GCM-SIV (RFC 8452) with a random nonce; a repeated nonce reveals only whether two plaintexts
//! are equal. The associated data binds an envelope to its object.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, Nonce, RandomizedNonceKey};
use aws_lc_rs::rand;

use crate::digest::{Digest, unhex};

const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const NONCE_BYTES: usize = 12;
/// The envelope version that this binary writes.
const VERSION: u8 = 1;
/// Begins each line of a key file.
const LABEL: &str = "guideway-sealing-key-1";
/// Domain separation prefix for deriving a key ID.
const ID_CONTEXT: &[u8] = b"guideway: id of a sealing key\0";
/// Maximum number of keys in a file.
const MAX_KEYS: usize = 8;

/// A key ID: a truncated hash of the key, shown as 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SealingKeyId([u8; ID_BYTES]);

/// A cluster's sealing keys. The first encrypts, and all can decrypt. `Debug` shows only their IDs.
pub struct SealingKeys {
    keys: Vec<SealingKey>,
}

struct SealingKey {
    id: SealingKeyId,
    bytes: [u8; KEY_BYTES],
    cipher: RandomizedNonceKey,
}

/// Sealing keys could not be generated or parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealingKeysError {
    /// The system's random number generator failed.
    #[error("failed to generate a sealing key: the system's random number generator failed")]
    Random,
    /// The file has no keys.
    #[error("it holds no sealing key")]
    Empty,
    /// The file has too many keys.
    #[error("it holds more than {MAX_KEYS} sealing keys")]
    TooMany,
    /// A line is malformed.
    #[error("line {line} is not a sealing key: it must be \"{LABEL}\" and 64 hexadecimal digits")]
    Line {
        /// The line number, starting at 1.
        line: usize,
    },
}

/// Encryption failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("encryption failed: the system's random number generator failed")]
pub struct SealError;

/// An envelope could not be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The envelope is truncated.
    #[error("it is {bytes} bytes long, too short for an envelope")]
    Short {
        /// Its length.
        bytes: usize,
    },
    /// The envelope version is unsupported.
    #[error(
        "the envelope has version {found}, this binary reads {VERSION}: run the binary that made it, or a newer one"
    )]
    Version {
        /// Its version.
        found: u8,
    },
    /// The envelope's key is not available.
    #[error("it is encrypted with sealing key {sealed}, and this node has {}", ids(has))]
    OtherKey {
        /// The key's id.
        sealed: SealingKeyId,
        /// IDs of the available keys.
        has: Vec<SealingKeyId>,
    },
    /// Authentication failed: the envelope was modified, or belongs to another object.
    #[error("it was changed after it was encrypted, or was encrypted for another object")]
    Forged,
}

impl SealingKeys {
    /// Generates a key.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn generate() -> Result<SealingKeys, SealingKeysError> {
        let mut bytes = [0; KEY_BYTES];
        rand::fill(&mut bytes).map_err(|_| SealingKeysError::Random)?;
        let key = SealingKey::new(bytes).ok_or(SealingKeysError::Random)?;
        Ok(SealingKeys { keys: vec![key] })
    }

    /// Parses a key file: one key per line, starting with the encryption key.
    ///
    /// # Errors
    /// A line is malformed, or there are no keys or too many. The error does not include the input.
    pub fn parse(text: &str) -> Result<SealingKeys, SealingKeysError> {
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        let keys = lines.map(|(number, line)| {
            let digits = line.trim().strip_prefix(LABEL).map(str::trim);
            let bytes = digits.and_then(unhex).and_then(|bytes| bytes.try_into().ok());
            let key = bytes.and_then(SealingKey::new);
            key.ok_or(SealingKeysError::Line { line: number + 1 })
        });
        let keys: Vec<SealingKey> = keys.collect::<Result<_, _>>()?;
        match keys.len() {
            0 => Err(SealingKeysError::Empty),
            1..=MAX_KEYS => Ok(SealingKeys { keys }),
            _ => Err(SealingKeysError::TooMany),
        }
    }

    /// Merges `sources` in this order: `first` as the encryption key, `next` if present, then the others up to the file
    /// limit. Returns `None` if no source has `first`.
    pub fn merged(sources: &[&SealingKeys], first: SealingKeyId, next: Option<SealingKeyId>) -> Option<SealingKeys> {
        let all = || sources.iter().flat_map(|source| &source.keys);
        let find = |id| all().find(|key| key.id == id);
        let mut keys: Vec<SealingKey> = Vec::new();
        for key in [find(first)?].into_iter().chain(next.and_then(find)).chain(all()) {
            if keys.len() < MAX_KEYS && keys.iter().all(|kept| kept.id != key.id) {
                keys.push(SealingKey::new(key.bytes)?);
            }
        }
        Some(SealingKeys { keys })
    }

    /// The contents of the key file, which are secret.
    pub fn text(&self) -> String {
        let lines = self
            .keys
            .iter()
            .map(|key| format!("{LABEL} {}\n", hex::encode(key.bytes)));
        lines.collect()
    }

    /// The ID of the encryption key. Never `None` in practice.
    pub fn current(&self) -> Option<SealingKeyId> {
        self.keys.first().map(|key| key.id)
    }

    /// The IDs of all keys.
    pub fn ids(&self) -> Vec<SealingKeyId> {
        self.keys.iter().map(|key| key.id).collect()
    }

    /// Encrypts `plaintext` and binds it to `context`, which identifies its owner.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn seal(&self, plaintext: &[u8], context: &[u8]) -> Result<Vec<u8>, SealError> {
        let key = self.keys.first().ok_or(SealError)?;
        let mut sealed = plaintext.to_vec();
        let nonce = key
            .cipher
            .seal_in_place_append_tag(Aad::from(key.associated_data(context)), &mut sealed)
            .map_err(|_| SealError)?;
        let mut envelope = Vec::with_capacity(1 + ID_BYTES + NONCE_BYTES + sealed.len());
        envelope.push(VERSION);
        envelope.extend_from_slice(&key.id.0);
        envelope.extend_from_slice(nonce.as_ref());
        envelope.append(&mut sealed);
        Ok(envelope)
    }

    /// Decrypts an envelope that was sealed with `context`.
    ///
    /// # Errors
    /// The key is unavailable, or the envelope is invalid for this context.
    pub fn open(&self, envelope: &[u8], context: &[u8]) -> Result<Vec<u8>, OpenError> {
        let short = OpenError::Short { bytes: envelope.len() };
        let (version, rest) = envelope.split_first().ok_or(short.clone())?;
        if *version != VERSION {
            return Err(OpenError::Version { found: *version });
        }
        let (id, rest) = rest.split_first_chunk::<ID_BYTES>().ok_or(short.clone())?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(short)?;
        let sealed_with = SealingKeyId(*id);
        let key = self.keys.iter().find(|key| key.id == sealed_with);
        let key = key.ok_or_else(|| OpenError::OtherKey {
            sealed: sealed_with,
            has: self.ids(),
        })?;
        let mut plaintext = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = key
            .cipher
            .open_in_place(nonce, Aad::from(key.associated_data(context)), &mut plaintext)
            .map_err(|_| OpenError::Forged)?
            .len();
        plaintext.truncate(length);
        Ok(plaintext)
    }
}

impl SealingKey {
    fn new(bytes: [u8; KEY_BYTES]) -> Option<SealingKey> {
        let digest = Digest::of(&[ID_CONTEXT, &bytes].concat());
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&digest.0[..ID_BYTES]);
        Some(SealingKey {
            id: SealingKeyId(id),
            bytes,
            cipher: RandomizedNonceKey::new(&AES_256_GCM_SIV, &bytes).ok()?,
        })
    }

    /// The envelope header followed by the context.
    fn associated_data(&self, context: &[u8]) -> Vec<u8> {
        [&[VERSION], self.id.0.as_slice(), context].concat()
    }
}

impl SealingKeyId {
    /// The key that an envelope names; `None` if it is too short, or of another version.
    pub fn of_envelope(envelope: &[u8]) -> Option<SealingKeyId> {
        envelope
            .strip_prefix(&[VERSION])?
            .first_chunk()
            .copied()
            .map(SealingKeyId)
    }
}

impl fmt::Display for SealingKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for SealingKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for SealingKeyId {
    type Err = SealingKeysError;

    fn from_str(text: &str) -> Result<SealingKeyId, SealingKeysError> {
        let bytes = unhex(text).and_then(|bytes| bytes.try_into().ok());
        bytes.map(SealingKeyId).ok_or(SealingKeysError::Line { line: 1 })
    }
}

impl fmt::Debug for SealingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealingKeys")
            .field("ids", &self.ids())
            .finish_non_exhaustive()
    }
}

fn ids(ids: &[SealingKeyId]) -> String {
    let texts: Vec<String> = ids.iter().map(SealingKeyId::to_string).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_is_bound_to_its_context() {
        let keys = SealingKeys::generate().expect("random bytes");
        let envelope = keys.seal(b"hunter2", b"a/b/c").expect("sealed");
        assert_eq!(keys.open(&envelope, b"a/b/c").as_deref(), Ok(b"hunter2".as_slice()));
        assert_eq!(keys.open(&envelope, b"a/b/d"), Err(OpenError::Forged));
        assert!(!envelope.windows(7).any(|window| window == b"hunter2"));
        let again = keys.seal(b"hunter2", b"a/b/c").expect("sealed");
        assert_ne!(again, envelope, "another nonce");
        assert_eq!(
            keys.open(&keys.seal(b"", b"").expect("sealed"), b"").as_deref(),
            Ok(b"".as_slice())
        );
    }

    #[test]
    fn tampered_or_truncated_envelope_is_rejected() {
        let keys = SealingKeys::generate().expect("random bytes");
        let envelope = keys.seal(b"text", b"here").expect("sealed");
        for offset in 0..envelope.len() {
            let mut changed = envelope.clone();
            changed[offset] ^= 1;
            assert!(keys.open(&changed, b"here").is_err(), "byte {offset}");
            assert!(keys.open(&envelope[..offset], b"here").is_err(), "{offset} bytes");
        }
        let mut newer = envelope;
        newer[0] = VERSION + 1;
        assert_eq!(
            keys.open(&newer, b"here"),
            Err(OpenError::Version { found: VERSION + 1 })
        );
    }

    #[test]
    fn first_key_encrypts_and_all_decrypt() {
        let old = SealingKeys::generate().expect("random bytes");
        let new = SealingKeys::generate().expect("random bytes");
        let both = SealingKeys::parse(&(new.text() + "\n" + &old.text())).expect("two keys");
        assert_eq!((both.current(), both.ids().len()), (new.current(), 2));
        let before = old.seal(b"1", b"x").expect("sealed");
        let after = both.seal(b"2", b"x").expect("sealed");
        assert_eq!(both.open(&before, b"x").as_deref(), Ok(b"1".as_slice()));
        assert_eq!(new.open(&after, b"x").as_deref(), Ok(b"2".as_slice()));
        let error = old.open(&after, b"x").expect_err("another key").to_string();
        let (sealed, has) = (new.current().expect("a key"), old.current().expect("a key"));
        assert_eq!(
            error,
            format!("it is encrypted with sealing key {sealed}, and this node has {has}")
        );
    }

    #[test]
    fn key_file_round_trips_and_errors_redact() {
        let keys = SealingKeys::generate().expect("random bytes");
        let parsed = SealingKeys::parse(&keys.text()).expect("a valid key file");
        assert_eq!(parsed.ids(), keys.ids());
        assert_eq!(SealingKeys::parse("\n").expect_err("none"), SealingKeysError::Empty);
        let truncated = &keys.text()[..60];
        let error = SealingKeys::parse(truncated).expect_err("a truncated key").to_string();
        assert!(
            error.starts_with("line 1 is not") && !error.contains(&truncated[30..]),
            "{error}"
        );
        assert_eq!(
            SealingKeys::parse(&keys.text().repeat(9)).expect_err("nine"),
            SealingKeysError::TooMany
        );
        assert!(!format!("{keys:?}").contains(&keys.text()[30..60]));
        let id = keys.current().expect("a key");
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
