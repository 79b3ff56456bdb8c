//! Dashboard sign-in by authorization code with PKCE.
//!
//! `GET /sign-in/oidc` lists the providers. `POST` returns a provider's authorization URL and a signed transaction, which the page
//! keeps in its tab's session storage. The provider redirects to the dashboard, which posts the code and the transaction to
//! `/sign-in/oidc/callback`. No node stores the transaction, so any node can finish it.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State as Shared};
use axum::http::request::Parts;
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;
use guideway_oidc::{Authorization, Client, ProviderError};
use guideway_resources::object::FieldValidation;
use guideway_resources::resource::OidcProvider;
use guideway_resources::{Kind, Object, ObjectKey, sealing};
use guideway_state::State;
use guideway_wire::sign_in::{ProviderList, ProviderSettings};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{bearer, session};
use crate::auth::authentication::origin::{self, Origin};
use crate::auth::{authentication, login, middleware};
use crate::context::Server;
use crate::http::auth_failure::Refused;
use crate::http::body::Payload;
use crate::http::clock::now;
use crate::http::metrics::AuthFailureKind;
use crate::http::response;
use crate::http::status::Status;
use crate::request::caller::{Caller, Peer};
use crate::request::oidc;

/// Format prefix of a transaction, which keeps it apart from cookies.
const TRANSACTION_PREFIX: &str = "gwo1.";
/// The time that a user has to sign in at the provider.
const TRANSACTION_SECONDS: i64 = 600;
const MAX_BODY_BYTES: usize = 32 * 1024;

#[derive(Deserialize)]
struct Start {
    provider: String,
    #[serde(rename = "redirectURI")]
    redirect_uri: String,
}

/// The parameters of the authorization response, and the transaction.
#[derive(Deserialize)]
struct Callback {
    transaction: String,
    code: String,
    state: String,
    iss: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Transaction {
    provider_version: String,
    expires: i64,
    request: Authorization,
}

/// Needs no credentials.
pub(crate) async fn list(Shared(server): Shared<Arc<Server>>) -> Response<Body> {
    let state = server.cluster.watch().borrow().state.clone();
    let describe = |provider: &OidcProvider| {
        let (name, spec) = (&provider.metadata.name, &provider.spec);
        ProviderSettings {
            name: name.clone(),
            display_name: spec.display_name.as_ref().unwrap_or(name).clone(),
            issuer_url: spec.issuer_url.clone(),
            certificate_authority: spec.certificate_authority.clone(),
            client_id: provider.cli_client_id().map(str::to_owned),
            scopes: provider.scopes(),
            cli_client_secret: spec.cli_client_secret.clone(),
            authorization_parameters: spec.authorization_parameters.clone(),
        }
    };
    let providers = oidc::providers(&state).map(describe).collect();
    login::no_store(response::json(StatusCode::OK, &json!(ProviderList { providers })))
}

/// Starts a sign-in.
pub(crate) async fn start(Shared(server): Shared<Arc<Server>>, request: Request) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let start: Start = read(&server, &head, body).await?;
    let state = server.cluster.watch().borrow().state.clone();
    let provider = oidc::providers(&state).find(|provider| provider.metadata.name == start.provider);
    let missing = || Status::bad_request(format!("provider: there is no OIDCProvider {:?}", start.provider));
    let provider = provider.ok_or_else(missing)?;
    let request = Authorization::new(&start.redirect_uri);
    let request = request.ok_or_else(|| Status::bad_request("redirectURI: must be the dashboard's URL"))?;
    // Report a missing Secret or an outage here, before the user leaves the page that offers other ways to sign in.
    client_secret(&server, &state, provider).map_err(|refused| refused.status)?;
    let cache = server.oidc_providers.cache(&state, provider);
    let discovered = cache.refresh().await;
    let discovered = discovered.map_err(|error| bearer::unavailable(provider, &error).status)?;
    let url = discovered.authorization_url(
        &provider.spec.client_id,
        &request,
        &provider.scopes(),
        &provider.spec.authorization_parameters,
    );
    let transaction = json!(Transaction {
        provider_version: oidc::version(provider),
        expires: now().unix_seconds.saturating_add(TRANSACTION_SECONDS),
        request,
    });
    let transaction = format!("{TRANSACTION_PREFIX}{}", hex::encode(transaction.to_string()));
    let body = json!({ "url": url, "transaction": server.cookie_key.sign(&transaction) });
    Ok(login::no_store(response::json(StatusCode::OK, &body)))
}

/// Finishes a sign-in, and sets the session cookie.
pub(crate) async fn finish(Shared(server): Shared<Arc<Server>>, request: Request) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let callback: Callback = read(&server, &head, body).await?;
    let _permit = server.oidc_providers.admit_exchange()?;
    let peer = head.extensions.get::<Peer>();
    let state = server.cluster.watch().borrow().state.clone();
    let redeemed = Box::pin(redeem(&server, &state, &callback)).await.map_err(disclosed);
    let (provider, grant) = match authentication::throttled(&server, peer, || redeemed) {
        Ok(redeemed) => redeemed,
        Err(refused) => return Ok(middleware::reject(&server, &head, refused).await),
    };
    let credential = session::create(&server, provider, grant).await?;
    let state = server.cluster.watch().borrow().state.clone();
    let user = credential.user(&state, now()).map_err(|refused| refused.status)?;
    let secure = peer.is_some_and(|peer| peer.tls) || origin::is_https(&head.headers);
    let caller = Caller::signed_in(user, None, credential, peer);
    let begun = login::begin(&server, caller, secure, login::OIDC_CALLBACK_PATH).await;
    Ok(begun.unwrap_or_else(IntoResponse::into_response))
}

async fn redeem<'a>(
    server: &Server,
    state: &'a State,
    callback: &Callback,
) -> Result<(&'a OidcProvider, session::Grant), Refused> {
    let transaction = transaction(server, callback)?;
    let provider = oidc::current(state, &transaction.provider_version)?;
    // Against mix-up attacks (RFC 9207).
    if callback
        .iss
        .as_ref()
        .is_some_and(|iss| *iss != provider.spec.issuer_url)
    {
        return Err(invalid("the response comes from another issuer"));
    }
    let secret = client_secret(server, state, provider)?;
    let client = Client {
        id: &provider.spec.client_id,
        secret: secret.as_deref(),
    };
    let cache = server.oidc_providers.cache(state, provider);
    let discovered = cache.get().await;
    let discovered = discovered.map_err(|error| bearer::unavailable(provider, &error))?;
    let exchanged = discovered.exchange_code(client, &transaction.request, &callback.code);
    let tokens = exchanged.await.map_err(|error| match error {
        ProviderError::Refused(_) => invalid(&error.to_string()),
        _ => bearer::unavailable(provider, &error),
    })?;
    let claims = bearer::verify(server, state, provider, &tokens.id_token, &[client.id]).await?;
    let nonce = transaction.request.check_nonce(&claims);
    let identity = nonce.and_then(|()| claims.identity(provider));
    let grant = session::Grant {
        identity: identity.map_err(|error| bearer::rejected(provider, &error))?,
        expiry: claims.expires(),
        refresh_token: tokens.refresh_token,
    };
    Ok((provider, grant))
}

fn transaction(server: &Server, callback: &Callback) -> Result<Transaction, Refused> {
    let signed = server.cookie_key.verify(&callback.transaction);
    let json = signed.and_then(|text| hex::decode(text.strip_prefix(TRANSACTION_PREFIX)?).ok());
    let transaction: Option<Transaction> = json.and_then(|json| serde_json::from_slice(&json).ok());
    match transaction {
        None => Err(invalid("the transaction was not signed by a member of this cluster")),
        Some(found) if found.request.state() != callback.state => {
            Err(invalid("the response belongs to another sign-in request"))
        }
        Some(found) if found.expires <= now().unix_seconds => Err(invalid("the sign-in request has expired")),
        Some(found) => Ok(found),
    }
}

/// The secret of the dashboard's client; `None` for a public client.
pub(super) fn client_secret(
    server: &Server,
    state: &State,
    provider: &OidcProvider,
) -> Result<Option<String>, Refused> {
    let Some(reference) = &provider.spec.client_secret_ref else {
        return Ok(None);
    };
    let key = ObjectKey {
        kind: Kind::Secret,
        namespace: reference.namespace.clone(),
        name: reference.name.clone(),
    };
    let secret = match state.get(&key) {
        Some(Object::Secret(secret)) => sealing::open(secret, server.cluster.sealer()).ok(),
        _ => None,
    };
    let value = secret.and_then(|mut secret| secret.data.remove(OidcProvider::CLIENT_SECRET_KEY));
    // A file usually ends in a newline, which is no part of the secret.
    let text = value.map(|value| String::from_utf8_lossy(&value.0).trim_end().to_owned());
    text.map(Some).ok_or_else(|| {
        let cause = format!(
            "OIDCProvider {:?}: spec.clientSecretRef must name a Secret with the key {}; ask an administrator",
            provider.metadata.name,
            OidcProvider::CLIENT_SECRET_KEY
        );
        Refused {
            kind: AuthFailureKind::Provider,
            status: Status::unavailable(cause.clone()),
            cause,
        }
    })
}

/// Reads the body of a request, which must not come from another site's page.
async fn read<T: DeserializeOwned>(server: &Server, head: &Parts, body: Body) -> Result<T, Status> {
    if Origin::of(&head.uri, &head.headers) == Origin::Cross {
        return Err(Refused::foreign().status);
    }
    let payload = Payload::read(&head.headers, body, MAX_BODY_BYTES);
    let payload = tokio::time::timeout(server.limits.head_timeout, payload).await;
    let payload = payload.map_err(|_elapsed| Status::timeout("the request body did not arrive in time"))??;
    let object = payload.object(FieldValidation::Strict, &mut Vec::new())?;
    serde_json::from_value(object).map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

fn invalid(cause: &str) -> Refused {
    Refused::unauthorized(AuthFailureKind::Unknown, cause.to_owned())
}

/// Tells the user why the sign-in failed. Unlike a bearer token, nothing here can be guessed step by step.
fn disclosed(mut refused: Refused) -> Refused {
    if refused.status.code() == StatusCode::UNAUTHORIZED {
        refused.status = Status::forbidden(format!("single sign-on failed: {}", refused.cause));
    }
    refused
}
