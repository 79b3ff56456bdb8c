//! Authenticates peers: members by certificate and key, joining nodes by token.
//!
//! Members are identified by their keys, because every member can sign certificates. A member is therefore also
//! accepted with a certificate from a CA that this node does not trust: one of the two has missed a rotation, and
//! fetches the new keys over this connection.
//!
//! Peers are checked against the applied state. After downtime, a node may see unknown members or keys. It rejects
//! them, but fetches the member list from the members that it knows, and uses a newer list until its own log catches
//! up. Otherwise it could never accept an unknown leader, whose log is its only other source of that information.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use guideway_identity::{Joiner, PeerIdentity, parse_joiner, parse_peer, summary, verify_issued};
use guideway_plan::NodeId;
use guideway_plan::digest::Digest;
use guideway_state::State;
use guideway_state::outcome::InvalidJoinToken;
use guideway_state::state::Applied;
use rustls_pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::identity::credentials::keyring::Keyring;
use crate::runtime::clock;

/// Why a peer was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the peer presented no node certificate: {0}")]
    NoNode(String),
    #[error("the peer certificate was not issued by this cluster's CA: {0}")]
    Authority(String),
    #[error("the peer certificate has expired by this node's clock")]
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
    Token { id: String, fault: InvalidJoinToken },
}

impl Rejection {
    /// The metric label.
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
                InvalidJoinToken::Unknown => "token_unknown",
                InvalidJoinToken::Expired => "token_expired",
                InvalidJoinToken::Used => "token_used",
            },
        }
    }
}

/// The authenticated identity of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Member(PeerIdentity),
    /// A joining node with a valid token.
    Joiner(Joiner),
}

/// The member list at one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberList {
    /// Log index of the state they are from.
    pub(crate) index: u64,
    /// The highest node ID ever assigned.
    pub(crate) highest: u64,
    /// By node ID.
    pub(crate) members: BTreeMap<u64, ListedMember>,
}

/// An entry of a [`MemberList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedMember {
    /// `host:port` of its transport.
    pub(crate) address: String,
    pub(crate) keys: Vec<Digest>,
}

impl MemberList {
    /// Extracts the list from an applied state.
    pub(crate) fn of(applied: &Applied) -> MemberList {
        let member = |(id, record): (NodeId, &guideway_plan::member::NodeRecord)| {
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

/// Authenticates peers against the membership.
#[derive(Debug)]
pub(crate) struct Trust {
    cluster: String,
    keyring: watch::Receiver<Arc<Keyring>>,
    applied: watch::Receiver<Applied>,
    fetched: watch::Sender<Arc<MemberList>>,
    /// The Raft group. A removed node is still called until it has left the group, which may need its vote.
    group: watch::Sender<BTreeSet<u64>>,
    /// Notified when a peer with this cluster's certificate is rejected, because the member list may be stale.
    pub(crate) refresh_needed: Notify,
    members_changed: watch::Sender<u64>,
}

impl Trust {
    pub(crate) fn new(
        cluster: String,
        keyring: watch::Receiver<Arc<Keyring>>,
        applied: watch::Receiver<Applied>,
        fetched: MemberList,
    ) -> Trust {
        Trust {
            cluster,
            keyring,
            applied,
            fetched: watch::Sender::new(Arc::new(fetched)),
            group: watch::Sender::default(),
            refresh_needed: Notify::new(),
            members_changed: watch::Sender::new(0),
        }
    }

    /// Authenticates a chain, leaf first. `client` tells whether the peer is the TLS client.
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
        let checked = self.check_peer(&peer);
        if client {
            checked
        } else {
            self.allow_leaving_member(checked)
        }?;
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
        // A certificate that is not valid yet only shows that one of the two clocks is wrong, which the pings then measure.
        let leaf = chain.first().and_then(|leaf| summary(leaf).ok());
        let now = leaf.map_or(now, |leaf| now.max(leaf.not_before));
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
            (Err(Rejection::Authority(_)), [_, .., own]) if self.check_peer(peer).is_ok() => verify(own),
            _ => verified,
        }
    }

    /// Records the nodes of the Raft group.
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

    /// Watches the nodes of the Raft group.
    pub(crate) fn group(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.group.subscribe()
    }

    /// Permits outgoing calls to a removed member that is still in the Raft group.
    fn allow_leaving_member(&self, checked: Result<(), Rejection>) -> Result<(), Rejection> {
        match checked {
            Err(Rejection::Removed(number)) if self.group.borrow().contains(&number) => Ok(()),
            checked => checked,
        }
    }

    /// Checks that a peer is a member and uses its registered key.
    pub(crate) fn check_peer(&self, peer: &PeerIdentity) -> Result<(), Rejection> {
        let checked = self.check_membership(peer);
        if matches!(checked, Err(Rejection::OtherKey(_) | Rejection::NoMember(_))) {
            self.refresh_needed.notify_one();
        }
        checked
    }

    fn check_membership(&self, peer: &PeerIdentity) -> Result<(), Rejection> {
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

    /// Revalidates an established incoming connection. A join token is checked when it is redeemed.
    pub(crate) fn revalidate(&self, caller: &Caller) -> Result<(), Rejection> {
        match caller {
            Caller::Member(peer) => self.check_membership(peer),
            Caller::Joiner(_) => Ok(()),
        }
    }

    /// Revalidates an established outgoing connection.
    pub(crate) fn revalidate_outgoing(&self, called: &Caller) -> Result<(), Rejection> {
        self.allow_leaving_member(self.revalidate(called))
    }

    /// The name of a member, or its ID if this node has not applied its join yet.
    fn name_of(&self, number: u64) -> String {
        let applied = self.applied.borrow();
        let record = applied.state.node(NodeId(number));
        record.map_or_else(|| number.to_string(), |record| record.facts.name.clone())
    }

    /// A member's keys and the highest node ID, from the state or the fetched list, whichever is newer.
    fn known(&self, number: u64) -> (Option<Vec<Digest>>, u64) {
        let fetched = self.fetched.borrow().clone();
        let applied = self.applied.borrow();
        if applied.index > fetched.index {
            let record = applied.state.node(NodeId(number));
            return (record.map(|record| record.keys.clone()), applied.state.highest_node().0);
        }
        let member = fetched.members.get(&number);
        (member.map(|member| member.keys.clone()), fetched.highest)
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

    /// Adopts a fetched member list if it is newer, and returns whether it was.
    pub(crate) fn update_member_list(&self, member_list: MemberList) -> bool {
        let applied = self.applied.borrow().index;
        self.fetched.send_if_modified(|fetched| {
            let later = member_list.index > fetched.index && member_list.index > applied;
            if later {
                *fetched = Arc::new(member_list);
            }
            later
        })
    }

    /// The peer addresses from the state and from the fetched list.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, String> {
        let fetched = self.fetched.borrow().clone();
        let mut addresses: BTreeMap<u64, String> = fetched
            .members
            .iter()
            .map(|(number, member)| (*number, member.address.clone()))
            .collect();
        let applied = self.applied.borrow();
        let known = applied.state.nodes();
        addresses.extend(known.map(|(id, record)| (id.0, record.facts.peer_address.clone())));
        addresses
    }

    /// Watches the fetched member list.
    pub(crate) fn fetched(&self) -> watch::Receiver<Arc<MemberList>> {
        self.fetched.subscribe()
    }
}

/// The part of the state that authentication depends on.
pub(crate) fn membership(state: &State) -> Vec<(NodeId, Vec<Digest>)> {
    state.nodes().map(|(id, record)| (id, record.keys.clone())).collect()
}

/// An authenticated peer and its source address.
#[derive(Clone, Debug)]
pub(crate) struct RemotePeer {
    pub(crate) caller: Caller,
    pub(crate) from: IpAddr,
}
