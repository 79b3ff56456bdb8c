//! Indexes the certificate DNS names of Terminate listeners by socket group, to detect overlapping certificates.
//!
//! A listener's status mentions only one other listener per name, so it depends only on a name's first two claims,
//! however many listeners share a certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::node::SocketKey;
use guideway_resources::object::ObjectKey;

use super::{Claim, Index};
use crate::host::HostKey;

/// The listeners of one Gateway or ListenerSet, each with the names of its certificates on the sockets that it claims.
pub type Certified = BTreeMap<Claim, BTreeSet<CertifiedName>>;

/// A name on a socket group.
pub(crate) type CertifiedName = (SocketKey, HostKey);

/// The first two claims of a name.
type Leading = [Option<Claim>; 2];

impl Index {
    /// The certificate DNS names of a Gateway or ListenerSet.
    pub(crate) fn certified_of(&self, owner: &ObjectKey) -> Arc<Certified> {
        self.certified_of.get(owner).cloned().unwrap_or_default()
    }

    /// Replaces an owner's certificate names. Returns the other owners whose overlap status may change.
    pub fn set_certified(&mut self, owner: &ObjectKey, certified: Certified) -> BTreeSet<ObjectKey> {
        let pairs = |certified: &Certified| -> BTreeSet<(CertifiedName, Claim)> {
            let listeners = certified.iter();
            let pairs = listeners.flat_map(|(claim, names)| names.iter().map(|name| (name.clone(), claim.clone())));
            pairs.collect()
        };
        let (before, now) = (pairs(&self.certified_of(owner)), pairs(&certified));
        let moved = before.symmetric_difference(&now);
        let moved: BTreeSet<CertifiedName> = moved.map(|(name, _)| name.clone()).collect();
        let leading: Vec<(CertifiedName, Leading)> = moved
            .into_iter()
            .map(|name| (name.clone(), self.leading(&name)))
            .collect();
        for (name, claim) in before.difference(&now) {
            self.certified.remove(name.clone(), claim.clone());
        }
        for (name, claim) in now.difference(&before) {
            self.certified.insert(name.clone(), claim.clone());
        }
        if certified.is_empty() {
            self.certified_of.remove(owner);
        } else {
            self.certified_of.insert(owner.clone(), Arc::new(certified));
        }
        let led = leading
            .into_iter()
            .filter(|(name, before)| self.leading(name) != *before);
        let mut concerned = BTreeSet::new();
        for (name, _) in led {
            let claims = self
                .overlapping_certificate_claims(&name)
                .map(|claim| claim.rank.owner.clone());
            concerned.extend(claims);
        }
        concerned
    }

    /// Another listener on the socket whose certificate overlaps this name.
    pub(crate) fn overlapping_certificate(&self, name: &CertifiedName, claim: &Claim) -> Option<&Claim> {
        self.overlapping_certificate_claims(name).find(|other| *other != claim)
    }

    /// The claims of a name, of its covering wildcard, and of the names that it covers. Unlike a listener's wildcard, a
    /// certificate's matches exactly one label (RFC 9525, section 6.3).
    fn overlapping_certificate_claims(&self, name: &CertifiedName) -> impl Iterator<Item = &Claim> {
        let (socket, key) = name;
        let wider = key.parent_wildcard().filter(|wider| wider != key);
        let wider = wider
            .into_iter()
            .flat_map(move |wider| self.certified.iter_of(&(*socket, wider)));
        let below = key.prefix().map(|prefix| {
            let (socket, prefix) = (*socket, prefix.to_owned());
            let start = (socket, HostKey::starting_with(&prefix));
            let own = key.clone();
            self.certified
                .from(start)
                .take_while(move |((other, name), _)| *other == socket && name.has_prefix(&prefix))
                .filter(move |((_, name), _)| *name != own && name.parent_wildcard().as_ref() == Some(&own))
                .map(|(_, claim)| claim)
        });
        self.certified
            .iter_of(name)
            .chain(wider)
            .chain(below.into_iter().flatten())
    }

    fn leading(&self, name: &CertifiedName) -> Leading {
        let mut claims = self.certified.of(name).cloned();
        [claims.next(), claims.next()]
    }
}
