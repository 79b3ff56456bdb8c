//! The identity and source of a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use guideway_identity::UserIdentity;
use guideway_state::rbac::User;

use crate::http::connections::Connection;
use crate::request::credential::Credential;

/// Connection-level information about a client.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) tls: bool,
    /// The client certificate's identity, verified against the cluster CA in the handshake.
    pub(crate) certificate: Option<UserIdentity>,
    /// Its entry in the connection table.
    pub(crate) connection: Arc<Connection>,
}

/// The sender of a request.
#[derive(Debug)]
pub(crate) struct Caller {
    /// The effective user.
    pub(crate) user: User,
    /// The authenticated user, if the request uses impersonation.
    pub(crate) impersonator: Option<String>,
    /// The client address; `None` only in tests without a connection.
    pub(crate) source: Option<SocketAddr>,
    /// `None` for an anonymous caller.
    pub(crate) credential: Option<Credential>,
    /// The connection that the request came on.
    pub(crate) connection: Option<Arc<Connection>>,
    audited: AtomicBool,
}

impl Caller {
    /// A caller authenticated as `user`, optionally impersonating `other`.
    pub(crate) fn signed_in(user: User, other: Option<User>, credential: Credential, peer: Option<&Peer>) -> Caller {
        let (user, impersonator) = match other {
            Some(other) => (other, Some(user.name)),
            None => (user, None),
        };
        Caller {
            user,
            impersonator,
            source: peer.map(|peer| peer.address),
            credential: Some(credential),
            connection: peer.map(|peer| Arc::clone(&peer.connection)),
            audited: AtomicBool::new(false),
        }
    }

    /// An unauthenticated caller.
    pub(crate) fn anonymous(source: Option<SocketAddr>) -> Caller {
        Caller {
            user: User::anonymous(),
            impersonator: None,
            source,
            credential: None,
            connection: None,
            audited: AtomicBool::new(false),
        }
    }

    /// The user whose share of the limits a request uses. Impersonating others gives no further shares.
    pub(crate) fn account(&self) -> &str {
        self.impersonator.as_ref().unwrap_or(&self.user.name)
    }

    /// The user's group `tenant:NAME`. Its members share limits, so that more users give a tenant no larger share.
    pub(crate) fn tenant(&self) -> Option<&str> {
        let mut groups = self.user.groups.iter().map(String::as_str);
        groups.find(|group| self.impersonator.is_none() && group.starts_with(guideway_oidc::TENANT_GROUP_PREFIX))
    }

    /// The queue in which its requests wait.
    pub(crate) fn queue(&self) -> &str {
        self.tenant().unwrap_or_else(|| self.account())
    }

    /// Id of the token that was used.
    pub(crate) fn token(&self) -> Option<&str> {
        self.credential.as_ref()?.token()
    }

    /// Marks the request as audited, so that it is not logged twice.
    pub(crate) fn set_audited(&self) {
        self.audited.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_audited(&self) -> bool {
        self.audited.load(Ordering::Relaxed)
    }
}
