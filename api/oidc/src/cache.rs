//! A node's cache of one provider's metadata and keys.
//!
//! Requests drive it, one fetch at a time. The only task that it spawns is a single fetch, which retries during an outage and
//! ends by the HTTP client's timeout.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OwnedMutexGuard;
use tokio::time::{Duration, Instant};

use crate::error::ProviderError;
use crate::provider::Provider;

/// Older keys are fetched again, so that a key that the provider withdrew stops working.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The least time between fetches. Anybody can cause one, with a token that names an unknown key.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// One provider, discovered on first use. During an outage, the last keys stay in use.
pub struct CachedProvider {
    issuer: String,
    authority_pem: Option<String>,
    /// Called after each fetch, with its error if it failed.
    observer: fn(&str, Option<&ProviderError>),
    fetched: Mutex<Fetched>,
    /// Held during a fetch; the earliest start of the next one.
    next_fetch: Arc<tokio::sync::Mutex<Instant>>,
}

#[derive(Clone, Default)]
struct Fetched {
    /// The last success, and when it started.
    provider: Option<(Arc<Provider>, Instant)>,
    /// The last fetch if it failed, and when it ended.
    failure: Option<(ProviderError, Instant)>,
}

impl CachedProvider {
    /// An empty cache. `observer` gets the issuer and the error, if any, of each fetch.
    pub fn new(issuer: String, authority_pem: Option<String>, observer: fn(&str, Option<&ProviderError>)) -> Self {
        CachedProvider {
            issuer,
            authority_pem,
            observer,
            fetched: Mutex::default(),
            next_fetch: Arc::new(tokio::sync::Mutex::new(Instant::now())),
        }
    }

    /// The cached provider. It waits for a fetch if there is none or it is old, except during a known outage.
    ///
    /// # Errors
    /// No fetch has succeeded yet.
    pub async fn get(self: &Arc<Self>) -> Result<Arc<Provider>, ProviderError> {
        let Fetched { provider, failure } = self.fetched().clone();
        let Some((provider, started)) = provider else {
            return self.refresh().await;
        };
        if started.elapsed() < MAX_AGE {
            return Ok(provider);
        }
        if failure.is_none() {
            return Ok(self.refresh().await.unwrap_or(provider));
        }
        if let Ok(turn) = Arc::clone(&self.next_fetch).try_lock_owned() {
            let cache = Arc::clone(self);
            // The observer reports a failure.
            tokio::spawn(async move { drop(cache.fetch(turn).await) });
        }
        Ok(provider)
    }

    /// The provider as of now. Concurrent callers share a fetch.
    ///
    /// # Errors
    /// The fetch failed.
    pub async fn refresh(&self) -> Result<Arc<Provider>, ProviderError> {
        let requested = Instant::now();
        let turn = Arc::clone(&self.next_fetch).lock_owned().await;
        let Fetched { provider, failure } = self.fetched().clone();
        match (provider, failure) {
            (Some((provider, started)), _) if started >= requested => Ok(provider),
            (_, Some((error, ended))) if ended >= requested => Err(error),
            _ => self.fetch(turn).await,
        }
    }

    async fn fetch(&self, mut next_fetch: OwnedMutexGuard<Instant>) -> Result<Arc<Provider>, ProviderError> {
        tokio::time::sleep_until(*next_fetch).await;
        let started = Instant::now();
        *next_fetch = started + MIN_INTERVAL;
        let result = Provider::discover(&self.issuer, self.authority_pem.as_deref()).await;
        let result = result.map(Arc::new);
        (self.observer)(&self.issuer, result.as_ref().err());
        let mut fetched = self.fetched();
        fetched.failure = result.as_ref().err().map(|error| (error.clone(), Instant::now()));
        if let Ok(provider) = &result {
            fetched.provider = Some((Arc::clone(provider), started));
        }
        result
    }

    fn fetched(&self) -> MutexGuard<'_, Fetched> {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
