//! `guideway login` and `guideway logout`: single sign-on from a terminal, and the credential plugin that kubectl runs.

mod kubeconfig;
mod loopback;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use guideway_client::token_cache::{self, TokenCache, TokenCacheError};
use guideway_client::{self as client, Access, AccessError, Client, RequestError};
use guideway_oidc::{Claims, IdTokenError, OFFLINE_ACCESS, Provider, ProviderError, Tokens};
use guideway_system::text::{shell, terminal};
use guideway_wire::sign_in::{ProviderList, ProviderSettings, SignedInUser};
use serde_json::json;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Sign in at the cluster's OpenID Connect provider, and write a kubeconfig for guideway and kubectl
    Login(LoginArgs),
    /// Delete the tokens that `guideway login` stored, and revoke them at the provider
    Logout(KubeconfigArg),
    /// Print a valid ID token as an ExecCredential
    #[command(name = token_cache::PLUGIN_COMMAND, hide = true)]
    OidcToken {
        /// The token cache
        cache: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(super) struct LoginArgs {
    /// API URL of any node. Default: that of the last login
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// The cluster's CA certificate, in PEM. Default: that of the last login
    #[arg(long, value_name = "FILE")]
    certificate_authority: Option<PathBuf>,
    /// Name of the OIDCProvider. Default: the only one, or that of the last login
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Print a code to enter on another device, for a host without a browser
    #[arg(long, conflicts_with_all = ["port", "no_browser"])]
    device: bool,
    /// Port of the redirect URI `http://127.0.0.1:PORT/callback`. Default: any free port
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Only print the URL to open
    #[arg(long)]
    no_browser: bool,
    /// Ask for the scope offline_access, whose refresh token outlives your session at the provider
    #[arg(long)]
    offline_access: bool,
    #[command(flatten)]
    file: KubeconfigArg,
}

#[derive(Debug, Args)]
pub(super) struct KubeconfigArg {
    /// The kubeconfig of this login. Default: KUBECONFIG if `guideway login` wrote it, then ~/.config/guideway/kubeconfig
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// Why a login or logout failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoginError {
    #[error("{0} is required for the first login; ask the cluster's administrator")]
    Missing(&'static str),
    #[error("--server: {0:?} must be an https URL, such as https://192.0.2.10:7443")]
    NotHttps(String),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} exists, and `guideway login` would replace its credentials; name another file with --kubeconfig", .0.display())]
    ForeignKubeconfig(PathBuf),
    #[error("the cluster has no OIDCProvider; an administrator must create one")]
    NoProvider,
    #[error("--provider must name one of the cluster's OIDCProviders: {0}")]
    WhichProvider(String),
    #[error("OIDCProvider {0:?} has no client for `guideway login`; an administrator must set spec.cliClientID")]
    NoClient(String),
    #[error("cannot listen for the provider's redirect: {0}; choose another --port, or use --device")]
    Listen(io::Error),
    #[error("the sign-in was not completed within 10 minutes")]
    Timeout,
    #[error("you signed in at the provider, but the cluster rejects the ID token; its audit log has the reason")]
    Rejected,
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error(transparent)]
    IdToken(#[from] IdTokenError),
    #[error(transparent)]
    Cache(#[from] TokenCacheError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Runs the command, and returns its standard output.
pub(super) async fn execute(task: Task) -> Result<String, LoginError> {
    match task {
        Task::Login(args) => Box::pin(login(&args)).await,
        Task::Logout(file) => Box::pin(logout(&kubeconfig::path(file.kubeconfig.as_deref())?)).await,
        Task::OidcToken { cache } => {
            let token = Box::pin(token_cache::id_token(&cache)).await?;
            let expires = Claims::unverified(&token).map(|claims| claims.expires().to_string());
            let status = json!({ "token": token, "expirationTimestamp": expires });
            let credential =
                json!({ "apiVersion": kubeconfig::EXEC_VERSION, "kind": "ExecCredential", "status": status });
            Ok(format!("{credential}\n"))
        }
    }
}

async fn login(args: &LoginArgs) -> Result<String, LoginError> {
    let path = kubeconfig::path(args.file.kubeconfig.as_deref())?;
    kubeconfig::check_replaceable(&path)?;
    let cache_path = kubeconfig::cache_path(&path);
    let last = TokenCache::read(&cache_path).ok();
    let (server, cluster_authority) = cluster(args, last.as_ref())?;
    let connect = |token: Option<&str>| {
        let text = kubeconfig::render(&server, &cluster_authority, &json!({ "token": token }));
        Access::from_text(&path, &text, None).map(|access| Client::new(access, REQUEST_TIMEOUT))
    };
    let ProviderList { providers } = connect(None)?.read("/sign-in/oidc").await?;
    let last_name = last.as_ref().map(|last| last.provider.name.as_str());
    let provider = choose(providers, args.provider.as_deref(), last_name)?;
    let is_known = |last: &&TokenCache| last.provider.name == provider.name;
    let mut needs_offline_access = last
        .as_ref()
        .filter(is_known)
        .is_some_and(|last| last.needs_offline_access);
    let tokens = sign_in(&provider, args, &mut needs_offline_access).await?;
    let SignedInUser { user, .. } = match connect(Some(&tokens.id_token))?.read("/sign-in").await {
        Err(error) if error.has_status(hyper::StatusCode::UNAUTHORIZED) => return Err(LoginError::Rejected),
        other => other?,
    };
    if tokens.refresh_token.is_none() {
        client::warn(&[
            "the provider issued no refresh token, so this login ends when its ID token expires".to_owned(),
        ]);
    }
    kubeconfig::write(&path, &server, &cluster_authority)?;
    let cache = TokenCache {
        server,
        cluster_authority,
        provider,
        tokens: Some(tokens),
        needs_offline_access,
    };
    let _lock = token_cache::lock(&cache_path).await?;
    cache.write(&cache_path)?;
    Ok(format!(
        "Signed in as {}.\nUse the API: export KUBECONFIG={}\n",
        terminal::field(&user),
        shell::word(&path.display().to_string())
    ))
}

/// The API's URL and the PEM of its CA.
fn cluster(args: &LoginArgs, last: Option<&TokenCache>) -> Result<(String, String), LoginError> {
    let server = args.server.as_ref().or(last.map(|last| &last.server));
    let server = server.ok_or(LoginError::Missing("--server"))?;
    if !server.starts_with("https://") {
        return Err(LoginError::NotHttps(server.clone()));
    }
    let authority = match (&args.certificate_authority, last) {
        (Some(path), _) => std::fs::read_to_string(path).map_err(|source| file_error(path, source))?,
        (None, Some(last)) => last.cluster_authority.clone(),
        (None, None) => return Err(LoginError::Missing("--certificate-authority")),
    };
    Ok((server.trim_end_matches('/').to_owned(), authority))
}

fn choose(
    mut providers: Vec<ProviderSettings>,
    named: Option<&str>,
    last: Option<&str>,
) -> Result<ProviderSettings, LoginError> {
    let names: Vec<&str> = providers.iter().map(|provider| provider.name.as_str()).collect();
    let wanted = match names[..] {
        [] => return Err(LoginError::NoProvider),
        [only] => named.or(Some(only)),
        _ => named.or(last),
    };
    let index = names.iter().position(|name| Some(*name) == wanted);
    let index = index.ok_or_else(|| LoginError::WhichProvider(names.join(", ")))?;
    let provider = providers.swap_remove(index);
    match provider.client_id {
        Some(_) => Ok(provider),
        None => Err(LoginError::NoClient(provider.name)),
    }
}

/// Asks for offline access only of a provider that gives no refresh token without it, and notes that in `needs_offline_access`.
async fn sign_in(
    settings: &ProviderSettings,
    args: &LoginArgs,
    needs_offline_access: &mut bool,
) -> Result<Tokens, LoginError> {
    let provider = token_cache::discover(settings).await?;
    let is_offline =
        args.offline_access || *needs_offline_access || settings.scopes.iter().any(|scope| scope == OFFLINE_ACCESS);
    let tokens = authorize(&provider, settings, args, is_offline).await?;
    if tokens.refresh_token.is_some() || is_offline || !provider.supports_scope(OFFLINE_ACCESS) {
        return Ok(tokens);
    }
    instruct("The provider renews a login only with offline access, so it asks you once more.");
    match authorize(&provider, settings, args, true).await {
        Ok(offline) => {
            *needs_offline_access = offline.refresh_token.is_some();
            Ok(offline)
        }
        Err(error) => {
            client::warn(&[format!("no offline access: {error}")]);
            Ok(tokens)
        }
    }
}

async fn authorize(
    provider: &Provider,
    settings: &ProviderSettings,
    args: &LoginArgs,
    is_offline: bool,
) -> Result<Tokens, LoginError> {
    let mut scopes = settings.scopes.clone();
    scopes.retain(|scope| scope != OFFLINE_ACCESS);
    scopes.extend(is_offline.then(|| OFFLINE_ACCESS.to_owned()));
    if !args.device {
        return loopback::sign_in(provider, settings, &scopes, args).await;
    }
    let prompt = |url: &str, code: &str| instruct(&format!("Open {url} and enter the code {code}"));
    Ok(provider.authorize_device(settings.client_id(), &scopes, prompt).await?)
}

async fn logout(path: &Path) -> Result<String, LoginError> {
    let cache_path = kubeconfig::cache_path(path);
    if !cache_path.exists() {
        return Ok("You are not signed in.\n".to_owned());
    }
    let _lock = token_cache::lock(&cache_path).await?;
    let mut cache = TokenCache::read(&cache_path)?;
    let refresh_token = cache.tokens.take().and_then(|tokens| tokens.refresh_token);
    cache.write(&cache_path)?;
    if let Some(token) = refresh_token {
        let settings = &cache.provider;
        let revoked = async {
            token_cache::discover(settings)
                .await?
                .revoke(settings.client_id(), &token)
                .await
        };
        if let Err(error) = revoked.await {
            client::warn(&[format!("the refresh token is deleted, but not revoked: {error}")]);
        }
    }
    Ok("Signed out.\n".to_owned())
}

/// Tells the user what to do, on standard error.
fn instruct(text: &str) {
    // Ignore a closed standard error.
    drop(writeln!(io::stderr().lock(), "{}", terminal::field(text)));
}

fn file_error(path: &Path, source: io::Error) -> LoginError {
    LoginError::File {
        path: path.to_owned(),
        source,
    }
}
