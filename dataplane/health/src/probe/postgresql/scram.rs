//! The client's side of SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.
//!
//! postgres-protocol has one too, but it refuses more than 100 000 iterations, and hashes the password again for each login.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_lc_rs::{digest, hmac, pbkdf2, rand};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::Semaphore;

use crate::credentials::Login;
use crate::probe::Failure;
use crate::probe::database::{hashing, invalid};

/// The server chooses the count, and hashing cannot be interrupted. With more, the probe fails.
const MAX_ITERATIONS: u32 = 10_000_000;

/// With more iterations, a password waits for [`SLOW_HASHING`].
const FAST_ITERATIONS: u32 = 100_000;

/// Limits slow hashing to one thread, whatever the servers ask for.
static SLOW_HASHING: Semaphore = Semaphore::const_new(1);

/// The most salted passwords of one login. At the limit, all are forgotten.
const MAX_CACHED: usize = 1024;

/// The GS2 header of a client without channel binding.
const HEADER: &str = "n,,";

type SaltedPassword = [u8; digest::SHA256_OUTPUT_LEN];

/// The digest of a salt, and an iteration count.
type CacheKey = (Vec<u8>, NonZeroU32);

/// The salted forms of one password. A server keeps a user's salt, so only the first probe has to hash.
#[derive(Clone, Default)]
pub struct SaltedPasswords(Arc<Mutex<BTreeMap<CacheKey, SaltedPassword>>>);

/// An exchange that waits for the server's challenge.
pub(super) struct Scram {
    nonce: String,
}

/// The answer to a challenge.
pub(super) struct Response {
    /// The client-final-message.
    pub(super) message: String,
    /// The server-final-message of a server that knows the password.
    pub(super) expected: String,
}

/// The server-first-message.
pub(in crate::probe) struct Challenge<'a> {
    text: &'a str,
    nonce: &'a str,
    salt: Vec<u8>,
    iterations: NonZeroU32,
}

impl Scram {
    pub(super) fn new(target: SocketAddr) -> Result<Scram, Failure> {
        let mut random = [0; 18];
        rand::fill(&mut random).map_err(|_| Failure::Local {
            target,
            source: std::io::Error::other("no random numbers are available"),
        })?;
        let nonce = STANDARD.encode(random);
        Ok(Scram { nonce })
    }

    /// The client-first-message. PostgreSQL takes the user from the startup message.
    pub(super) fn first_message(&self) -> String {
        format!("{HEADER}n=,r={}", self.nonce)
    }

    pub(super) async fn respond(self, target: SocketAddr, login: &Login, message: &[u8]) -> Result<Response, Failure> {
        let challenge = match Challenge::parse(message) {
            Some(challenge) if challenge.nonce.starts_with(&self.nonce) => challenge,
            Some(_) | None => return Err(invalid(target, "its SCRAM challenge is malformed")),
        };
        if challenge.iterations.get() > MAX_ITERATIONS {
            return Err(Failure::ScramIterations {
                target,
                iterations: challenge.iterations.get(),
                limit: MAX_ITERATIONS,
            });
        }
        let salted_password = salted_password(target, login, &challenge).await?;
        let without_proof = format!("c={},r={}", STANDARD.encode(HEADER), challenge.nonce);
        let transcript = format!("n=,r={},{},{without_proof}", self.nonce, challenge.text);

        let client_key = sign(&salted_password, "Client Key");
        let stored_key = digest::digest(&digest::SHA256, &client_key);
        let client_signature = sign(stored_key.as_ref(), &transcript);
        let proof = Vec::from_iter(client_key.iter().zip(client_signature).map(|(key, mask)| key ^ mask));
        let server_signature = sign(&sign(&salted_password, "Server Key"), &transcript);
        Ok(Response {
            message: format!("{without_proof},p={}", STANDARD.encode(proof)),
            expected: format!("v={}", STANDARD.encode(server_signature)),
        })
    }
}

impl Challenge<'_> {
    pub(in crate::probe) fn parse(message: &[u8]) -> Option<Challenge<'_>> {
        let text = str::from_utf8(message).ok()?;
        let mut attributes = text.split(',');
        Some(Challenge {
            text,
            nonce: attributes.next()?.strip_prefix("r=")?,
            salt: STANDARD.decode(attributes.next()?.strip_prefix("s=")?).ok()?,
            iterations: attributes.next()?.strip_prefix("i=")?.parse().ok()?,
        })
    }
}

impl SaltedPasswords {
    fn get(&self, key: &CacheKey) -> Option<SaltedPassword> {
        self.lock().get(key).copied()
    }

    fn insert(&self, key: CacheKey, salted: SaltedPassword) {
        let mut cached = self.lock();
        if cached.len() >= MAX_CACHED {
            cached.clear();
        }
        cached.insert(key, salted);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<CacheKey, SaltedPassword>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The hashing thread fills the cache, so a result that comes too late for this probe serves the next.
async fn salted_password(
    target: SocketAddr,
    login: &Login,
    challenge: &Challenge<'_>,
) -> Result<SaltedPassword, Failure> {
    let cache = login.salted_passwords.clone();
    let salt = challenge.salt.clone();
    let iterations = challenge.iterations;
    let key = (digest::digest(&digest::SHA256, &salt).as_ref().to_vec(), iterations);
    if let Some(salted) = cache.get(&key) {
        return Ok(salted);
    }
    let permit = if iterations.get() > FAST_ITERATIONS {
        SLOW_HASHING.acquire().await.ok()
    } else {
        None
    };
    // Another probe may have hashed it while this one waited.
    if let Some(salted) = cache.get(&key) {
        return Ok(salted);
    }
    let password = normalize(&login.password);
    hashing(target, move || {
        let mut salted = SaltedPassword::default();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, &password, &mut salted);
        cache.insert(key, salted);
        drop(permit);
        salted
    })
    .await
}

/// PostgreSQL applies SASLprep to a password that allows it, and uses any other as it is.
fn normalize(password: &[u8]) -> Vec<u8> {
    match str::from_utf8(password).map(stringprep::saslprep) {
        Ok(Ok(prepared)) => prepared.as_bytes().to_vec(),
        Ok(Err(_)) | Err(_) => password.to_vec(),
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}
