//! This node's leases on single writers, and their way to both data paths.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_admin::control::{DelegatedLease, LeaseRequest};
use guideway_dataplane::LeaseTable;
use guideway_duties::eligibility::Condition;
use guideway_duties::leases::Leases;
use guideway_model::lease::WriterLease;
use guideway_model::state::Applied;
use guideway_model::{NodeId, ObjectKey};

use super::forwarding::Forwarding;

/// Clones share the leases.
#[derive(Clone)]
pub(crate) struct LeasePublisher {
    leases: Arc<Mutex<Leases>>,
    /// Why the last read that has ended failed, if it did.
    read_error: Arc<Mutex<Option<String>>>,
    table: LeaseTable,
    forwarding: Arc<Forwarding>,
}

impl LeasePublisher {
    /// Call it with the store open: then no earlier process of the node can get a lease.
    pub(super) fn new(node: NodeId, table: LeaseTable, forwarding: Arc<Forwarding>) -> LeasePublisher {
        LeasePublisher {
            leases: Arc::new(Mutex::new(Leases::new(node, Instant::now()))),
            read_error: Arc::default(),
            table,
            forwarding,
        }
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_read_error(&self, error: Option<String>) {
        *self.read_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }

    /// The reason and message of a host problem, while renewals fail.
    pub(crate) fn problem(&self) -> Option<(String, String)> {
        (self.leases().condition(Instant::now()) == Condition::Failed).then(|| {
            let error = self.read_error.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let cause = error.unwrap_or_else(|| "its reads from a quorum are too slow, or the leader does not reach it".to_owned());
            let message = format!(
                "it cannot renew its leases, and so passes nothing to single writers: {cause}; check its disk, and its connections \
                 to and from the other members' peer.listen ports"
            );
            ("LeaseRenewalFailing".to_owned(), message)
        })
    }

    /// Changes the leases, and gives them to the proxy if `change` returns true.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Leases) -> bool) -> bool {
        let mut leases = self.leases();
        let has_changed = change(&mut leases);
        if has_changed {
            self.table.set(leases.by_pool());
        }
        has_changed
    }

    /// Gives the proxy's leases to the kernel. Blocks.
    pub(crate) fn update_kernel(&self) {
        self.forwarding.forwarder.set_writer_leases(|| self.table.get());
    }

    /// Must precede the plan of a state, because a pool without a lease is not fenced. Blocks.
    pub(crate) fn follow(&self, applied: &Applied) {
        self.update(|leases| leases.follow(applied, Instant::now()));
        self.update_kernel();
    }

    /// Answers an old process of this node.
    pub(crate) fn delegate(&self, request: &LeaseRequest) -> Vec<DelegatedLease> {
        let is_wanted = |route: &ObjectKey| request.routes.contains(&format!("{}/{}", route.namespace, route.name));
        let mut leases = self.leases();
        let now = Instant::now();
        let delegated = leases
            .delegate(is_wanted, now)
            .into_iter()
            .map(|(pool, lease)| DelegatedLease {
                pool,
                writer: lease.writer,
                remaining: lease.until.saturating_duration_since(now),
            });
        delegated.collect()
    }

    /// Gives the proxy of an old process the leases that it asked for at `asked`. Its other leases run out.
    pub(crate) fn adopt(&self, asked: Instant, response: Vec<DelegatedLease>) {
        let before = self.table.get();
        let adopt = |lease: DelegatedLease| {
            let expired = before.get(&lease.pool).filter(|_| lease.remaining.is_zero());
            let adopted = WriterLease {
                writer: lease.writer,
                until: expired.map_or(asked + lease.remaining, |old| old.until.min(asked)),
                admits: false,
                hold: Duration::ZERO,
                awaits_first_writer: false,
            };
            (lease.pool, adopted)
        };
        let mut leases = (*before).clone();
        leases.extend(response.into_iter().map(adopt));
        self.table.set(leases);
    }
}
