//! Resolves conflicting claims on a socket group.
//!
//! Objects are considered in rank order. The first whose listeners are compatible decides the socket's mode: one
//! exclusive listener, or several that share it by hostname. Later listeners lose if they need another mode or a
//! hostname that is taken. If an object's own listeners conflict and no earlier object has decided, all of them lose,
//! because the author's intent is unknown.
//!
//! Claims are compared, not outcomes: a listener that loses one address still blocks its others. So the result for one
//! socket never depends on the results for other sockets.

use guideway_plan::node::SocketKey;
use guideway_resources::object::ObjectKey;

use super::{Claim, ClaimScope, Index, Rank};
use crate::host::HostKey;

/// A socket group's mode, and the object that decided it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The owner's precedence.
    pub rank: Rank,
    /// One listener of the deciding object.
    pub listener: String,
    /// Whether it is shared by host name.
    pub by_name: bool,
    /// Whether the names come from HTTP requests.
    pub is_http: bool,
}

impl Holder {
    /// Whether a claim can share the socket group with it.
    pub fn admits(&self, claim: &Claim) -> bool {
        self.by_name && claim.scope != ClaimScope::Port && self.is_http == claim.preread.is_http
    }
}

/// Why a claim is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The claim conflicts with other listeners of the same object.
    Siblings(Vec<String>),
    /// The socket is used exclusively, or with another protocol.
    Protocol(Holder),
    /// An earlier object has the host name.
    Hostname {
        /// The Gateway or ListenerSet that has the hostname.
        owner: ObjectKey,
        /// Its listener's name.
        listener: String,
    },
}

impl Conflict {
    /// The Gateway API's reason for it.
    pub fn reason(&self) -> &'static str {
        match self {
            Conflict::Siblings(_) | Conflict::Protocol(_) => "ProtocolConflict",
            Conflict::Hostname { .. } => "HostnameConflict",
        }
    }
}

impl Index {
    /// The holder of a socket group, if any.
    pub fn holder(&self, socket: &SocketKey) -> Option<Holder> {
        let mut claims = self.claims.of(socket).peekable();
        while let Some(first) = claims.next() {
            let by_name = first.scope != ClaimScope::Port;
            let mut agree = true;
            while let Some(sibling) = claims.next_if(|other| other.rank == first.rank) {
                agree &=
                    by_name && sibling.scope != ClaimScope::Port && sibling.preread.is_http == first.preread.is_http;
            }
            if agree {
                return Some(Holder {
                    rank: first.rank.clone(),
                    listener: first.listener.clone(),
                    by_name,
                    is_http: first.preread.is_http,
                });
            }
        }
        None
    }

    /// Why `claim` loses `socket`, given its `holder`; `None` if the claim wins.
    pub fn conflict(&self, socket: &SocketKey, claim: &Claim, holder: Option<&Holder>) -> Option<Conflict> {
        let Some(holder) = holder.filter(|holder| holder.rank <= claim.rank) else {
            return Some(Conflict::Siblings(self.siblings(socket, claim)));
        };
        match &claim.scope {
            ClaimScope::Port if !holder.by_name && holder.rank == claim.rank => None,
            ClaimScope::Name(name) if holder.admits(claim) => self.name_conflict(socket, name, claim, holder),
            ClaimScope::Port | ClaimScope::Name(_) => Some(Conflict::Protocol(holder.clone())),
        }
    }

    fn name_conflict(&self, socket: &SocketKey, name: &HostKey, claim: &Claim, holder: &Holder) -> Option<Conflict> {
        let key = (*socket, name.clone());
        let mut rivals = self
            .names
            .of(&key)
            .filter(|other| other.rank >= holder.rank && holder.admits(other) && *other != claim);
        let rival = rivals.find(|other| other.rank <= claim.rank)?;
        Some(Conflict::Hostname {
            owner: rival.rank.owner.clone(),
            listener: rival.listener.clone(),
        })
    }

    /// Other listeners of the same object that want the socket.
    fn siblings(&self, socket: &SocketKey, claim: &Claim) -> Vec<String> {
        let claims = self.claims.of(socket);
        let own = claims.filter(|other| other.rank == claim.rank && other.listener != claim.listener);
        own.map(|other| other.listener.clone()).collect()
    }

    /// Claims on the socket whose hostnames overlap `name`. Equal names are excluded, because they are conflicts.
    pub fn overlapping<'a>(&'a self, socket: &SocketKey, name: &HostKey) -> impl Iterator<Item = &'a Claim> + use<'a> {
        let socket = *socket;
        let wider = Vec::from_iter(name.wider()).into_iter();
        let wider = wider.flat_map(move |wider| self.names.iter_of(&(socket, wider)));
        let below = name.prefix().map(|prefix| {
            let (prefix, own) = (prefix.to_owned(), name.clone());
            self.names
                .from((socket, HostKey::starting_with(&prefix)))
                .take_while(move |((other, key), _)| *other == socket && key.has_prefix(&prefix))
                .filter(move |((_, key), _)| *key != own)
                .map(|(_, claim)| claim)
        });
        wider.chain(below.into_iter().flatten())
    }

    /// Every claim on the socket whose host name overlaps `name`, the same name included.
    pub fn concerned<'a>(&'a self, socket: &SocketKey, name: &HostKey) -> Vec<&'a Claim> {
        let mut found = Vec::from_iter(self.overlapping(socket, name));
        found.extend(self.names.iter_of(&(*socket, name.clone())));
        found
    }
}
