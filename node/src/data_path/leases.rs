//! This node's leases on single writers, and their way to both data paths.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_admin::control::{DelegatedLease, LeaseRequest};
use guideway_dataplane::LeaseTable;
use guideway_duties::eligibility::Condition;
use guideway_duties::leases::Leases;
use guideway_plan::Explanation;
use guideway_plan::NodeId;
use guideway_plan::lease::{WriterLease, WriterLeases};
use guideway_resources::ObjectKey;
use guideway_state::state::Applied;

use super::forwarding::Forwarding;

/// How far in the past an expired lease is kept, so that no data path's coarser clock takes it for valid.
const EXPIRED_FOR: Duration = Duration::from_secs(1);

/// Neither process can renew a lease during an in-place upgrade. That time does not count toward the pause after which the proxy closes a
/// writer's connections.
#[derive(Clone, Copy, Debug, Default)]
enum Upgrade {
    #[default]
    None,
    Running,
    Ended(Instant),
}

impl Upgrade {
    /// Moves the expiry of expired leases up to the end of the upgrade. They stay expired.
    fn extend_pauses(self, mut leases: WriterLeases, now: Instant) -> WriterLeases {
        let end = match self {
            Upgrade::None => None,
            Upgrade::Running => Some(now),
            Upgrade::Ended(end) => Some(end),
        };
        if let Some(expiry) = end.and_then(|end| end.checked_sub(EXPIRED_FOR)) {
            leases
                .values_mut()
                .for_each(|lease| lease.until = lease.until.max(expiry));
        }
        leases
    }
}

/// Clones share the leases.
#[derive(Clone)]
pub(crate) struct LeasePublisher {
    leases: Arc<Mutex<Leases>>,
    /// Why the last read that has ended failed, if it did.
    read_error: Arc<Mutex<Option<String>>>,
    upgrade: Arc<Mutex<Upgrade>>,
    table: LeaseTable,
    forwarding: Arc<Forwarding>,
}

impl LeasePublisher {
    /// Call it with the store open: then no earlier process of the node can get a lease.
    pub(super) fn new(node: NodeId, table: LeaseTable, forwarding: Arc<Forwarding>) -> LeasePublisher {
        LeasePublisher {
            leases: Arc::new(Mutex::new(Leases::new(node, Instant::now()))),
            read_error: Arc::default(),
            upgrade: Arc::default(),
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
    pub(crate) fn problem(&self) -> Option<(&'static str, Explanation)> {
        (self.leases().condition(Instant::now()) == Condition::Failed).then(|| {
            let error = self.read_error.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let cause = error
                .unwrap_or_else(|| "its reads from a quorum are too slow, or the leader does not reach it".to_owned());
            let explanation = Explanation::new(
                format!("it cannot renew its leases, and so passes nothing to single writers: {cause}"),
                "check its disk, and its connections to and from the other members' peer.listen ports",
            );
            ("LeaseRenewalFailing", explanation)
        })
    }

    /// Changes the leases, and gives them to the proxy if `change` returns true.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Leases) -> bool) -> bool {
        let mut leases = self.leases();
        let has_changed = change(&mut leases);
        if has_changed {
            let upgrade = *self.upgrade.lock().unwrap_or_else(PoisonError::into_inner);
            self.table.set(upgrade.extend_pauses(leases.by_pool(), Instant::now()));
        }
        has_changed
    }

    /// The old process calls it before it closes the store.
    pub(crate) fn begin_upgrade(&self) {
        self.set_upgrade(Upgrade::Running);
    }

    /// The old process calls it when the upgrade is committed or has failed, and the new one before it serves the sessions.
    pub(crate) fn end_upgrade(&self) {
        self.set_upgrade(Upgrade::Ended(Instant::now()));
    }

    fn set_upgrade(&self, upgrade: Upgrade) {
        *self.upgrade.lock().unwrap_or_else(PoisonError::into_inner) = upgrade;
        self.update(|leases| leases.is_used());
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

#[cfg(test)]
mod tests {
    use guideway_plan::lease::Access;
    use guideway_plan::pin::PoolNumber;

    use super::*;

    #[test]
    fn slow_upgrade_pauses_connections_without_closing_or_admitting_them() {
        let (writer, start) = (([192, 0, 2, 1], 5432).into(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let lease = WriterLease {
            writer: Some(writer),
            until: at(3),
            admits: true,
            hold: Duration::ZERO,
            awaits_first_writer: false,
        };
        for (upgrade, seconds, expected) in [
            (Upgrade::None, 60, Access::Close),
            (Upgrade::Running, 2, Access::Pass),
            (Upgrade::Running, 3, Access::Pause),
            (Upgrade::Running, 60, Access::Pause),
            (Upgrade::Ended(at(60)), 60, Access::Pause),
            (Upgrade::Ended(at(60)), 68, Access::Pause),
            (Upgrade::Ended(at(60)), 70, Access::Close),
        ] {
            let leases = upgrade.extend_pauses([(PoolNumber(1), lease)].into(), at(seconds));
            let access = leases[&PoolNumber(1)].access(writer, at(seconds));
            assert_eq!(access, expected, "{upgrade:?} at {seconds} s");
        }
    }
}
