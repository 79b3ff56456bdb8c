//! Join tokens and member keys.

use guideway_plan::digest::Digest;
use guideway_plan::node::{NodeId, NodeInfo};
use guideway_resources::meta::UnixMillis;
use guideway_status::wording;
use serde::{Deserialize, Serialize};

use super::State;
use super::reconcile::Events;
use crate::outcome::{InvalidJoinToken, Refusal};

/// The replicated record of a join token. It omits the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRecord {
    /// SHA-256 of the secret.
    pub secret: Digest,
    /// The token's expiry time.
    pub expires: UnixMillis,
    /// The node that joined with it last.
    pub used_by: Option<NodeId>,
    /// How many nodes may join with it; `None` for a single-use token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u8>,
    /// The nodes that joined before `used_by`. Always empty for a single-use token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub used_before: Vec<NodeId>,
}

impl JoinTokenRecord {
    fn users(&self) -> impl Iterator<Item = NodeId> {
        self.used_before.iter().copied().chain(self.used_by)
    }

    fn is_used_up(&self) -> bool {
        self.users().count() >= usize::from(self.nodes.unwrap_or(1))
    }

    fn record_use(&mut self, node: NodeId) {
        if self.users().any(|user| user == node) {
            return;
        }
        if self.nodes.is_some() {
            self.used_before.extend(self.used_by);
        }
        self.used_by = Some(node);
    }
}

impl State {
    /// Maximum number of unexpired tokens; more are refused with `TooMany`.
    pub(crate) const JOIN_TOKENS_KEPT: usize = 64;

    /// Maximum keys per member: the current one and, during a rotation, the new one.
    pub(crate) const KEYS_PER_NODE: usize = 2;

    /// Tokens with which nodes can join or have joined, by id.
    pub fn join_tokens(&self) -> impl Iterator<Item = (&str, &JoinTokenRecord)> {
        self.join_tokens.iter().map(|(id, record)| (id.as_str(), record))
    }

    /// The highest node ID ever assigned. A lower ID without a member belongs to a removed node.
    pub fn highest_node(&self) -> NodeId {
        NodeId(self.next_node)
    }

    /// Checks that a token is valid at `now` for a node with this key.
    ///
    /// # Errors
    /// Why the token is invalid. An unknown ID and a wrong secret are indistinguishable to the caller.
    pub fn check_join_token(
        &self,
        id: &str,
        secret: &Digest,
        key: &Digest,
        now: UnixMillis,
    ) -> Result<(), InvalidJoinToken> {
        let token = self.join_tokens.get(id).filter(|token| token.secret == *secret);
        let token = token.ok_or(InvalidJoinToken::Unknown)?;
        if token.is_used_up() && !token.users().any(|node| self.is_join_retry(node, key)) {
            Err(InvalidJoinToken::Used)
        } else if token.expires <= now {
            Err(InvalidJoinToken::Expired)
        } else {
            Ok(())
        }
    }

    /// With a multi-use token, a retry must have the name and the key of the first attempt. Otherwise a command that was copied
    /// to a second host would replace a node that has not started yet, and a retry could exceed the token's limit.
    fn check_retry(&self, id: &str, name: &str, key: &Digest) -> Result<(), Refusal> {
        let Some(token) = self.join_tokens.get(id).filter(|token| token.nodes.is_some()) else {
            return Ok(());
        };
        let named = self.node_named(name);
        match token.users().find(|node| Some(*node) == named) {
            Some(node) if !self.is_join_retry(node, key) => Err(Refusal::NodeNameTaken(name.to_owned())),
            None if token.is_used_up() => Err(Refusal::JoinToken {
                id: id.to_owned(),
                fault: InvalidJoinToken::Used,
            }),
            _ => Ok(()),
        }
    }

    /// Whether this member joined with this key and has not started yet, so it may have missed the response.
    fn is_join_retry(&self, node: NodeId, key: &Digest) -> bool {
        let record = self.nodes.get(&node);
        record.is_some_and(|record| record.incarnation.is_none() && record.keys == [*key])
    }

    pub(super) fn create_join_token(
        &mut self,
        id: String,
        secret: Digest,
        expires: UnixMillis,
        nodes: Option<u8>,
    ) -> Result<(), Refusal> {
        let ended: Vec<String> = self
            .join_tokens
            .iter()
            .filter(|(_, token)| token.expires <= self.time)
            .map(|(id, _)| id.clone())
            .collect();
        if self.join_tokens.len() - ended.len() >= State::JOIN_TOKENS_KEPT {
            return Err(Refusal::TooMany {
                what: wording::JOIN_TOKENS.at(self).to_owned(),
                limit: State::JOIN_TOKENS_KEPT as u64,
            });
        }
        for id in ended {
            self.join_tokens.remove(&id);
        }
        let token = JoinTokenRecord {
            secret,
            expires,
            used_by: None,
            nodes,
            used_before: Vec::new(),
        };
        self.join_tokens.insert(id, token);
        Ok(())
    }

    /// Revokes a token. Members that joined with it are not affected.
    pub(super) fn revoke_join_token(&mut self, id: &str) -> Result<(), Refusal> {
        match self.join_tokens.remove(id) {
            Some(_) => Ok(()),
            None => Err(Refusal::JoinToken {
                id: id.to_owned(),
                fault: InvalidJoinToken::Unknown,
            }),
        }
    }

    /// Adds the node that presents a token, and counts the use.
    pub(super) fn admit(
        &mut self,
        facts: NodeInfo,
        key: Digest,
        id: String,
        secret: &Digest,
        events: &mut Events,
    ) -> Result<NodeId, Refusal> {
        if let Err(fault) = self.check_join_token(&id, secret, &key, self.time) {
            return Err(Refusal::JoinToken { id, fault });
        }
        self.check_retry(&id, &facts.name, &key)?;
        let node = self.join_node(facts)?;
        if let Some(record) = self.nodes.get_mut(&node) {
            record.keys = vec![key];
        }
        if let Some(token) = self.join_tokens.get_mut(&id) {
            token.record_use(node);
        }
        events.members = true;
        Ok(node)
    }

    /// Sets the keys that authenticate a member.
    pub(super) fn set_node_keys(&mut self, node: NodeId, mut keys: Vec<Digest>) -> Result<(), Refusal> {
        let record = self.nodes.get_mut(&node).ok_or(Refusal::UnknownNode(node))?;
        keys.truncate(State::KEYS_PER_NODE);
        record.keys = keys;
        Ok(())
    }
}
