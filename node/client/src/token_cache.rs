//! The file in which `guideway login` keeps its settings and tokens, and the refresh of those tokens.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use guideway_oidc::{Claims, Provider, ProviderError, Tokens};
use guideway_system::private_file::write_private_bytes;
use guideway_wire::sign_in::ProviderSettings;
use serde::{Deserialize, Serialize};

use super::tokens::now;

/// The hidden command that a kubeconfig runs as its credential plugin, with the file as the only argument.
pub const PLUGIN_COMMAND: &str = "oidc-token";

/// An ID token is refreshed this long before it expires, so that it does not expire on its way.
const REFRESH_MARGIN_SECONDS: i64 = 30;

/// The content of the file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenCache {
    /// URL of the API.
    pub server: String,
    /// PEM of the cluster's CA.
    pub cluster_authority: String,
    pub provider: ProviderSettings,
    /// `None` after `guideway logout`.
    pub tokens: Option<Tokens>,
    /// Whether the provider has given a refresh token only for the scope `offline_access`.
    #[serde(default)]
    pub needs_offline_access: bool,
}

/// Why the file yields no valid ID token.
#[derive(Debug, thiserror::Error)]
pub enum TokenCacheError {
    #[error("cannot use the token cache {}: {source}; run `guideway login`", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("you are signed out, or your sign-in has expired; run `guideway login`")]
    SignedOut,
    #[error("your sign-in has expired and cannot be refreshed: {0}; run `guideway login`")]
    Refresh(ProviderError),
}

/// Reads the provider's endpoints and keys.
pub async fn discover(settings: &ProviderSettings) -> Result<Provider, ProviderError> {
    let provider = Provider::discover(&settings.issuer_url, settings.certificate_authority.as_deref()).await?;
    Ok(provider.with_public_secret(settings.cli_client_secret.clone()))
}

impl TokenCache {
    pub fn read(path: &Path) -> Result<TokenCache, TokenCacheError> {
        let cache = std::fs::read(path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        cache.map_err(|source| file_error(path, source))
    }

    /// Replaces the file atomically, readable only by its owner.
    pub fn write(&self, path: &Path) -> Result<(), TokenCacheError> {
        let json = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        let written = json.and_then(|json| write_private_bytes(path, &json));
        written.map_err(|source| file_error(path, source))
    }
}

/// Excludes other writers until the result is dropped. A provider that rotates refresh tokens takes a second use of one for theft.
pub async fn lock(path: &Path) -> Result<File, TokenCacheError> {
    let lock_path = path.with_extension("lock");
    let locked = tokio::task::spawn_blocking(move || {
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(lock_path)?;
        file.lock()?;
        Ok(file)
    });
    let locked = locked.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    locked.map_err(|source| file_error(path, source))
}

/// The ID token in the file, refreshed if it is about to expire.
pub async fn id_token(path: &Path) -> Result<String, TokenCacheError> {
    let _lock = lock(path).await?;
    let mut cache = TokenCache::read(path)?;
    let tokens = cache.tokens.take().ok_or(TokenCacheError::SignedOut)?;
    if seconds_left(&tokens.id_token) > REFRESH_MARGIN_SECONDS {
        return Ok(tokens.id_token);
    }
    match refresh(&cache.provider, &tokens).await {
        Ok(fresh) => {
            let id_token = fresh.id_token.clone();
            cache.tokens = Some(fresh);
            cache.write(path)?;
            Ok(id_token)
        }
        Err(_) if seconds_left(&tokens.id_token) > 0 => Ok(tokens.id_token),
        Err(error) => Err(error),
    }
}

async fn refresh(settings: &ProviderSettings, tokens: &Tokens) -> Result<Tokens, TokenCacheError> {
    let refresh_token = tokens.refresh_token.as_ref().ok_or(TokenCacheError::SignedOut)?;
    let provider = discover(settings).await.map_err(TokenCacheError::Refresh)?;
    let refreshed = provider.refresh(settings.client_id(), refresh_token).await;
    refreshed.map_err(TokenCacheError::Refresh)
}

fn seconds_left(id_token: &str) -> i64 {
    let expires = Claims::unverified(id_token).map_or(0, |claims| claims.expires().unix_seconds);
    expires.saturating_sub(i64::try_from(now().as_secs()).unwrap_or(i64::MAX))
}

fn file_error(path: &Path, source: io::Error) -> TokenCacheError {
    TokenCacheError::File {
        path: path.to_owned(),
        source,
    }
}
