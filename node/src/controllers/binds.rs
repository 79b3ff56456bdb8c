//! Reports this node's listener bind results, and the listener addresses that are not local.
//!
//! One level-triggered task proposes the difference between the data plane and this node's record, so lost reports,
//! restarts and snapshots need no special handling. It ends on the stop signal.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_plan::Incarnation;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindResult, SocketKey};
use guideway_state::{Command, State};
use tokio::sync::watch;

use crate::controllers::reserved::Binds;
use crate::system::routing::RoutingTable;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::readiness::Readiness;

/// How often route lookups are repeated, because other programs change the host's addresses.
const LOCALITY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct BindReporter {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) binds: Binds,
    pub(crate) changed: watch::Receiver<u64>,
    pub(crate) metrics: NodeMetrics,
    pub(crate) readiness: Readiness,
}

/// This node's bind results, with the addresses that the listeners name.
struct Actual {
    binds: BTreeMap<SocketKey, BindResult>,
    addresses: BTreeSet<IpAddr>,
    /// A record of this node that has the same results.
    confirmed_by: Option<NodeRecord>,
}

impl BindReporter {
    /// Reports until `stop`.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.report() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn report(&mut self) {
        let mut applied = self.consensus.watch();
        let mut reporter = self.metrics.bind_reports(&self.consensus);
        let mut locality = Locality::default();
        let mut ticks = tokio::time::interval(LOCALITY_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut actual = self.read_binds();
        loop {
            let state = applied.borrow_and_update().state.clone();
            if let Some(command) = self.difference(&state, &mut actual, &mut locality) {
                reporter.report(command).await;
                actual = self.read_binds();
                continue;
            }
            reporter.settled();
            let have_binds_changed = tokio::select! {
                changed = self.changed.changed() => if changed.is_err() { return } else { true },
                Ok(()) = self.binds.refused.changed() => true,
                Ok(()) = self.binds.not_forwarded.changed() => true,
                changed = applied.changed() => if changed.is_err() { return } else { false },
                _ = ticks.tick(), if !locality.known.is_empty() => {
                    locality.known.clear();
                    false
                }
            };
            if have_binds_changed {
                actual = self.read_binds();
            }
        }
    }

    /// Reads the bind results, and tells readiness of the failed ones.
    fn read_binds(&mut self) -> Actual {
        self.changed.mark_unchanged();
        self.binds.refused.mark_unchanged();
        self.binds.not_forwarded.mark_unchanged();
        let binds = self.binds.all();
        let failed = binds
            .iter()
            .filter(|(_, result)| matches!(result, BindResult::Failed(_)));
        if let Some(remark) = self.readiness.set_unbound(failed.map(|(socket, _)| *socket)) {
            crate::system::notify::status(&remark);
        }
        let addresses = binds.keys().filter_map(|socket| socket.address.resolve(None)).collect();
        Actual {
            binds,
            addresses,
            confirmed_by: None,
        }
    }

    /// The next report. `None` until this incarnation is registered, because it would be refused.
    fn difference(&self, state: &State, actual: &mut Actual, locality: &mut Locality) -> Option<Command> {
        let (node, incarnation) = (self.consensus.node_id(), self.incarnation);
        let record = state
            .node(node)
            .filter(|record| record.incarnation == Some(incarnation))?;
        // Before the binds, so that a Gateway whose address nobody has is not Programmed for a moment.
        let unannounced = (actual.addresses.iter().copied()).filter(|address| !state.is_announced(*address));
        let addresses = locality.nonlocal(unannounced.collect());
        if addresses != *record.nonlocal_addresses {
            return Some(Command::ReportNonlocal {
                node,
                incarnation,
                addresses,
            });
        }
        if (actual.confirmed_by.as_ref()).is_some_and(|known| known.binds.ptr_eq(&record.binds)) {
            return None;
        }
        actual.confirmed_by = record.binds.iter().eq(&actual.binds).then(|| record.clone());
        let binds = state.bind_report(node, &actual.binds);
        log_failures(&binds);
        (!binds.is_empty()).then_some(Command::ReportBinds {
            node,
            incarnation,
            binds,
        })
    }
}

/// Route lookup results, cached for one [`LOCALITY_INTERVAL`].
#[derive(Default)]
struct Locality {
    known: BTreeMap<IpAddr, bool>,
    has_warned: bool,
}

impl Locality {
    /// The addresses that are not local. One that cannot be looked up counts as local: no false alarm.
    fn nonlocal(&mut self, addresses: BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let unknown: Vec<IpAddr> = addresses
            .iter()
            .filter(|address| !self.known.contains_key(address))
            .copied()
            .collect();
        if !unknown.is_empty() {
            let answers = look_up(&unknown).unwrap_or_else(|error| {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(%error, "route lookup failed, so Gateway addresses are assumed to be local; allow AF_NETLINK");
                }
                vec![true; unknown.len()]
            });
            self.known.extend(unknown.into_iter().zip(answers));
        }
        let nonlocal = addresses
            .into_iter()
            .filter(|address| self.known.get(address) == Some(&false));
        nonlocal.take(State::NONLOCAL_ADDRESSES_KEPT).collect()
    }
}

fn look_up(addresses: &[IpAddr]) -> io::Result<Vec<bool>> {
    let table = RoutingTable::open()?;
    addresses.iter().map(|address| table.is_local(*address)).collect()
}

fn log_failures(binds: &[(SocketKey, Option<BindResult>)]) {
    for (socket, result) in binds {
        if let Some(BindResult::Failed(failure)) = result {
            tracing::warn!(
                port = socket.port,
                address = failure.address,
                errno = failure.errno,
                "failed to bind listener: {}",
                failure.message
            );
        }
    }
}
