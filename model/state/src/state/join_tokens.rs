//! Join tokens and member keys.

use guideway_plan::digest::Digest;
use guideway_plan::node::{NodeFacts, NodeId};
use guideway_resources::meta::UnixMillis;
use guideway_status::wording;
use serde::{Deserialize, Serialize};

use super::State;
use super::reconcile::Events;
use crate::outcome::{Refusal, TokenFault};

/// A token with which a node joins, as the state knows it: not the secret itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRecord {
    /// SHA-256 of the secret.
    pub secret: Digest,
    /// From then on it opens nothing.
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
    /// The level that introduced join tokens for several nodes.
    pub const MULTI_USE_JOIN_TOKENS: u32 = 7;

    /// Tokens that are kept at most, those that have ended left out; one more is refused with `TooMany`.
    pub const JOIN_TOKENS_KEPT: usize = 64;

    /// Keys of one member that are welcome at most: the one it has, and while it takes a new one that, too.
    pub const KEYS_PER_NODE: usize = 2;

    /// Tokens with which nodes can join or have joined, by id.
    pub fn join_tokens(&self) -> impl Iterator<Item = (&str, &JoinTokenRecord)> {
        self.join_tokens.iter().map(|(id, record)| (id.as_str(), record))
    }

    /// The highest number that a member has had. A lower one that is no member's now was removed.
    pub fn highest_node(&self) -> NodeId {
        NodeId(self.next_node)
    }

    /// Whether a node that shows this token may ask for a place at `now`, for a node with this key.
    ///
    /// # Errors
    /// What is wrong with the token. One that does not exist and one with another secret are the same to who asks.
    pub fn check_join_token(&self, id: &str, secret: &Digest, key: &Digest, now: UnixMillis) -> Result<(), TokenFault> {
        let token = self.join_tokens.get(id).filter(|token| token.secret == *secret);
        let token = token.ok_or(TokenFault::Unknown)?;
        if token.is_used_up() && !token.users().any(|node| self.is_trying_again(node, key)) {
            Err(TokenFault::Used)
        } else if token.expires <= now {
            Err(TokenFault::Expired)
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
            Some(node) if !self.is_trying_again(node, key) => Err(Refusal::NodeNameTaken(name.to_owned())),
            None if token.is_used_up() => Err(Refusal::JoinToken {
                id: id.to_owned(),
                fault: TokenFault::Used,
            }),
            _ => Ok(()),
        }
    }

    /// Whether this member joined with this key and has not started yet: it may not have got the answer.
    fn is_trying_again(&self, node: NodeId, key: &Digest) -> bool {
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

    /// Forgets a token; that of a member changes nothing for it.
    pub(super) fn revoke_join_token(&mut self, id: &str) -> Result<(), Refusal> {
        match self.join_tokens.remove(id) {
            Some(_) => Ok(()),
            None => Err(Refusal::JoinToken {
                id: id.to_owned(),
                fault: TokenFault::Unknown,
            }),
        }
    }

    /// Gives a place to the node that shows a token, and counts the use.
    pub(super) fn admit(
        &mut self,
        facts: NodeFacts,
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

    /// Says by which keys a member is known from now on.
    pub(super) fn set_node_keys(&mut self, node: NodeId, mut keys: Vec<Digest>) -> Result<(), Refusal> {
        let record = self.nodes.get_mut(&node).ok_or(Refusal::UnknownNode(node))?;
        keys.truncate(State::KEYS_PER_NODE);
        record.keys = keys;
        Ok(())
    }
}
