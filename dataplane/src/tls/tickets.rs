//! Session tickets that every node of a cluster accepts.
//!
//! ```text
//! secret := HMAC-SHA256(cluster seed, label | the listener's private keys)
//! key    := HMAC-SHA256(secret, period)
//! ticket := period (8 bytes) | nonce (12 bytes) | AES-256-GCM-SIV ciphertext and tag
//! ```
//!
//! A period is [`ROTATION_SECONDS`] of Unix time. Nodes derive the keys, so rotation needs neither quorum nor messages.
//! The keys of the previous and the next period are accepted too, which covers the ticket's lifetime and clocks that
//! differ.
//!
//! Whoever has the seed and the private keys can derive every period's key. A TLS 1.2 ticket holds the session's master
//! secret, so such sessions become forward secret only when the private key is replaced. TLS 1.3 resumes with a new key
//! exchange.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use guideway_maglev::Seed;
use rustls::server::ProducesTickets;

/// How long one key encrypts tickets, and the lifetime that clients are told.
const ROTATION_SECONDS: u32 = 6 * 60 * 60;
const LABEL: &[u8] = b"guideway: TLS session tickets 1\0";

/// Encrypts and decrypts the tickets of listeners with the same private keys.
pub(super) struct Ticketer {
    secret: Vec<u8>,
    /// Derived by the first handshake of each period.
    keys: ArcSwapOption<Keys>,
}

/// The keys that are valid during one period.
struct Keys {
    period: u64,
    by_period: Vec<(u64, RandomizedNonceKey)>,
}

impl Ticketer {
    pub(super) fn new<'a>(seed: Seed, private_keys: impl IntoIterator<Item = &'a [u8]>) -> Ticketer {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &seed.0));
        context.update(LABEL);
        for key in private_keys {
            context.update(key);
        }
        Ticketer {
            secret: context.sign().as_ref().to_vec(),
            keys: ArcSwapOption::empty(),
        }
    }

    fn encrypt_in(&self, period: u64, plain: &[u8]) -> Option<Vec<u8>> {
        let keys = self.keys(period);
        let mut sealed = plain.to_vec();
        let nonce = keys
            .of(period)?
            .seal_in_place_append_tag(Aad::empty(), &mut sealed)
            .ok()?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        Some([period.to_be_bytes().as_slice(), nonce.as_slice(), sealed.as_slice()].concat())
    }

    fn decrypt_in(&self, period: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let (issued, rest) = ticket.split_first_chunk::<8>()?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>()?;
        let keys = self.keys(period);
        let key = keys.of(u64::from_be_bytes(*issued))?;
        let mut plain = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = key.open_in_place(nonce, Aad::empty(), &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    fn keys(&self, period: u64) -> Arc<Keys> {
        if let Some(keys) = self.keys.load_full().filter(|keys| keys.period == period) {
            return keys;
        }
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &self.secret);
        let by_period = (period.saturating_sub(1)..=period + 1).filter_map(|period| {
            let key = hmac::sign(&secret, &period.to_be_bytes());
            Some((period, RandomizedNonceKey::new(&AES_256_GCM_SIV, key.as_ref()).ok()?))
        });
        let keys = Arc::new(Keys {
            period,
            by_period: by_period.collect(),
        });
        self.keys.store(Some(Arc::clone(&keys)));
        keys
    }
}

impl Keys {
    fn of(&self, period: u64) -> Option<&RandomizedNonceKey> {
        let (_, key) = self.by_period.iter().find(|(own, _)| *own == period)?;
        Some(key)
    }
}

impl ProducesTickets for Ticketer {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        ROTATION_SECONDS
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.encrypt_in(current_period()?, plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.decrypt_in(current_period()?, cipher)
    }
}

/// Without the keys.
impl fmt::Debug for Ticketer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticketer").finish_non_exhaustive()
    }
}

fn current_period() -> Option<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(now.as_secs() / u64::from(ROTATION_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticketer(seed: u8, key: &str) -> Ticketer {
        Ticketer::new(Seed([seed; 16]), [key.as_bytes()])
    }

    #[test]
    fn another_node_accepts_a_ticket_for_one_period_either_way() {
        let ticket = ticketer(1, "key").encrypt_in(100, b"session").expect("a ticket");
        let other = ticketer(1, "key");
        for period in 98..=102 {
            let wanted = (99..=101).contains(&period).then(|| b"session".to_vec());
            assert_eq!(other.decrypt_in(period, &ticket), wanted, "period {period}");
        }
    }

    #[test]
    fn ticket_needs_same_seed_and_key() {
        let ticket = ticketer(1, "key").encrypt_in(100, b"session").expect("a ticket");
        assert_eq!(ticketer(2, "key").decrypt_in(100, &ticket), None);
        assert_eq!(ticketer(1, "other").decrypt_in(100, &ticket), None);
    }

    #[test]
    fn changed_or_truncated_ticket_is_refused() {
        let ticketer = ticketer(1, "key");
        let ticket = ticketer.encrypt_in(100, b"session").expect("a ticket");
        for index in 0..ticket.len() {
            let mut changed = ticket.clone();
            // In the period's last byte this names period 101, whose key is valid too, and another one.
            changed[index] ^= 1;
            assert_eq!(ticketer.decrypt_in(100, &changed), None, "byte {index}");
            assert_eq!(ticketer.decrypt_in(100, &ticket[..index]), None, "{index} bytes");
        }
    }
}
