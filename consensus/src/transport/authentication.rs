//! Authenticates peers: members by certificate and key, joining nodes by token.
//!
//! A member's key is what proves it, because every member can sign certificates. So a member is also let in with a certificate from a CA
//! that this node does not trust: one of the two has missed a rotation, and gets the new keys over this connection.
//!
//! A node judges by the state that it has applied. One that was away may meet members that it has not heard of, or that
//! have taken a new key since. It lets none of them in, but asks the members it does know: what one of them says, with a
//! later index than its own, counts until the log has come as far. Without that, a node that came back could not be
//! reached by a leader that it does not know, from which alone it can learn of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use guideway_identity::{Joiner, PeerIdentity, parse_joiner, parse_peer, verify_issued};
use guideway_model::digest::Digest;
use guideway_model::outcome::TokenFault;
use guideway_model::state::Applied;
use guideway_model::{NodeId, State};
use rustls_pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::identity::credentials::keyring::Keyring;
use crate::runtime::clock;

/// Why someone is not let in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the peer presented no node certificate: {0}")]
    NoNode(String),
    #[error("the peer certificate was not issued by this cluster's CA: {0}")]
    Authority(String),
    #[error("the peer certificate has expired or is not yet valid")]
    Expired,
    #[error("the peer certificate belongs to cluster {0}")]
    OtherCluster(String),
    #[error("the peer is node {0}, which is not a member")]
    NoMember(u64),
    #[error("the peer is node {0}, which was removed from the cluster")]
    Removed(u64),
    #[error("the peer's key is not the one registered for node {0}")]
    OtherKey(String),
    #[error("join token {id} {fault}")]
    Token { id: String, fault: TokenFault },
}

impl Rejection {
    /// Name in metrics.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Rejection::NoNode(_) => "no_node_certificate",
            Rejection::Authority(_) => "other_authority",
            Rejection::Expired => "expired",
            Rejection::OtherCluster(_) => "other_cluster",
            Rejection::NoMember(_) => "not_a_member",
            Rejection::Removed(_) => "removed",
            Rejection::OtherKey(_) => "other_key",
            Rejection::Token { fault, .. } => match fault {
                TokenFault::Unknown => "token_unknown",
                TokenFault::Expired => "token_expired",
                TokenFault::Used => "token_used",
            },
        }
    }
}

/// Who is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A member.
    Member(PeerIdentity),
    /// A node that asks for a place, with a token that would open.
    Joiner(Joiner),
}

/// Members as one of them knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberList {
    /// Log index of the state they are from.
    pub(crate) index: u64,
    /// The highest number that a member has had.
    pub(crate) highest: u64,
    /// By number.
    pub(crate) members: BTreeMap<u64, ListedMember>,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedMember {
    /// `host:port` of its transport.
    pub(crate) address: String,
    /// Its keys.
    pub(crate) keys: Vec<Digest>,
}

impl MemberList {
    /// That of an applied state.
    pub(crate) fn of(applied: &Applied) -> MemberList {
        let member = |(id, record): (NodeId, &guideway_model::node::NodeRecord)| {
            let member = ListedMember {
                address: record.facts.peer_address.clone(),
                keys: record.keys.clone(),
            };
            (id.0, member)
        };
        MemberList {
            index: applied.index,
            highest: applied.state.highest_node().0,
            members: applied.state.nodes().map(member).collect(),
        }
    }
}

/// Judges who is let in.
#[derive(Debug)]
pub(crate) struct Trust {
    cluster: String,
    keyring: watch::Receiver<Arc<Keyring>>,
    applied: watch::Receiver<Applied>,
    heard: watch::Sender<Arc<MemberList>>,
    /// Nodes of the Raft group. One that was removed is called until it has agreed to leave: its vote may be needed for that.
    group: watch::Sender<BTreeSet<u64>>,
    /// Someone with a certificate of this cluster was not let in because this node may not have heard of it.
    pub(crate) doubt: Notify,
    members_changed: watch::Sender<u64>,
}

impl Trust {
    pub(crate) fn new(
        cluster: String,
        keyring: watch::Receiver<Arc<Keyring>>,
        applied: watch::Receiver<Applied>,
        heard: MemberList,
    ) -> Trust {
        Trust {
            cluster,
            keyring,
            applied,
            heard: watch::Sender::new(Arc::new(heard)),
            group: watch::Sender::default(),
            doubt: Notify::new(),
            members_changed: watch::Sender::new(0),
        }
    }

    /// Who shows this chain, the leaf first, to a server (`client`) or as one.
    pub(crate) fn caller(
        &self,
        chain: &[CertificateDer<'_>],
        client: bool,
        now: UnixTime,
    ) -> Result<Caller, Rejection> {
        let leaf = chain.first().map(AsRef::as_ref).unwrap_or_default();
        if client && let Ok(joiner) = parse_joiner(leaf) {
            self.check_joiner(&joiner)?;
            return Ok(Caller::Joiner(joiner));
        }
        let peer = parse_peer(leaf).map_err(|error| Rejection::NoNode(error.to_string()))?;
        self.verify(chain, &peer, client, now)?;
        let judged = self.judge(&peer);
        if client { judged } else { self.or_leaves(judged) }?;
        Ok(Caller::Member(peer))
    }

    /// Checks the chain against the trusted CAs, and that of a member against the CA in it.
    fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        peer: &PeerIdentity,
        client: bool,
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let verify = |authority: &CertificateDer<'_>| {
            verify_issued(chain, authority, now, !client).map_err(|error| match error {
                webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => Rejection::Expired,
                other => Rejection::Authority(other.to_string()),
            })
        };
        let keyring = self.keyring.borrow().clone();
        let mut verified = verify(keyring.active().certificate());
        if let (Err(Rejection::Authority(_)), Some(standby)) = (&verified, keyring.standby()) {
            verified = verify(standby.certificate());
        }
        match (&verified, chain) {
            (Err(Rejection::Authority(_)), [_, .., own]) if self.judge(peer).is_ok() => verify(own),
            _ => verified,
        }
    }

    /// Takes note of who is in the Raft group.
    pub(crate) fn follow_group(&self, group: BTreeSet<u64>) {
        self.group.send_if_modified(|known| {
            let changed = *known != group;
            *known = group;
            changed
        });
    }

    /// Makes open connections check their peers again.
    pub(crate) fn notify_members_changed(&self) {
        self.members_changed.send_modify(|count| *count += 1);
    }

    /// Fires when the members or their keys change.
    pub(crate) fn members_changed(&self) -> watch::Receiver<u64> {
        self.members_changed.subscribe()
    }

    /// Who is in the Raft group.
    pub(crate) fn group(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.group.subscribe()
    }

    /// What is thought of a member that this node calls: one that was removed is called until it has left the group.
    fn or_leaves(&self, judged: Result<(), Rejection>) -> Result<(), Rejection> {
        match judged {
            Err(Rejection::Removed(number)) if self.group.borrow().contains(&number) => Ok(()),
            judged => judged,
        }
    }

    /// Whether a node whose certificate the authority signed is still a member, by the key it has.
    pub(crate) fn judge(&self, peer: &PeerIdentity) -> Result<(), Rejection> {
        let judged = self.standing(peer);
        if matches!(judged, Err(Rejection::OtherKey(_) | Rejection::NoMember(_))) {
            self.doubt.notify_one();
        }
        judged
    }

    fn standing(&self, peer: &PeerIdentity) -> Result<(), Rejection> {
        if peer.cluster != self.cluster {
            return Err(Rejection::OtherCluster(peer.cluster.clone()));
        }
        let key = Digest(peer.key.0);
        let number = peer.number;
        let (keys, highest) = self.known(number);
        match keys {
            Some(keys) if keys.contains(&key) => Ok(()),
            None if number <= highest => Err(Rejection::Removed(number)),
            Some(_) => Err(Rejection::OtherKey(self.name_of(number))),
            None => Err(Rejection::NoMember(number)),
        }
    }

    /// Whether a caller that was let in would be let in still. The token of a joining node is looked at when it is used.
    pub(crate) fn judge_again(&self, caller: &Caller) -> Result<(), Rejection> {
        match caller {
            Caller::Member(peer) => self.standing(peer),
            Caller::Joiner(_) => Ok(()),
        }
    }

    /// [`Trust::judge_again`], of one that this node calls.
    pub(crate) fn judge_called(&self, called: &Caller) -> Result<(), Rejection> {
        self.or_leaves(self.judge_again(called))
    }

    /// The name of a member, or its ID if this node has not applied its join yet.
    fn name_of(&self, number: u64) -> String {
        let applied = self.applied.borrow();
        let record = applied.state.node(NodeId(number));
        record.map_or_else(|| number.to_string(), |record| record.facts.name.clone())
    }

    /// What the later of both knows: the state, or what another member said.
    fn known(&self, number: u64) -> (Option<Vec<Digest>>, u64) {
        let heard = self.heard.borrow().clone();
        let applied = self.applied.borrow();
        if applied.index > heard.index {
            let record = applied.state.node(NodeId(number));
            return (record.map(|record| record.keys.clone()), applied.state.highest_node().0);
        }
        let member = heard.members.get(&number);
        (member.map(|member| member.keys.clone()), heard.highest)
    }

    fn check_joiner(&self, joiner: &Joiner) -> Result<(), Rejection> {
        let applied = self.applied.borrow();
        let (secret, key) = (Digest(joiner.secret.0), Digest(joiner.key.0));
        let checked = applied
            .state
            .check_join_token(&joiner.token, &secret, &key, clock::now());
        checked.map_err(|fault| Rejection::Token {
            id: joiner.token.clone(),
            fault,
        })
    }

    /// Takes what another member said, if it is later than what is known.
    pub(crate) fn hear(&self, roster: MemberList) -> bool {
        let applied = self.applied.borrow().index;
        self.heard.send_if_modified(|heard| {
            let later = roster.index > heard.index && roster.index > applied;
            if later {
                *heard = Arc::new(roster);
            }
            later
        })
    }

    /// Where members can be asked: those of the state, and those heard of.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, String> {
        let heard = self.heard.borrow().clone();
        let mut addresses: BTreeMap<u64, String> = heard
            .members
            .iter()
            .map(|(number, member)| (*number, member.address.clone()))
            .collect();
        let applied = self.applied.borrow();
        let known = applied.state.nodes();
        addresses.extend(known.map(|(id, record)| (id.0, record.facts.peer_address.clone())));
        addresses
    }

    /// Fires when what was heard changes.
    pub(crate) fn heard(&self) -> watch::Receiver<Arc<MemberList>> {
        self.heard.subscribe()
    }
}

/// What of a state this module judges by.
pub(crate) fn membership(state: &State) -> Vec<(NodeId, Vec<Digest>)> {
    state.nodes().map(|(id, record)| (id, record.keys.clone())).collect()
}

/// Whoever is at the other end of a connection, and where that is.
#[derive(Clone, Debug)]
pub(crate) struct RemotePeer {
    /// Who.
    pub(crate) caller: Caller,
    /// From where.
    pub(crate) from: IpAddr,
}
