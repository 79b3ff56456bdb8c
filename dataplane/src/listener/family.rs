//! The kernel does not translate between IPv4 and IPv6, so a listener whose connections are handed over prefers endpoints of its own family.

use std::time::Duration;

use guideway_plan::node::BindAddress;
use guideway_plan::plan::Pool;

use super::{ListenerState, Selection, avoided};
use crate::core::selection::{self, Attempt};
use crate::core::time::Micros;
use crate::state::Shared;

impl ListenerState {
    /// Whether a connection to this endpoint would miss its handover because of the endpoint's address family. One that waits for
    /// the decision of mode Auto has its endpoint by then.
    pub(super) fn is_other_family(&self, pool: &Pool, entry: u16, shared: &Shared) -> bool {
        let socket = self.counters.names.listener_socket();
        let BindAddress::Exactly(own) = socket.address else {
            return false;
        };
        pool.address(entry)
            .is_some_and(|endpoint| endpoint.is_ipv4() != own.is_ipv4())
            && shared.kernel_forwarding().is_some_and(|kernel| {
                kernel.is_undecided(socket, pool.number, Duration::ZERO) || kernel.takes_route(socket, pool.number)
            })
    }

    /// Replaces such an endpoint with the next healthy one of the listener's family, if there is one.
    pub(super) fn keep_family(
        &self,
        pool: &Pool,
        hash: u64,
        first: Selection,
        shared: &Shared,
        now: Micros,
    ) -> Selection {
        if !self.is_other_family(pool, first.attempt.entry, shared) {
            return first;
        }
        let avoided = avoided(pool, shared, now);
        let is_skipped =
            |entry| self.is_other_family(pool, entry, shared) || avoided.as_ref().is_some_and(|avoided| avoided(entry));
        Selection {
            attempt: Attempt {
                why: first.attempt.why,
                ..selection::avoiding(pool, hash, first.attempt, is_skipped)
            },
            ..first
        }
    }
}
