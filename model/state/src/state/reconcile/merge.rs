//! Reconciles the listener slots of ListenerSets.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_status::index::{MergedSet, Precedence};
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use super::Work;
use crate::state::State;

impl State {
    /// Reallocates slots for the Gateways and ListenerSets in `work`, and queues new claims for the sets whose slots
    /// changed.
    pub(super) fn merge(&mut self, work: &mut Work) {
        let keys = |work: &Work, kind| -> Vec<ObjectKey> {
            let keys = work.dirty_claims.iter().filter(|key| key.kind == kind);
            keys.cloned().collect()
        };
        let mut concerned = BTreeSet::new();
        for gateway in keys(work, Kind::Gateway) {
            let gateway = Name::of_key(&gateway);
            let sets = self.index.sets_of_gateway.iter_of(&gateway);
            work.dirty_claims.extend(sets.map(|set| set.key(Kind::ListenerSet)));
            concerned.insert(gateway);
        }
        for set in keys(work, Kind::ListenerSet) {
            let merged = self.merged(&set);
            concerned.extend(self.index.set_merged(&set, merged));
        }
        for gateway in concerned {
            let own = self.gateway(&gateway).map_or(0, |gateway| gateway.spec.listeners.len());
            let free = State::MERGED_LISTENERS.saturating_sub(own);
            work.dirty_claims.extend(self.index.allocate_slots(&gateway, free));
        }
    }

    /// The Gateway that allows a ListenerSet, and the set's index entry.
    fn merged(&self, set: &ObjectKey) -> Option<(Name, MergedSet)> {
        let owner = Owner::of(self, set).filter(|owner| owner.rejection(self).is_none())?;
        let merged = MergedSet {
            precedence: Precedence::of_object(self.get(set)?),
            listeners: owner.listeners.len(),
        };
        Some((Name::of(&owner.gateway.metadata), merged))
    }
}
