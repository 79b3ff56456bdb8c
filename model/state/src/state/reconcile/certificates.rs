//! Reconciles the index of listeners' certificate names.

use guideway_resources::object::ObjectKey;
use guideway_status::certificates::names;
use guideway_status::host::HostKey;
use guideway_status::index::Certified;
use guideway_status::owner::Owner;

use super::Work;
use crate::state::State;

impl State {
    /// Reindexes the Gateways and ListenerSets in `work`, and queues those with overlapping certificates.
    pub(super) fn index_certificates(&mut self, work: &mut Work) {
        for key in std::mem::take(&mut work.dirty_certificates) {
            let certified = self.certified(&key);
            work.dirty_status.extend(self.index.set_certified(&key, certified));
        }
    }

    fn certified(&self, key: &ObjectKey) -> Certified {
        let mut certified = Certified::new();
        let Some(owner) = Owner::of(self, key) else {
            return certified;
        };
        let claims = self.index.claims_of(key);
        for listener in owner.listeners_with_slots(self) {
            let own = claims.iter().filter(|(_, claim)| claim.listener == listener.name);
            let mut own = own.peekable();
            if own.peek().is_none() {
                continue;
            }
            let names: Vec<HostKey> = names(self, &owner, listener);
            for (socket, claim) in own {
                let named = names.iter().map(|name| (*socket, name.clone()));
                certified.entry(claim.clone()).or_default().extend(named);
            }
        }
        certified.retain(|_, names| !names.is_empty());
        certified
    }
}
