//! How many rows of a pool's tables each endpoint has.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::plan::{EndpointPhase, Entry, Pool};
use guideway_state::review::balancing_notes;

use crate::resources::types::pool::{EndpointState, PoolEndpoint, PoolStatus, RejectedBackend};

/// The allocation of a pool's rows.
pub(crate) struct Shares {
    /// Rows of its table.
    pub(crate) rows: u64,
    /// By address.
    pub(crate) endpoints: BTreeMap<SocketAddr, Share>,
    /// The shares of invalid backendRefs, each with a description of the error.
    rejected: Vec<(String, Share)>,
}

/// One endpoint's share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// The object it comes from.
    pub(crate) origin: String,
    /// `None` for a reject target.
    standing: Option<EndpointPhase>,
    /// Rows in the active table.
    pub(crate) rows: u64,
    /// Rows in the prepared table, or in the active one if none is prepared.
    pub(crate) next: u64,
}

/// Counts the rows of the active and the prepared table.
pub(crate) fn shares(pool: &Pool) -> Shares {
    let active = counted(pool.table.shares());
    let next = match &pool.prepared {
        Some(phase) => {
            let mut rows = vec![0; pool.entries.len()];
            for (index, count) in phase.entries.iter().zip(counted(phase.table.shares())) {
                if let Some(rows) = rows.get_mut(usize::from(*index)) {
                    *rows = count;
                }
            }
            rows
        }
        None => active.clone(),
    };
    let mut shares = Shares {
        rows: u64::try_from(pool.table.size().rows()).unwrap_or(u64::MAX),
        endpoints: BTreeMap::new(),
        rejected: Vec::new(),
    };
    for (index, entry) in pool.entries.iter().enumerate() {
        let at = |rows: &[u64]| rows.get(index).copied().unwrap_or(0);
        let share = |origin: &String, state| Share {
            origin: origin.clone(),
            standing: state,
            rows: at(&active),
            next: at(&next),
        };
        match entry {
            Entry::Endpoint {
                address,
                origin,
                standing: state,
                ..
            } => {
                shares.endpoints.insert(*address, share(origin, Some(*state)));
            }
            Entry::Reject { origin } => shares.rejected.push((origin.clone(), share(origin, None))),
        }
    }
    shares
}

/// Rows of each of a table's targets.
fn counted(shares: Vec<usize>) -> Vec<u64> {
    let shares = shares.into_iter();
    shares.map(|rows| u64::try_from(rows).unwrap_or(u64::MAX)).collect()
}

impl Shares {
    /// `status` of a Pool.
    pub(super) fn into_status(self, pool: &Pool, generation: u64, prepared_generation: Option<u64>) -> PoolStatus {
        let endpoints = self.endpoints.into_iter().map(|(endpoint, share)| PoolEndpoint {
            endpoint,
            server: None,
            origin: share.origin,
            standing: share.standing.map(EndpointState::from),
            rows: share.rows,
            next_rows: share.next,
        });
        let rejected = self.rejected.into_iter().map(|(origin, share)| RejectedBackend {
            origin,
            rows: share.rows,
            next_rows: share.next,
        });
        PoolStatus {
            rows: self.rows,
            endpoints: endpoints.collect(),
            rejected: rejected.collect(),
            generation,
            prepared_generation,
            load_balancer: pool.balancing.algorithm.name().into(),
            notes: balancing_notes(pool),
        }
    }
}
