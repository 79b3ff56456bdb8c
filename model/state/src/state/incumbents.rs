//! A Gateway that serves an address, port and hostname keeps it against other Gateways.
//!
//! Age cannot decide this, since an old Gateway can be edited. So a new listener that conflicts with another Gateway is
//! held back: it claims nothing until the conflict ends. The held-back set depends on write order, and is therefore
//! stored.
//!
//! A name under another namespace's wildcard is held back too, unless a service claims it: the API has then asked for the permission.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::node::{BindAddress, SocketKey};
use guideway_resources::object::ObjectKey;
use guideway_resources::{level, parts};
use guideway_status::host::HostKey;
use guideway_status::index::{Claim, ClaimScope, Claims, HeldBack, Precedence};

use super::State;

impl State {
    /// Whether the listener of a claim is held back.
    pub(crate) fn is_held_back(&self, socket: &SocketKey, claim: &Claim) -> bool {
        !self.held_back.is_empty() && self.held_back.contains(&HeldBack::of(socket, claim))
    }

    /// Decides which listeners of an owner are held back, now that it wants these claims. A new level stops no listener whose
    /// settings disagree with those of its port.
    pub(super) fn hold_back(&mut self, owner: &ObjectKey, wanted: &Claims, is_new_level: bool) {
        if self.level < level::TENANCY {
            return;
        }
        for waiting in self.index.held_back_of.remove(owner).into_iter().flatten() {
            self.held_back.remove(&waiting);
        }
        let before = self.index.claims_of(owner);
        let is_new = |socket: &SocketKey, claim: &Claim| {
            !before.iter().any(|(own, had)| {
                (own, &had.scope, &had.rank) == (socket, &claim.scope, &claim.rank)
                    && (is_new_level || had.preread == claim.preread)
            })
        };
        let blocked = wanted
            .iter()
            .filter(|(socket, claim)| is_new(socket, claim) && self.incumbent(socket, claim).is_some());
        let blocked: BTreeSet<HeldBack> = blocked.map(|(socket, claim)| HeldBack::of(socket, claim)).collect();
        if !blocked.is_empty() {
            self.held_back.extend(blocked.iter().cloned());
            self.index.held_back_of.insert(owner.clone(), blocked);
        }
    }

    /// Rebuilds the index from the stored set.
    pub(super) fn index_held_back(&mut self) {
        for waiting in &self.held_back {
            let of_owner = self.index.held_back_of.entry(waiting.owner.clone()).or_default();
            of_owner.insert(waiting.clone());
        }
    }

    /// The owners that wait for one of `ports`, or for any, the oldest first.
    pub(super) fn waiting_for(&self, ports: Option<&BTreeSet<u16>>) -> Vec<ObjectKey> {
        let at = |port: &u16| {
            let first = HeldBack {
                port: *port,
                ..HeldBack::default()
            };
            let port = *port;
            self.held_back
                .range(first..)
                .take_while(move |waiting| waiting.port == port)
        };
        let waiting: Vec<&HeldBack> = match ports {
            Some(ports) => ports.iter().flat_map(at).collect(),
            None => self.held_back.iter().collect(),
        };
        let owners = waiting.into_iter().filter_map(|waiting| self.get(&waiting.owner));
        let by_age: BTreeSet<Precedence> = owners.map(Precedence::of_object).collect();
        by_age.into_iter().map(|owner| owner.key).collect()
    }

    /// The claim of another Gateway that `claim` would take traffic from, with its socket.
    pub(crate) fn incumbent(&self, socket: &SocketKey, claim: &Claim) -> Option<(SocketKey, &Claim)> {
        let gateway = &claim.rank.gateway;
        let is_other = |other: &&Claim| other.rank.gateway != *gateway;
        let is_foreign = |other: &&Claim| other.rank.gateway.namespace != gateway.namespace;
        let same_socket = match &claim.scope {
            ClaimScope::Port => self.index.claims.iter_of(socket).find(is_other),
            ClaimScope::Name(name) => {
                let whole = self.index.holder(socket).filter(|holder| !holder.admits(claim));
                let whole = whole.and_then(|holder| {
                    self.index
                        .claims
                        .iter_of(socket)
                        .find(|other| other.rank == holder.rank)
                });
                let mut wider = name
                    .wider()
                    .flat_map(|wider| self.index.names.iter_of(&(*socket, wider)));
                (whole.filter(is_other))
                    .or_else(|| self.index.names.iter_of(&(*socket, name.clone())).find(is_other))
                    .or_else(|| match self.get(&claim.rank.owner).and_then(parts::owner) {
                        _ if self.level < level::SHARED_SITES => wider.find(is_foreign),
                        None => self.foreign_wildcard(socket, claim),
                        Some(_) => None,
                    })
                    .or_else(|| self.dissenter(socket, claim))
            }
        };
        let at = |address| SocketKey { address, ..*socket };
        let first = |address, wanted: &dyn Fn(&&Claim) -> bool| {
            Some((at(address), self.index.claims.iter_of(&at(address)).find(wanted)?))
        };
        // A listener without addresses is on each node's data address, or on all of a node's addresses.
        let mut defaults = self.serving_nodes().map(|(_, node)| node.facts.data_address);
        same_socket
            .map(|other| (*socket, other))
            .or_else(|| self.range_incumbent(socket, claim))
            .or_else(|| match socket.address {
                BindAddress::NodeDefault => defaults
                    .flatten()
                    .find_map(|own| first(BindAddress::Exactly(own), &is_other)),
                BindAddress::Exactly(address) if self.is_data_address(address) => {
                    first(BindAddress::NodeDefault, &is_other)
                }
                BindAddress::Exactly(address)
                    if self.address_pool_of(address).is_none() && defaults.any(|own| own.is_none()) =>
                {
                    first(BindAddress::NodeDefault, &is_foreign)
                }
                BindAddress::Exactly(_) => None,
            })
    }

    /// The wildcard of another namespace that would lose clients to a claim. A service's `*` owns no name.
    pub(crate) fn foreign_wildcard(&self, socket: &SocketKey, claim: &Claim) -> Option<&Claim> {
        let ClaimScope::Name(name) = &claim.scope else {
            return None;
        };
        let wider = name
            .wider()
            .flat_map(|wider| self.index.names.iter_of(&(*socket, wider)));
        let is_foreign = |other: &&Claim| other.rank.gateway.namespace != claim.rank.gateway.namespace;
        let is_default_site = |other: &&Claim| {
            other.scope == ClaimScope::Name(HostKey::any())
                && self.get(&other.rank.owner).and_then(parts::labelled_service).is_some()
        };
        wider.last().filter(is_foreign).filter(|other| !is_default_site(other))
    }

    /// A listener of another owner whose settings for the whole port a claim would override.
    fn dissenter(&self, socket: &SocketKey, claim: &Claim) -> Option<&Claim> {
        let others = || (self.index.claims.iter_of(socket)).filter(|other| other.rank.owner != claim.rank.owner);
        let agrees = others().any(|other| other.preread.settings == claim.preread.settings);
        match agrees {
            true if claim.preread.takes_plaintext => others().find(|other| other.preread.takes_plaintext),
            true => None,
            false => others().next(),
        }
    }

    fn is_data_address(&self, address: IpAddr) -> bool {
        self.serving_nodes()
            .any(|(_, node)| node.facts.data_address == Some(address))
    }
}
