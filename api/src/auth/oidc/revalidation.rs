//! Asks the provider whether the user of a dashboard session may still sign in, by redeeming the session's refresh token.
//!
//! A request with a session whose check is due starts one task, which ends after the provider's response. It first claims the check in
//! the session's ApiToken, because a provider may take a second use of a refresh token for theft.

use std::sync::Arc;

use guideway_oidc::{Claims, Client};
use guideway_resources::Object;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::ApiToken;
use guideway_state::command::Part;
use guideway_state::{Command, State};
use tokio::task::JoinHandle;

use super::{bearer, sign_in};
use crate::context::Server;
use crate::http::clock::now;
use crate::http::errors::object_of;
use crate::request::{credential, oidc};

/// The annotation with the encrypted refresh token.
const REFRESH_TOKEN: &str = "guideway.dev/oidc-refresh-token";
/// The longest time between two checks. They are more frequent if the ID token expires sooner.
const INTERVAL_SECONDS: i64 = 120;
/// The time until the next try, if the provider does not answer.
const RETRY_SECONDS: i64 = 30;
/// How long a session outlasts its last confirmation, while the provider or the cluster's leader does not answer.
const UNCONFIRMED_SECONDS: i64 = 3600;

/// Stores the refresh token in a session, and schedules its next check.
pub(super) fn schedule(
    server: &Server,
    session: &mut ApiToken,
    refresh_token: &str,
    expiry: Option<Timestamp>,
) -> Option<()> {
    let sealed = server
        .cluster
        .sealer()
        .seal(refresh_token.as_bytes(), session.metadata.name.as_bytes())
        .ok()?;
    (session.metadata.annotations).insert(REFRESH_TOKEN.to_owned(), hex::encode(sealed));
    let end = now().unix_seconds + UNCONFIRMED_SECONDS;
    (session.metadata.annotations).insert(oidc::CONFIRM_BY_ANNOTATION.to_owned(), end.to_string());
    let latest = now().unix_seconds + INTERVAL_SECONDS;
    set_due(session, expiry.map_or(latest, |expiry| expiry.unix_seconds.min(latest)));
    Some(())
}

/// Starts the check of a session, if it is due and this node is not at it already.
pub(crate) fn start(server: &Arc<Server>, state: &State, id: &str) -> Option<JoinHandle<()>> {
    let session = credential::record(state, id)?;
    let due: i64 = session.metadata.annotations.get(oidc::CHECK_ANNOTATION)?.parse().ok()?;
    if now().unix_seconds < due {
        return None;
    }
    let (server, session) = (Arc::clone(server), session.clone());
    server.oidc_providers.begin_check(id).then(|| {
        tokio::spawn(async move {
            let id = session.metadata.name.clone();
            Box::pin(check(&server, session)).await;
            server.oidc_providers.end_check(&id);
        })
    })
}

/// `None` if the session stays as it is, for want of a quorum or of an answer.
async fn check(server: &Server, mut session: ApiToken) -> Option<()> {
    set_due(&mut session, now().unix_seconds + RETRY_SECONDS);
    let mut session = replace(server, session).await?;
    let state = server.cluster.watch().borrow().state.clone();
    let provider = oidc::current(&state, oidc::session_version(&session)?).ok()?;
    let sealed = hex::decode(session.metadata.annotations.get(REFRESH_TOKEN)?).ok()?;
    let Ok(opened) = server.cluster.sealer().open(&sealed, session.metadata.name.as_bytes()) else {
        return end(server, &session, "the cluster's key has been rotated").await;
    };
    let (refresh_token, secret) = (
        String::from_utf8(opened).ok()?,
        sign_in::client_secret(server, &state, provider).ok()?,
    );
    let client = Client {
        id: &provider.spec.client_id,
        secret: secret.as_deref(),
    };
    let discovered = server.oidc_providers.cache(&state, provider).get().await.ok()?;
    let response = discovered.revalidate(client, &refresh_token).await;
    let response = response.inspect_err(|error| tracing::warn!(%error, "failed to check a dashboard session"));
    let Some((id_token, rotated)) = response.ok()? else {
        return end(server, &session, "the provider has refused its refresh token").await;
    };
    let claims = match id_token {
        Some(token) => bearer::verify(server, &state, provider, &token, &[client.id])
            .await
            .ok(),
        None => None,
    };
    let is_same = |claims: &Claims| {
        let sorted = |groups: &[String]| std::collections::BTreeSet::from_iter(groups.iter().cloned());
        (claims.identity(provider))
            .is_ok_and(|now| now.user == session.spec.user && sorted(&now.groups) == sorted(&session.spec.groups))
    };
    if !claims.iter().all(is_same) {
        return end(server, &session, "the user's claims have changed").await;
    }
    schedule(
        server,
        &mut session,
        &rotated.unwrap_or(refresh_token),
        claims.as_ref().map(Claims::expires),
    )?;
    replace(server, session).await.map(drop)
}

fn set_due(session: &mut ApiToken, unix_seconds: i64) {
    (session.metadata.annotations).insert(oidc::CHECK_ANNOTATION.to_owned(), unix_seconds.to_string());
}

/// Fails if the session has changed since it was read.
async fn replace(server: &Server, session: ApiToken) -> Option<ApiToken> {
    let command = Command::Replace {
        uid: Some(session.metadata.uid.clone()),
        expected: Some(session.metadata.resource_version),
        object: Object::ApiToken(Arc::new(session)),
        part: Part::Main,
    };
    match object_of(server.cluster.propose(command).await.ok()?.outcome).ok()? {
        Object::ApiToken(stored) => Some(Arc::unwrap_or_clone(stored)),
        _ => None,
    }
}

async fn end(server: &Server, session: &ApiToken, cause: &str) -> Option<()> {
    tracing::info!(user = session.spec.user, cause, "ending a dashboard session");
    let command = Command::Delete {
        key: Object::ApiToken(Arc::new(session.clone())).key(),
        expected: None,
        uid: Some(session.metadata.uid.clone()),
    };
    let committed = server.cluster.propose(command).await.ok()?;
    // The request that waits for this check must see its result.
    server
        .cluster
        .watch()
        .wait_for(|applied| applied.index >= committed.index)
        .await
        .ok()
        .map(drop)
}
