//! Creates join tokens.

use std::time::Duration;

use guideway_identity::{Digest, JoinToken, TokenError};
use guideway_plan::digest;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Outcome, Refusal};
use rustls_pki_types::UnixTime;

use crate::raft::propose::{Committed, ProposeError};
use crate::server::Consensus;
use crate::server::local_client::{LocalClient, LocalClientError};

/// Why a join token could not be created.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    /// Token generation failed.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The cluster rejected the token.
    #[error("failed to create a join token: {0}; revoke unused tokens, or wait until they expire")]
    Refused(Box<Refusal>),
    /// The cluster level has no tokens for several nodes.
    #[error(
        "a join token for several nodes needs cluster level {needed}; run `guideway cluster finalize`, or create a token for each node"
    )]
    LevelTooLow {
        /// The level that has them.
        needed: u32,
    },
    /// The proposal failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The request to the local node failed.
    #[error(transparent)]
    Beside(#[from] LocalClientError),
}

impl Consensus {
    /// Creates a token that lets one node join within `life`, through the member at `address` (`host:port`).
    ///
    /// # Errors
    /// The proposal failed or was refused.
    pub async fn invite(&self, address: &str, life: Duration) -> Result<JoinToken, InviteError> {
        let authority = self.credentials().keyring().active().fingerprint();
        let (token, command) = invitation(authority, address, life, 1)?;
        let committed = self.propose(command).await?;
        check_accepted(&committed)?;
        // The joining node will present the token to this node, which must have applied it by then.
        self.node.context.wait_applied(committed.index).await;
        Ok(token)
    }
}

impl LocalClient {
    /// Creates a token that lets one node join within `life`, through the member at `address` (`host:port`).
    ///
    /// # Errors
    /// The node is unreachable, or the cluster refused.
    pub async fn invite(&self, address: &str, life: Duration) -> Result<JoinToken, InviteError> {
        self.invite_nodes(address, life, 1).await
    }

    /// Like [`LocalClient::invite`], for up to `nodes` nodes, and at least one.
    ///
    /// # Errors
    /// The node is unreachable, or the cluster refused.
    pub async fn invite_nodes(&self, address: &str, life: Duration, nodes: u8) -> Result<JoinToken, InviteError> {
        let (token, command) = invitation(self.authority(), address, life, nodes)?;
        check_accepted(&self.propose(command).await?)?;
        Ok(token)
    }
}

fn invitation(authority: Digest, address: &str, life: Duration, nodes: u8) -> Result<(JoinToken, Command), TokenError> {
    let now = UnixTime::now().as_secs();
    let expires = Duration::from_secs(now.saturating_add(life.as_secs()));
    let token = JoinToken::create(authority, vec![address.to_owned()], UnixTime::since_unix_epoch(expires))?;
    let command = Command::CreateJoinToken {
        id: token.id().to_owned(),
        secret: digest::Digest(token.digest().0),
        expires: UnixMillis(expires.as_secs().saturating_mul(1000)),
        nodes: (nodes > 1).then_some(nodes),
    };
    Ok((token, command))
}

fn check_accepted(committed: &Committed) -> Result<(), InviteError> {
    match &committed.outcome {
        Outcome::Refused(Refusal::LevelTooLow { needed, .. }) => Err(InviteError::LevelTooLow { needed: *needed }),
        Outcome::Refused(refusal) => Err(InviteError::Refused(Box::new(refusal.clone()))),
        _ => Ok(()),
    }
}
