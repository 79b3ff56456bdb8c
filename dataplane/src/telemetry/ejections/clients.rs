//! Ejects a UDP endpoint for one client. A single client cannot eject an endpoint for all, but it may stop using one that does not answer it.
//!
//! An endpoint is ejected for one client at a time, because the failures of two eject it for all.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use arc_swap::ArcSwap;
use guideway_plan::plan::PoolId;

use super::{Ejections, PassiveCheck, Record};
use crate::core::ejection::Machine;
use crate::core::time::Micros;

/// The client of each endpoint, with the end time.
type OfPool = BTreeMap<SocketAddr, (IpAddr, Micros)>;

#[derive(Debug, Default)]
pub(crate) struct ClientEjections(ArcSwap<BTreeMap<PoolId, OfPool>>);

impl ClientEjections {
    /// The current ones of a pool, each as its client and endpoint.
    pub(crate) fn in_pool(&self, pool: &PoolId, now: Micros) -> Vec<(IpAddr, SocketAddr)> {
        let all = self.0.load();
        let current = all
            .get(pool)
            .into_iter()
            .flatten()
            .filter(|(_, (_, until))| *until > now);
        current.map(|(endpoint, (client, _))| (*client, *endpoint)).collect()
    }

    /// Removes those that have ended, and returns whether there were any.
    pub(super) fn expire(&self, now: Micros) -> bool {
        let has_ended = self
            .0
            .load()
            .values()
            .flat_map(BTreeMap::values)
            .any(|(_, until)| *until <= now);
        if has_ended {
            self.0.rcu(|all| {
                let mut all = BTreeMap::clone(all);
                all.values_mut()
                    .for_each(|own| own.retain(|_, (_, until)| *until > now));
                all.retain(|_, own| !own.is_empty());
                all
            });
        }
        has_ended
    }
}

impl Ejections {
    /// Ejects an endpoint for a client, if that has enough others left. The times double as those of an ejection for all do.
    pub(super) fn eject_for_client(&self, check: &PassiveCheck, record: &mut Record, client: IpAddr, now: Micros) {
        record.evidence.keep_newest();
        let Some(pool) = record.peers.upgrade() else { return };
        let deciding = self.deciding.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let own = self.of_clients.in_pool(&check.pool, now);
        let is_ejected = |endpoint| own.contains(&(client, endpoint));
        let is_leaving = |endpoint| endpoint == check.endpoint || is_ejected(endpoint);
        if is_ejected(check.endpoint)
            || !self.leaves_enough(&pool, check.endpoint, is_leaving, record.passive.most_percent, now)
        {
            return;
        }
        record.client.take_if(|(other, _)| *other != client);
        let (_, machine) = record.client.get_or_insert((client, Machine::default()));
        let until = machine.eject(&record.passive, now);
        self.of_clients.0.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            all.entry(check.pool.clone())
                .or_default()
                .insert(check.endpoint, (client, until));
            all
        });
        drop(deciding);
        self.watcher.notify();
        let (endpoint, route, seconds) = (check.endpoint, &*check.route, until.since(now).as_secs_f64());
        tracing::warn!(%endpoint, route, %client, seconds, "endpoint ejected for one client on this node: it does not answer that client");
    }
}
