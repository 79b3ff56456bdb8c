//! Follows the listeners that have some property from plan to plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Listener, Plan};
use crate::node::SocketKey;

/// Reduces successive plans to the listeners that concern one consumer. It reads only the listeners that have changed since the last plan.
#[derive(Debug)]
pub struct PlanFilter {
    is_kept: fn(&Listener) -> bool,
    last: Option<Arc<Plan>>,
    kept: BTreeMap<SocketKey, Arc<Listener>>,
}

impl PlanFilter {
    /// A filter that keeps the listeners for which `is_kept` is true.
    pub fn new(is_kept: fn(&Listener) -> bool) -> PlanFilter {
        PlanFilter {
            is_kept,
            last: None,
            kept: BTreeMap::new(),
        }
    }

    /// Returns a copy of `plan` without the other listeners.
    pub fn apply(&mut self, plan: &Arc<Plan>) -> Plan {
        let last = self.last.replace(Arc::clone(plan));
        for outdated in last.iter().flat_map(|last| last.unshared(Some(plan))) {
            self.kept.remove(&outdated.socket);
        }
        let new = (plan.unshared_arcs(last.as_deref())).filter(|listener| (self.is_kept)(listener));
        (self.kept).extend(new.map(|listener| (listener.socket, Arc::clone(listener))));
        Plan {
            listeners: self.kept.values().cloned().collect(),
            cache: None,
            ..**plan
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use guideway_maglev::Seed;

    use super::*;
    use crate::node::{BindAddress, Protocol};
    use crate::plan::{ListenerName, ListenerService, OpaqueListener};

    fn listener(port: u16, namespace: &str) -> Listener {
        let name = ListenerName {
            namespace: namespace.into(),
            gateway: "edge".into(),
            listener: port.to_string(),
        };
        Listener {
            socket: SocketKey {
                protocol: Protocol::Tcp,
                address: BindAddress::NodeDefault,
                port,
            },
            service: ListenerService::Opaque(OpaqueListener {
                name,
                settings: Arc::default(),
                route: None,
            }),
        }
    }

    #[test]
    fn filter_follows_changes_and_reads_only_changed_listeners() {
        static READS: AtomicUsize = AtomicUsize::new(0);
        let mut filter = PlanFilter::new(|listener| {
            READS.fetch_add(1, Ordering::Relaxed);
            matches!(&listener.service, ListenerService::Opaque(opaque) if opaque.name.namespace == "kept")
        });
        let mut apply = |plan: &Plan| {
            let kept = filter.apply(&Arc::new(plan.clone())).listeners;
            let ports = Vec::from_iter(kept.iter().map(|listener| listener.socket.port));
            (ports, READS.swap(0, Ordering::Relaxed))
        };
        let listeners = [(1, "kept"), (2, "other"), (3, "kept"), (4, "kept"), (5, "other")];
        let listeners = listeners.map(|(port, namespace)| listener(port, namespace));
        let mut plan = Plan::new(1, Seed([7; 16]), listeners.into());
        assert_eq!(apply(&plan), (vec![1, 3, 4], 5));
        assert_eq!(apply(&plan), (vec![1, 3, 4], 0));
        plan.listeners[1] = Arc::new(listener(2, "kept"));
        plan.listeners[2] = Arc::new(listener(3, "other"));
        assert_eq!(apply(&plan), (vec![1, 2, 4], 2));
        plan.listeners.remove(0);
        plan.listeners.push(Arc::new(listener(6, "kept")));
        assert_eq!(apply(&plan), (vec![2, 4, 6], 1));
    }
}
