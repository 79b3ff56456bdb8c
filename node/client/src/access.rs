//! Loads the server address and credentials from a kubeconfig.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use serde::Deserialize;

use super::token_cache::{self, PLUGIN_COMMAND, TokenCacheError};

/// An API server and the credentials for it.
#[derive(Clone, Debug)]
pub struct Access {
    /// URL, without a slash at the end.
    pub(super) server: String,
    /// The TLS configuration; `None` only for an `http:` URL.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The bearer token, if any.
    token: Option<String>,
    /// The token cache of `guideway login`, if that wrote the kubeconfig.
    token_cache: Option<PathBuf>,
    /// When the client certificate expires, in Unix seconds.
    not_after: Option<u64>,
}

/// Why a kubeconfig could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A file cannot be read.
    #[error(
        "cannot read the kubeconfig {}: {source}\n\
         Specify another with --kubeconfig FILE or KUBECONFIG. `guideway init` and `guideway join` write one to the \
         data directory, and `guideway kubeconfig` regenerates it.",
        path.display()
    )]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The kubeconfig is invalid.
    #[error("invalid kubeconfig {}: {problem}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The parse or validation error.
        problem: String,
    },
    /// The client certificate has expired.
    #[error("the client certificate in {} has expired; {RENEWAL}", path.display())]
    Expired {
        /// The kubeconfig.
        path: PathBuf,
    },
}

const RENEWAL: &str = "run `guideway kubeconfig` on a node for a new one";
const WARNING_DAYS: u64 = 30;
const DAY_SECONDS: u64 = 86_400;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct File {
    current_context: Option<String>,
    #[serde(default)]
    clusters: Vec<ClusterEntry>,
    #[serde(default)]
    users: Vec<UserEntry>,
    #[serde(default)]
    contexts: Vec<ContextEntry>,
}

#[derive(Deserialize)]
struct ClusterEntry {
    name: String,
    cluster: Cluster,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
}

#[derive(Deserialize)]
struct UserEntry {
    name: String,
    user: User,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    token: Option<String>,
    exec: Option<Exec>,
}

/// A credential plugin. Only that of `guideway login` is supported, and it runs in this process.
#[derive(Deserialize)]
struct Exec {
    args: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct ContextEntry {
    name: String,
    context: Context,
}

#[derive(Deserialize)]
struct Context {
    cluster: String,
    user: String,
}

impl Access {
    /// Loads a kubeconfig's current context. `server` overrides its URL, to reach a specific node.
    ///
    /// # Errors
    /// The file cannot be read or used.
    pub fn from_kubeconfig(path: &Path, server: Option<&str>) -> Result<Access, AccessError> {
        let text = std::fs::read_to_string(path).map_err(|source| AccessError::Read {
            path: path.to_owned(),
            source,
        })?;
        Access::from_text(path, &text, server)
    }

    /// Parses kubeconfig text. Relative file names are resolved next to `path`.
    ///
    /// # Errors
    /// The kubeconfig is invalid.
    pub fn from_text(path: &Path, text: &str, server: Option<&str>) -> Result<Access, AccessError> {
        Access::parse(path, text, server).map_err(|problem| AccessError::Content {
            path: path.to_owned(),
            problem,
        })
    }

    /// A warning if the client certificate of the kubeconfig at `path` expires within 30 days of `now`.
    ///
    /// # Errors
    /// It has expired.
    pub fn expiry_warning(&self, path: &Path, now: UnixTime) -> Result<Option<String>, AccessError> {
        let Some(not_after) = self.not_after else {
            return Ok(None);
        };
        let left = not_after.checked_sub(now.as_secs());
        let days = left.ok_or_else(|| AccessError::Expired { path: path.to_owned() })? / DAY_SECONDS + 1;
        let unit = if days == 1 { "day" } else { "days" };
        Ok((days <= WARNING_DAYS).then(|| {
            format!(
                "the client certificate in {} expires within {days} {unit}; {RENEWAL}",
                path.display()
            )
        }))
    }

    /// Anonymous access without TLS, for health and metrics endpoints.
    pub fn plain(server: &str) -> Access {
        Access {
            server: server.trim_end_matches('/').to_owned(),
            tls: None,
            token: None,
            token_cache: None,
            not_after: None,
        }
    }

    /// The same credentials for another server.
    pub fn at(&self, server: &str) -> Access {
        Access {
            server: server.trim_end_matches('/').to_owned(),
            ..self.clone()
        }
    }

    /// The bearer token, if any. One from `guideway login` is refreshed as needed.
    pub(super) async fn bearer_token(&self) -> Result<Option<String>, TokenCacheError> {
        match &self.token_cache {
            Some(path) if self.token.is_none() => Box::pin(token_cache::id_token(path)).await.map(Some),
            _ => Ok(self.token.clone()),
        }
    }

    fn parse(path: &Path, text: &str, server: Option<&str>) -> Result<Access, String> {
        let file: File = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let wanted = file.current_context.unwrap_or_default();
        let context = file.contexts.into_iter().find(|entry| entry.name == wanted);
        let context = context.ok_or_else(|| format!("current-context {wanted:?} not found in contexts"))?;
        let Context { cluster, user } = context.context;
        let found = file.clusters.into_iter().find(|entry| entry.name == cluster);
        let cluster = found
            .ok_or_else(|| format!("cluster {cluster:?} not found in clusters"))?
            .cluster;
        let found = file.users.into_iter().find(|entry| entry.name == user);
        let user = found.map(|entry| entry.user).unwrap_or_default();
        let directory = path.parent().unwrap_or(Path::new("."));
        let pem = |data: &Option<String>, file: &Option<PathBuf>| material(directory, data.as_deref(), file.as_deref());
        let authority = pem(&cluster.certificate_authority_data, &cluster.certificate_authority)?;
        let certificate = pem(&user.client_certificate_data, &user.client_certificate)?;
        let key = pem(&user.client_key_data, &user.client_key)?;
        let leaf = certificate
            .as_deref()
            .and_then(|pem| CertificateDer::from_pem_slice(pem).ok());
        let not_after = leaf.and_then(|leaf| Some(guideway_identity::summary(&leaf).ok()?.not_after.as_secs()));
        let tls = client_config(authority, certificate, key)?;
        let token_cache = match user.exec.and_then(|exec| exec.args).as_deref() {
            Some([command, cache]) if command == PLUGIN_COMMAND => Some(directory.join(cache)),
            _ => None,
        };
        Ok(Access {
            token_cache,
            not_after,
            server: server.unwrap_or(&cluster.server).trim_end_matches('/').to_owned(),
            tls: Some(Arc::new(tls)),
            token: user.token,
        })
    }
}

/// Reads PEM from an inline `*-data` field or from a referenced file.
fn material(directory: &Path, data: Option<&str>, file: Option<&Path>) -> Result<Option<Vec<u8>>, String> {
    match (data, file) {
        (Some(data), _) => {
            let decoded = BASE64_STANDARD.decode(data);
            decoded
                .map(Some)
                .map_err(|error| format!("a *-data field is not base64: {error}"))
        }
        (None, Some(file)) => {
            let path = directory.join(file);
            let read = std::fs::read(&path);
            read.map(Some).map_err(|error| format!("{}: {error}", path.display()))
        }
        (None, None) => Ok(None),
    }
}

fn client_config(
    authority: Option<Vec<u8>>,
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(&authority.unwrap_or_default()) {
        let root = root.map_err(|error| format!("certificate-authority: {error}"))?;
        roots
            .add(root)
            .map_err(|error| format!("certificate-authority: {error}"))?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&certificate).collect();
            let chain = chain.map_err(|error| format!("client-certificate: {error}"))?;
            let key = PrivateKeyDer::from_pem_slice(&key).map_err(|error| format!("client-key: {error}"))?;
            builder
                .with_client_auth_cert(chain, key)
                .map_err(|error| format!("client-certificate and client-key: {error}"))
        }
        (None, None) => Ok(builder.with_no_client_auth()),
        (Some(_), None) => Err("client-certificate is set but client-key is missing".to_owned()),
        (None, Some(_)) => Err("client-key is set but client-certificate is missing".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn certificate_is_reported_a_month_before_it_expires() {
        let access = Access {
            not_after: Some(365 * DAY_SECONDS),
            ..Access::plain("")
        };
        let on = |day: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(day * DAY_SECONDS + 1));
            access
                .expiry_warning(Path::new("k"), now)
                .map_err(|error| error.to_string())
        };
        assert_eq!(on(334), Ok(None));
        assert_eq!(
            on(335),
            Ok(Some(format!(
                "the client certificate in k expires within 30 days; {RENEWAL}"
            )))
        );
        assert_eq!(
            on(365),
            Err(format!("the client certificate in k has expired; {RENEWAL}"))
        );
    }
}
