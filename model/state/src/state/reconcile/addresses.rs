//! Reconciles the objects that depend on floating addresses.

use std::collections::BTreeSet;

use guideway_plan::node::{BindAddress, SocketKey};
use guideway_resources::generated;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};

use super::{Events, Work};
use crate::state::addresses::address_key;
use crate::state::{Happening, State};

/// Queues new claims for Gateways whose addresses have changed.
pub(super) fn readdress(events: &Events, work: &mut Work) {
    for user in &events.readdressed {
        if user.kind == Kind::Gateway {
            work.dirty_claims.insert(user.clone());
        }
        work.dirty_status.insert(user.clone());
    }
}

impl State {
    /// Adds the FloatingAddresses whose status may change, and what depends on them and on generated Gateways.
    pub(super) fn queue_address_status(&self, events: &Events, freed: &BTreeSet<SocketKey>, work: &mut Work) {
        let all = &self.index.allocations.all;
        let mut addresses = events.floating.clone();
        if events.members {
            addresses.extend(all.iter());
        }
        // Failed binds decide the order of successors.
        for socket in events.failing.union(freed) {
            if let BindAddress::Exactly(address) = socket.address
                && all.contains(&address)
            {
                addresses.insert(address);
            }
        }
        if !addresses.is_empty() || !events.readdressed.is_empty() {
            work.dirty_status
                .extend(self.index.drains_of_node.iter().map(|(_, drain)| drain.key.clone()));
        }
        work.dirty_status.extend(addresses.into_iter().map(address_key));
        for user in &events.readdressed {
            let quotas = self.list(Kind::ResourceQuota, Some(&user.namespace), None);
            work.dirty_status.extend(quotas.map(Object::key));
        }
        let parts = work.dirty_status.iter().filter(|key| match key.kind {
            Kind::TcpRoute | Kind::UdpRoute => self.level >= level::METALLB_MIGRATION,
            kind => kind == Kind::Gateway,
        });
        let services = parts.filter_map(|key| generated::generator(self.get(key)?.meta()));
        work.dirty_status.extend(services.collect::<Vec<ObjectKey>>());
    }

    /// Records an event if the object is a FloatingAddress whose owner has changed.
    pub(super) fn record_move(&mut self, updated: &Object) {
        if let (Object::FloatingAddress(new), Some(Object::FloatingAddress(old))) = (updated, self.get(&updated.key()))
            && new.status.last_move != old.status.last_move
        {
            self.note(Happening::AddressMoved(new.clone()));
        }
    }
}
