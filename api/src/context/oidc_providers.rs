//! This node's caches of the OIDC providers' metadata and keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use guideway_oidc::{CachedProvider, ProviderError};
use guideway_resources::resource::OidcProvider;
use guideway_state::State;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::http::metrics;
use crate::http::status::Status;
use crate::request::oidc;

/// Authorization codes that a node redeems at once; more sign-ins get 429.
const MAX_EXCHANGES: usize = 32;

/// The issuer and its CA bundle. Other changes to an OIDCProvider keep the keys, which matters during an outage.
type Key = (String, Option<String>);

pub(crate) struct OidcProviders {
    /// Bounded by the number of OIDCProviders.
    caches: Mutex<BTreeMap<Key, Arc<CachedProvider>>>,
    exchanges: Semaphore,
    /// The sessions that are being checked; bounded by their number.
    checks: Mutex<BTreeSet<String>>,
}

impl OidcProviders {
    pub(crate) fn new() -> OidcProviders {
        OidcProviders {
            caches: Mutex::default(),
            exchanges: Semaphore::new(MAX_EXCHANGES),
            checks: Mutex::default(),
        }
    }

    /// The cache of one of the providers in `state`.
    pub(crate) fn cache(&self, state: &State, provider: &OidcProvider) -> Arc<CachedProvider> {
        let key = key_of(provider);
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cache) = caches.get(&key) {
            return Arc::clone(cache);
        }
        caches.retain(|key, _| oidc::providers(state).any(|provider| key_of(provider) == *key));
        let cache = Arc::new(CachedProvider::new(key.0.clone(), key.1.clone(), observe));
        caches.insert(key, Arc::clone(&cache));
        cache
    }

    /// Returns whether the session's check was not under way.
    pub(crate) fn begin_check(&self, session: &str) -> bool {
        (self.checks.lock().unwrap_or_else(PoisonError::into_inner)).insert(session.to_owned())
    }

    pub(crate) fn end_check(&self, session: &str) {
        (self.checks.lock().unwrap_or_else(PoisonError::into_inner)).remove(session);
    }

    /// A slot for redeeming an authorization code, or 429.
    pub(crate) fn admit_exchange(&self) -> Result<SemaphorePermit<'_>, Status> {
        self.exchanges.try_acquire().map_err(|_| {
            metrics::refused(metrics::Bound::SignIns);
            Status::too_many_requests(format!(
                "this node has {MAX_EXCHANGES} sign-ins in progress, which is the limit; try again"
            ))
        })
    }
}

fn key_of(provider: &OidcProvider) -> Key {
    let spec = &provider.spec;
    (spec.issuer_url.clone(), spec.certificate_authority.clone())
}

fn observe(issuer: &str, error: Option<&ProviderError>) {
    metrics::oidc_discovery(error.is_none());
    if let Some(error) = error {
        tracing::warn!(issuer, error = error.to_string(), "OIDC discovery failed");
    }
}
