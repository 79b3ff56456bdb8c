//! The API's view of the cluster, over consensus.

mod sessions;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_api::ports::{
    AuditLogs, AuditQuery, BackupPieces, Cluster, Committed, FoundAuditLines, FoundClosed, FoundProbes, FoundRollout,
    FoundStats, FoundUserEvents, NodeDiagnostics, ProbeAge, Probes, ProposeFailure, ReadFailure, ReadinessCheck,
    RolloutQuery, Staleness, TraceResponse, UserEvents,
};
use guideway_consensus::{Consensus, LeaderContact, ProposeError, Quorum, ReadError};
use guideway_plan::Explanation;
use guideway_plan::NodeId;
use guideway_plan::health::CheckTarget;
use guideway_plan::member::NodeView;
use guideway_plan::trace::TraceQuery;
use guideway_plan::traffic::{ClosedQuery, StatsQuery};
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::{Rebalance, RebalanceStatus};
use guideway_resources::sealing::Sealer;
use guideway_state::Command;
use guideway_state::state::Applied;
use guideway_state::user_event::{About, Act};
use tokio::sync::watch;

use crate::controllers::floating::HeartbeatView;
use crate::controllers::rebalances;
use crate::data_path::DataPath;
use crate::parts::Parts;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse, diagnostics, trace};
use crate::telemetry::readiness::Readiness;
use crate::telemetry::user_events::UserEventLog;

/// Implements the API's port; translates errors and nothing else.
pub(crate) struct ConsensusCluster {
    consensus: Consensus,
    readiness: Readiness,
    rpc: RpcClient,
    data_path: DataPath,
    heartbeats: HeartbeatView,
    user_events: UserEventLog,
    parts: Arc<dyn Parts>,
}

impl ConsensusCluster {
    pub(crate) fn new(
        consensus: Consensus,
        readiness: Readiness,
        data_path: DataPath,
        heartbeats: HeartbeatView,
        user_events: UserEventLog,
        parts: Arc<dyn Parts>,
    ) -> ConsensusCluster {
        ConsensusCluster {
            rpc: RpcClient::new(consensus.clone()),
            consensus,
            readiness,
            data_path,
            heartbeats,
            user_events,
            parts,
        }
    }

    fn propose_failure(&self, error: ProposeError) -> ProposeFailure {
        match error {
            ProposeError::NoLeader { .. } => {
                let Quorum {
                    reachable,
                    voters,
                    cause,
                } = self.consensus.quorum();
                match cause {
                    Some(cause) => ProposeFailure::NoLeader {
                        reachable,
                        voters,
                        cause,
                    },
                    None => ProposeFailure::NoQuorum { reachable, voters },
                }
            }
            ProposeError::Unconfirmed { .. } => ProposeFailure::Timeout {
                may_have_happened: true,
            },
            ProposeError::DiskFull {
                node,
                path,
                free_bytes,
                mark_bytes,
                ..
            } => ProposeFailure::DiskFull {
                node: self.name_of(NodeId(node)),
                path: path.display().to_string(),
                free_bytes,
                needed_bytes: mark_bytes,
            },
            ProposeError::TooLarge { bytes, limit } => ProposeFailure::TooLarge {
                bytes: bytes as u64,
                limit_bytes: limit as u64,
            },
            ProposeError::StoreFailed { .. } | ProposeError::ShuttingDown => ProposeFailure::Stopped {
                reason: error.to_string(),
            },
        }
    }

    fn read_failure(&self, error: ReadError) -> ReadFailure {
        match error {
            ReadError::NoLeader { .. } => {
                let Quorum {
                    reachable,
                    voters,
                    cause,
                } = self.consensus.quorum();
                match cause {
                    Some(cause) => ReadFailure::NoLeader {
                        reachable,
                        voters,
                        cause,
                    },
                    None => ReadFailure::NoQuorum { reachable, voters },
                }
            }
            ReadError::Behind { .. } => ReadFailure::Timeout,
            ReadError::StoreFailed { .. } | ReadError::ShuttingDown => ReadFailure::Stopped {
                reason: error.to_string(),
            },
        }
    }

    fn name_of(&self, id: NodeId) -> String {
        let applied = self.consensus.watch();
        let applied = applied.borrow();
        let mut nodes = applied.state.nodes();
        nodes
            .find(|(node, _)| *node == id)
            .map_or_else(|| id.to_string(), |(_, record)| record.facts.name.clone())
    }
}

impl Cluster for ConsensusCluster {
    fn watch(&self) -> watch::Receiver<Applied> {
        self.consensus.watch()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Committed, ProposeFailure>> {
        async move {
            let committed = self.consensus.propose(command).await;
            committed
                .map(|committed| Committed {
                    index: committed.index,
                    outcome: committed.outcome,
                })
                .map_err(|error| self.propose_failure(error))
        }
        .boxed()
    }

    fn sealer(&self) -> &dyn Sealer {
        self.consensus.credentials().sealing()
    }

    fn backup(&self, applied: Applied) -> BackupPieces {
        Box::new(guideway_consensus::backup(&applied))
    }

    fn linearizable(&self) -> BoxFuture<'_, Result<Applied, ReadFailure>> {
        async move {
            let own = self.consensus.watch().borrow().clone();
            if let Some(applied) = self.parts.unconfirmed(own) {
                return Ok(applied);
            }
            let applied = self.consensus.linearizable().await;
            applied.map_err(|error| self.read_failure(error))
        }
        .boxed()
    }

    fn nodes(&self) -> BoxFuture<'_, Vec<NodeView>> {
        self.consensus.nodes().boxed()
    }

    fn readiness(&self) -> Vec<ReadinessCheck> {
        self.readiness
            .fault(self.consensus.faults().first().map(|fault| fault.summary));
        self.readiness.checks()
    }

    fn problem_of_silent_node(&self, node: NodeId) -> Option<(&'static str, Explanation)> {
        // The heartbeats of a node that died stop before the leader marks it down.
        let is_lost = self.data_path.state().node(node).is_some_and(|record| !record.live);
        let fault = match is_lost && self.heartbeats.heard().contains(&node) {
            true => self.consensus.fault_of_running_peer(node)?,
            false => self.consensus.fault_of_peer(node)?,
        };
        Some((fault.reason, fault.explanation))
    }

    fn time(&self) -> UnixMillis {
        self.consensus.time()
    }

    fn staleness(&self) -> Option<Staleness> {
        let LeaderContact::Lost(lost) = self.consensus.leader_contact() else {
            return None;
        };
        Some(Staleness {
            since: lost.since,
            reachable: lost.quorum.reachable,
            voters: lost.quorum.voters,
            node: self.consensus.node_id(),
            heard: self.heartbeats.heard(),
            owners: self.heartbeats.owners(),
        })
    }

    fn traffic_stats(&self, query: StatsQuery) -> BoxFuture<'_, FoundStats> {
        traffic::stats(&self.rpc, query).boxed()
    }

    fn diagnostics(&self) -> BoxFuture<'_, Vec<NodeDiagnostics>> {
        diagnostics::of_all_nodes(&self.consensus).boxed()
    }

    fn trace(&self, queries: Vec<(NodeId, TraceQuery)>) -> BoxFuture<'_, BTreeMap<NodeId, TraceResponse>> {
        trace::fan_out(&self.rpc, queries).boxed()
    }

    fn preview_rebalance(&self, rebalance: Rebalance) -> BoxFuture<'_, RebalanceStatus> {
        async move { rebalances::preview(&self.consensus, &self.rpc, &rebalance).await }.boxed()
    }

    fn rollout(&self, query: RolloutQuery) -> BoxFuture<'_, FoundRollout> {
        async move {
            let state = self.data_path.state();
            let nodes = state.serving_nodes().filter(|(_, node)| node.live);
            let requests = nodes
                .map(|(node, _)| (node, RpcRequest::Rollout(query.clone())))
                .collect();
            let results = self.rpc.call_each(requests, |response| match response {
                RpcResponse::Rollout(observations) => Some(observations),
                _ => None,
            });
            let results = results.await;
            FoundRollout {
                nodes: results
                    .responses
                    .into_iter()
                    .map(|(_, observations)| observations)
                    .collect(),
                behind: results.silent,
            }
        }
        .boxed()
    }

    fn closed_sessions(&self, query: ClosedQuery) -> BoxFuture<'_, FoundClosed> {
        traffic::closed_sessions(&self.rpc, query).boxed()
    }
}

impl Probes for ConsensusCluster {
    fn met(&self, watched: CheckTarget, age: ProbeAge) -> BoxFuture<'_, FoundProbes> {
        async move {
            let request = match age {
                ProbeAge::Any => RpcRequest::Met(watched),
                ProbeAge::Fresh => RpcRequest::FreshProbe(watched),
            };
            let results = self.rpc.call_all(&request, |response| match response {
                RpcResponse::Met(met) => Some(met),
                _ => None,
            });
            let results = results.await;
            FoundProbes {
                met: results.responses,
                silent: results.silent,
            }
        }
        .boxed()
    }
}

impl AuditLogs for ConsensusCluster {
    fn audit_lines(&self, asked: Vec<(NodeId, AuditQuery)>) -> BoxFuture<'_, FoundAuditLines> {
        async move {
            let requests = asked
                .into_iter()
                .map(|(node, query)| (node, RpcRequest::AuditLines(query)));
            let results = self.rpc.call_each(requests.collect(), |response| match response {
                RpcResponse::AuditLines(page) => Some(page),
                _ => None,
            });
            let results = results.await;
            FoundAuditLines {
                pages: results.responses,
                silent: results.silent,
            }
        }
        .boxed()
    }
}

impl UserEvents for ConsensusCluster {
    fn note(&self, about: About, act: Act, by: &str) {
        self.user_events.note(about, act, by);
    }

    fn user_events(&self) -> BoxFuture<'_, FoundUserEvents> {
        async move {
            let results = self.rpc.call_all(&RpcRequest::UserEvents, |response| match response {
                RpcResponse::UserEvents(user_events) => Some(user_events),
                _ => None,
            });
            let results = results.await;
            FoundUserEvents {
                user_events: results
                    .responses
                    .into_iter()
                    .flat_map(|(_, user_events)| user_events)
                    .collect(),
                silent: results.silent,
            }
        }
        .boxed()
    }
}
