//! The authorization code flow with a loopback redirect (RFC 8252, section 7.3).
//!
//! One task serves the redirect URI, and is aborted when the sign-in ends.

use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::routing::get;
use guideway_oidc::{Authorization, Client, Provider, ProviderError, Tokens};
use hyper::StatusCode;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{LoginArgs, LoginError, instruct};

const PATH: &str = "/callback";
const TIMEOUT: Duration = Duration::from_secs(600);

/// The parameters of an authorization response (RFC 6749, section 4.1.2).
#[derive(Default, Deserialize)]
#[serde(default)]
struct Redirect {
    state: String,
    code: String,
    error: Option<String>,
    error_description: String,
}

/// Sends the user's browser to the provider, and redeems the code that comes back.
pub(super) async fn sign_in(
    provider: &Provider,
    settings: &guideway_wire::sign_in::ProviderSettings,
    scopes: &[String],
    args: &LoginArgs,
) -> Result<Tokens, LoginError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0))).await;
    let listener = listener.map_err(LoginError::Listen)?;
    let address = listener.local_addr().map_err(LoginError::Listen)?;
    let request = Authorization::new(&format!("http://{address}{PATH}"));
    let request = request.ok_or_else(|| LoginError::Listen(io::ErrorKind::InvalidInput.into()))?;
    let (sender, mut redirects) = mpsc::channel(1);
    let router = router(request.state().to_owned(), sender);
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, router).await });
    let client_id = settings.client_id();
    let url = provider.authorization_url(client_id, &request, scopes, &settings.authorization_parameters);
    instruct(&format!("Sign in at {url}"));
    if !args.no_browser {
        open_browser(&url);
    }
    let redirect = tokio::time::timeout(TIMEOUT, redirects.recv()).await;
    let redirect = redirect.ok().flatten().ok_or(LoginError::Timeout)?;
    if let Some(error) = redirect.error {
        return Err(ProviderError::Refused(format!("{error}: {}", redirect.error_description)).into());
    }
    let client = Client {
        id: client_id,
        secret: None,
    };
    let tokens = provider.exchange_code(client, &request, &redirect.code).await?;
    request.check_nonce(&provider.verify(&tokens.id_token, &[client_id])?)?;
    Ok(tokens)
}

/// Any local program or web page can reach the port, so only a response with the request's `state` counts.
fn router(state: String, sender: mpsc::Sender<Redirect>) -> Router {
    let receive = move |Query(redirect): Query<Redirect>| {
        let is_accepted = redirect.state == state && sender.try_send(redirect).is_ok();
        std::future::ready(match is_accepted {
            true => (StatusCode::OK, "Close this page and return to the terminal.\n"),
            false => (
                StatusCode::BAD_REQUEST,
                "This is not the response that guideway login awaits.\n",
            ),
        })
    };
    Router::new().route(PATH, get(receive))
}

fn open_browser(url: &str) {
    let browser = std::env::var_os("BROWSER").unwrap_or_else(|| "xdg-open".into());
    let mut command = tokio::process::Command::new(browser);
    command.arg(url).stdin(Stdio::null());
    // Without a browser, the user opens the printed URL.
    drop(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn());
}
