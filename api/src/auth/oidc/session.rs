//! Dashboard sessions from single sign-on. Each is an ApiToken whose secret nobody has, so its cookie is valid on every node,
//! and `guideway token` lists and revokes it.

use std::sync::Arc;

use guideway_oidc::Identity;
use guideway_resources::meta::{ObjectMeta, Timestamp, Uid};
use guideway_resources::resource::{ApiToken, ApiTokenSpec, OidcProvider};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::{Command, State};
use uuid::Uuid;

use super::revalidation;
use crate::context::Server;
use crate::http::clock::now;
use crate::http::errors::{not_committed, object_of};
use crate::http::metrics;
use crate::http::query::Freshness;
use crate::http::status::Status;
use crate::request::credential::Credential;
use crate::request::oidc;

/// A sign-in beyond this ends the user's oldest session.
const MAX_SESSIONS_PER_USER: usize = 16;

/// A sign-in beyond this is refused.
const MAX_SESSIONS: usize = 2_000;

/// The sessions that one sign-in deletes at most; later ones delete the rest.
const MAX_DELETES: usize = 32;

/// The result of a sign-in at the provider.
pub(super) struct Grant {
    pub(super) identity: Identity,
    /// Of the ID token.
    pub(super) expiry: Timestamp,
    pub(super) refresh_token: Option<String>,
}

/// Stores a session, and waits until this node knows it.
pub(super) async fn create(server: &Server, provider: &OidcProvider, grant: Grant) -> Result<Credential, Status> {
    let state = server.cluster.watch().borrow().state.clone();
    let (obsolete, remaining) = obsolete(&state, &grant.identity.user);
    if remaining >= MAX_SESSIONS {
        metrics::refused(metrics::Bound::SignIns);
        return Err(Status::too_many_requests(format!(
            "the cluster has {MAX_SESSIONS} dashboard sessions, which is the limit; revoke some with `guideway token revoke`"
        )));
    }
    if !obsolete.is_empty() {
        // The outcome is a refusal if another node deleted one first; the next sign-in deletes the others.
        let deleted = server.cluster.propose(Command::Together(obsolete)).await;
        deleted.map_err(|failure| not_committed(&failure))?;
    }
    let mut session = token(provider, grant.identity)?;
    if grant
        .refresh_token
        .and_then(|token| revalidation::schedule(server, &mut session, &token, Some(grant.expiry)))
        .is_none()
    {
        // Nothing could tell that the user has been disabled.
        session.spec.expiration_timestamp = session.spec.expiration_timestamp.min(grant.expiry);
    }
    let command = Command::Create {
        object: Object::ApiToken(Arc::new(session)),
        uid: Uid(Uuid::new_v4().to_string()),
    };
    let committed = server.cluster.propose(command).await;
    let stored = object_of(committed.map_err(|failure| not_committed(&failure))?.outcome)?;
    let meta = stored.meta();
    server.state(Freshness::NotOlderThan(meta.resource_version)).await?;
    Ok(Credential::Token {
        id: meta.name.clone(),
        uid: meta.uid.clone(),
    })
}

fn token(provider: &OidcProvider, identity: Identity) -> Result<ApiToken, Status> {
    let secret = guideway_identity::ApiToken::create().map_err(|error| Status::internal(error.to_string()))?;
    let lifetime = i64::try_from(provider.session_lifetime().as_secs()).unwrap_or(0);
    Ok(ApiToken {
        metadata: ObjectMeta {
            name: secret.id().to_owned(),
            labels: [(OidcProvider::SESSION_LABEL.to_owned(), provider.metadata.name.clone())].into(),
            annotations: [(oidc::VERSION_ANNOTATION.to_owned(), oidc::version(provider))].into(),
            ..ObjectMeta::default()
        },
        spec: ApiTokenSpec {
            user: identity.user,
            groups: identity.groups,
            secret_hash: secret.digest().to_string(),
            expiration_timestamp: Timestamp {
                unix_seconds: now().unix_seconds.saturating_add(lifetime),
            },
        },
    })
}

/// Deletes for the sessions that have ended or must make room for a new one of `user`, and the number of the others.
fn obsolete(state: &State, user: &str) -> (Vec<Command>, usize) {
    let (now, mut own, mut ended, mut others) = (now(), Vec::new(), Vec::new(), 0);
    for object in state.list(Kind::ApiToken, None, None) {
        let Object::ApiToken(token) = object else { continue };
        let Some(version) = oidc::session_version(token) else {
            continue;
        };
        if token.spec.expiration_timestamp <= now || oidc::current(state, version).is_err() {
            ended.push(object);
        } else if token.spec.user == user {
            own.push(object);
        } else {
            others += 1;
        }
    }
    own.sort_by_key(|object| object.meta().resource_version);
    let excess = own.len().saturating_sub(MAX_SESSIONS_PER_USER - 1);
    let keys = own[..excess].iter().chain(&ended).map(|object| object.key());
    let delete = |key: ObjectKey| Command::Delete {
        key,
        expected: None,
        uid: None,
    };
    (
        keys.take(MAX_DELETES).map(delete).collect(),
        others + own.len() - excess,
    )
}
