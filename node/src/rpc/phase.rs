//! The components that peer requests can use at each point of startup.
//!
//! The peer transport starts first, because the node catches up through it. A request that needs a later component
//! gets an empty response.

use std::net::IpAddr;

use guideway_api::AuditLog;
use guideway_health::Prober;
use guideway_plan::node::NodeStats;
use guideway_state::state::Applied;
use guideway_system::egress;
use tokio::sync::watch;

use crate::data_path::DataPath;

/// The last startup phase that has completed, with the handles returned so far.
#[derive(Clone)]
pub(crate) enum Phase {
    Telemetry,
    Consensus(Replica),
    DataPath(Replica, DataPath),
    Controllers(Replica, DataPath, Prober),
}

/// The replicated state and the audit log. It holds no `Consensus`, which owns the RPC server and would never drop.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) audit: AuditLog,
}

impl Phase {
    pub(crate) fn replica(&self) -> Option<&Replica> {
        match self {
            Phase::Telemetry => None,
            Phase::Consensus(replica) | Phase::DataPath(replica, _) | Phase::Controllers(replica, ..) => Some(replica),
        }
    }

    pub(super) fn data_path(&self) -> Option<&DataPath> {
        match self {
            Phase::Telemetry | Phase::Consensus(_) => None,
            Phase::DataPath(_, data_path) | Phase::Controllers(_, data_path, _) => Some(data_path),
        }
    }

    pub(super) fn prober(&self) -> Option<&Prober> {
        match self {
            Phase::Telemetry | Phase::Consensus(_) | Phase::DataPath(..) => None,
            Phase::Controllers(.., prober) => Some(prober),
        }
    }

    /// This node's stats, with zeros for components that have not started. Consensus fills in the term.
    pub(crate) fn stats(&self, configured_sources: &[IpAddr], old_process_sessions: u64) -> NodeStats {
        let plan = self.data_path().and_then(DataPath::plan);
        let source_addresses = egress::source_addresses(configured_sources, plan.as_deref());
        let applied = self.replica().map(|replica| replica.applied.borrow().clone());
        let applied = applied.unwrap_or_default();
        let mut stats = NodeStats {
            old_process_sessions,
            source_addresses,
            applied_index: applied.index,
            active_generation: applied.state.active_generation(),
            prepared_generation: applied.state.prepared_generation(),
            ..NodeStats::default()
        };
        if let Some(data_path) = self.data_path() {
            data_path.fill_stats(&mut stats);
        }
        stats
    }
}
