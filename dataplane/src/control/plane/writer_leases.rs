//! The handle through which the node gives the proxy its leases on single writers.

use std::sync::Arc;

use guideway_plan::lease::WriterLeases;

use super::DataPlane;
use crate::state::{Shared, WorkerHandle};

/// The leases that the proxy enforces.
#[derive(Clone, Debug)]
pub struct LeaseTable {
    shared: Arc<Shared>,
}

impl DataPlane {
    /// A handle that does not keep the data plane from shutting down.
    pub fn lease_table(&self) -> LeaseTable {
        LeaseTable {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl LeaseTable {
    /// Replaces the leases. A worker has them before it answers a later query. Sessions that wait for a lease are looked at only now, so
    /// call this regularly while there are any leases.
    pub fn set(&self, leases: WriterLeases) {
        self.shared.writer_leases.store(Arc::new(leases));
        self.shared.workers.iter().for_each(WorkerHandle::wake);
    }

    /// The latest leases.
    pub fn get(&self) -> Arc<WriterLeases> {
        self.shared.writer_leases.load_full()
    }
}
