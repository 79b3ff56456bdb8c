//! The RPC server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_api::ports::{AuditQuery, RolloutQuery};
use guideway_dataplane::{CloseReason, ClusterLimits, DataPlane, FlowReplicas};
use guideway_forwarding::Forwarder;
use guideway_plan::Incarnation;
use guideway_plan::health::{CheckTarget, Met};
use guideway_plan::node::Protocol;
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionEvents, SessionQuery, WatchCursor};
use guideway_state::impact::{Comparison, Deadlines, EffectCounts};
use guideway_state::plan;
use guideway_state::{Command, Proposal, State};
use tokio::sync::watch;

use super::diagnostics::Diagnostics;
use super::limits::Limits;
use super::session_events::EventBuffer;
use super::{Phase, RpcRequest, RpcResponse, addresses, encode, rebalance, rollout, trace};
use crate::data_path::DataPath;
use crate::telemetry::user_events::UserEventLog;

/// A request for a fresh probe that finds an older result brings the next probe forward.
const OLD_PROBE_MS: u64 = 2000;

/// Handles RPCs from peers and from this node.
#[derive(Clone)]
pub(crate) struct RpcServer {
    phase: watch::Receiver<Phase>,
    incarnation: Incarnation,
    events: EventBuffer,
    user_events: UserEventLog,
    diagnostics: Diagnostics,
    limits: Arc<Limits>,
}

impl RpcServer {
    pub(crate) fn new(
        phase: watch::Receiver<Phase>,
        incarnation: Incarnation,
        user_events: UserEventLog,
        diagnostics: Diagnostics,
    ) -> RpcServer {
        RpcServer {
            diagnostics,
            user_events,
            phase,
            incarnation,
            events: EventBuffer::default(),
            limits: Arc::new(Limits::new()),
        }
    }

    /// Decodes a request and returns the encoded response.
    pub(crate) fn answer(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        let server = self.clone();
        async move {
            if ClusterLimits::is_request(&request) {
                return server.cluster_limits(&request).map(Bytes::from).unwrap_or_default();
            }
            if Forwarder::is_request(&request) {
                let Some(data_path) = server.data_path() else {
                    return Bytes::new();
                };
                return data_path
                    .answer_pull(request)
                    .await
                    .map(Bytes::from)
                    .unwrap_or_default();
            }
            if FlowReplicas::is_request(&request) {
                let response = server.data_path().map(|path| path.flow_replicas().receive(&request));
                return Bytes::from_static(response.unwrap_or_default());
            }
            let request = serde_json::from_slice::<RpcRequest>(&request);
            let limits = Arc::clone(&server.limits);
            let _permit = match &request {
                Ok(request) => limits.acquire(request).await,
                Err(_) => None,
            };
            let bytes = match request {
                Ok(RpcRequest::Trace(query)) => trace::respond(server.data_path(), query).await.as_ref().map(encode),
                Ok(RpcRequest::UserEvents) => Some(encode(&RpcResponse::UserEvents(server.user_events.kept()))),
                Ok(RpcRequest::AddressFaults) => server
                    .data_path()
                    .map(|path| encode(&RpcResponse::AddressFaults(path.offer()))),
                Ok(RpcRequest::AddressFaultsOf(node)) => server.relay_offer(node).await,
                Ok(RpcRequest::RebalanceClose { rebalance, closes }) => match server.data_path() {
                    Some(path) => Some(encode(&RpcResponse::RebalanceClosed(
                        rebalance::close(path, &rebalance, closes).await,
                    ))),
                    None => None,
                },
                Ok(RpcRequest::AddressUse(captured)) => server.address_use(captured).await,
                Ok(RpcRequest::AuditLines(query)) => server.audit_lines(query).await,
                Ok(RpcRequest::Diagnostics) => Some(server.diagnostics().await),
                Ok(RpcRequest::Rollout(query)) => server.rollout(&query).await,
                Ok(request) => server.dispatch_blocking(request).await,
                Err(error) => {
                    tracing::debug!(%error, "cannot decode a peer request; the peer may run another version");
                    None
                }
            };
            bytes.unwrap_or_else(|| encode(&RpcResponse::Nothing))
        }
        .boxed()
    }

    /// Handles the request and encodes the response on a blocking thread.
    async fn dispatch_blocking(self, request: RpcRequest) -> Option<Bytes> {
        let data_path = self.data_path()?;
        let handle = data_path.clone();
        let work = move |data_plane: &DataPlane| Some(encode(&self.dispatch(&handle, data_plane, request)?));
        data_path.block_on_sessions(work).await.flatten()
    }

    /// Responds only once the controllers run. Before that, the sessions of an in-place upgrade are not counted yet.
    fn cluster_limits(&self, request: &[u8]) -> Option<Vec<u8>> {
        let limits = match &*self.phase.borrow() {
            Phase::Controllers(_, data_path, _) => data_path.cluster_limits().clone(),
            Phase::Telemetry | Phase::Consensus(_) | Phase::DataPath(..) => return None,
        };
        limits.answer(request)
    }

    /// Reads the audit log, on a blocking thread.
    async fn audit_lines(&self, query: AuditQuery) -> Option<Bytes> {
        let audit = self.phase.borrow().replica()?.audit.clone();
        let read = tokio::task::spawn_blocking(move || audit.newest(&query)).await.ok()?;
        let lines = read.inspect_err(|error| tracing::warn!(%error, "failed to read the audit log"));
        Some(encode(&RpcResponse::AuditLines(lines.ok()?)))
    }

    async fn relay_offer(&self, node: guideway_plan::NodeId) -> Option<Bytes> {
        let offer = self.data_path()?.relay_offer(node).await?;
        Some(encode(&RpcResponse::AddressFaults(offer)))
    }

    async fn address_use(&self, captured: BTreeSet<IpAddr>) -> Option<Bytes> {
        let found = addresses::respond(self.data_path()?, self.incarnation, captured).await?;
        Some(encode(&RpcResponse::AddressUse(found)))
    }

    async fn diagnostics(&self) -> Bytes {
        let audit = self.phase.borrow().replica().map(|replica| replica.audit.clone());
        let response = RpcResponse::Diagnostics(self.diagnostics.collect(audit).await);
        let encoded = tokio::task::spawn_blocking(move || encode(&response));
        encoded.await.unwrap_or_default()
    }

    async fn rollout(&self, query: &RolloutQuery) -> Option<Bytes> {
        let data_path = self.data_path().filter(|data_path| data_path.served() >= query.index)?;
        let prober = self.phase.borrow().prober()?.clone();
        let observations = rollout::observe(&data_path, &prober, &query.routes).await?;
        Some(encode(&RpcResponse::Rollout(observations)))
    }

    fn data_path(&self) -> Option<DataPath> {
        self.phase.borrow().data_path().cloned()
    }

    fn dispatch(&self, data_path: &DataPath, data_plane: &DataPlane, request: RpcRequest) -> Option<RpcResponse> {
        match request {
            RpcRequest::Sessions(query) => self.sessions(data_path, data_plane, &query),
            RpcRequest::TimedSessions(query) => {
                super::timed_pages::page(data_plane, &query, (data_path.node(), self.incarnation))
                    .map(RpcResponse::TimedSessions)
            }
            RpcRequest::SessionGroups(query) => {
                let mut groups = query.builder();
                let silent = data_plane.visit_sessions(|row| groups.add(data_path.node(), &row));
                (silent == 0).then(|| RpcResponse::SessionGroups(groups.finish()))
            }
            RpcRequest::SessionEvents(query) if query.after.incarnation == self.incarnation => {
                Some(RpcResponse::SessionEvents(self.events.since(data_plane, &query)))
            }
            RpcRequest::SessionEvents(_) => Some(RpcResponse::SessionEvents(SessionEvents::Lost)),
            RpcRequest::Session { incarnation, id, .. } if incarnation == self.incarnation => {
                Some(RpcResponse::Session(session_detail(data_plane, id)?.map(Box::new)))
            }
            RpcRequest::Session { .. } => Some(RpcResponse::Session(None)),
            RpcRequest::Close { incarnation, ids } if incarnation == self.incarnation => close(data_plane, &ids),
            RpcRequest::Close { .. } => Some(RpcResponse::Closed(0)),
            RpcRequest::Count { endpoints, within } => super::drains::count(data_path, data_plane, &endpoints, &within),
            RpcRequest::AcmeChallenges(all) => Some(RpcResponse::AcmeChallenges(data_path.challenge_state(&all))),
            RpcRequest::RebalanceCount(route) => {
                rebalance::count(data_path, data_plane, &route).map(RpcResponse::RebalanceCount)
            }
            RpcRequest::UserEvents => Some(RpcResponse::UserEvents(self.user_events.kept())),
            // Handled earlier, without the data plane.
            RpcRequest::RebalanceClose { .. }
            | RpcRequest::Trace(_)
            | RpcRequest::AuditLines(_)
            | RpcRequest::Diagnostics
            | RpcRequest::AddressFaults
            | RpcRequest::AddressFaultsOf(_)
            | RpcRequest::AddressUse(_)
            | RpcRequest::Rollout(_) => None,
            RpcRequest::Met(watched) => Some(RpcResponse::Met(self.probe_status(data_plane, &watched)?)),
            RpcRequest::FreshProbe(watched) => {
                let met = self.probe_status(data_plane, &watched)?;
                if met.probe.as_ref().is_none_or(|probe| probe.age_ms > OLD_PROBE_MS) {
                    self.phase.borrow().prober()?.hurry([&watched]);
                }
                Some(RpcResponse::Met(met))
            }
            RpcRequest::TrafficStats(query) => Some(RpcResponse::TrafficStats(data_plane.traffic_stats(&query))),
            RpcRequest::ClosedSessions(query) => {
                let mut sessions = data_plane.closed_sessions(&query);
                for session in &mut sessions {
                    session.incarnation = Some(self.incarnation);
                }
                Some(RpcResponse::ClosedSessions(sessions))
            }
            RpcRequest::Impact { commands } => self.impact(data_path, data_plane, commands),
        }
    }

    fn probe_status(&self, data_plane: &DataPlane, watched: &CheckTarget) -> Option<Met> {
        let probe = self.phase.borrow().prober()?.last(watched);
        let ejections = data_plane.ejections().into_iter();
        Some(Met {
            probe,
            ejections: ejections
                .filter(|ejection| ejection.endpoint == watched.endpoint)
                .collect(),
        })
    }

    fn sessions(&self, data_path: &DataPath, data_plane: &DataPlane, query: &SessionQuery) -> Option<RpcResponse> {
        let node = data_path.node();
        let next = query.marked.then(|| self.events.keep(data_plane));
        let mut page = query.builder(node, self.incarnation);
        let silent = data_plane.visit_sessions(|row| {
            if query.filter.matches(&row) {
                page.add(row);
            }
        });
        let mut page = page.finish();
        if let Some(next) = next {
            let incarnation = self.incarnation;
            page.marks.set(node, WatchCursor { incarnation, next });
        }
        (silent == 0).then_some(RpcResponse::Sessions(page))
    }

    /// Applies the commands to a copy of this node's state, which may be behind or ahead of the caller's.
    fn impact(&self, data_path: &DataPath, data_plane: &DataPlane, commands: Vec<Command>) -> Option<RpcResponse> {
        let (state, running) = (data_path.state(), data_path.plan());
        let before = plan::compile(&state, running.as_deref());
        let mut simulated = State::clone(&state);
        let time = simulated.time();
        for command in commands {
            simulated.apply(Proposal { time, command });
        }
        let after = plan::compile(&simulated, Some(&before));
        let deadlines = Deadlines::new(&state, &simulated);
        let comparison = Comparison::new(&before, &after).with_deadlines(deadlines, data_path.node());
        let mut leaving = state.addresses_leaving(&simulated, data_path.node());
        if data_path.forwarding().forwarder.has_second_chance() {
            // A second chance keeps these connections alive, unless the address is withdrawn.
            leaving.retain(|address| !simulated.is_announced(*address));
        }
        let leaving = data_plane.sessions_at(leaving);
        let reset = leaving
            .found
            .iter()
            .map(|row| row.id)
            .filter(|id| id.protocol == Protocol::Tcp);
        let reset: BTreeSet<LocalSessionId> = reset.collect();
        let mut counts = EffectCounts::default();
        let silent = data_plane.visit_sessions(|row| match reset.contains(&row.id) {
            true => counts.reset += 1,
            false => counts.add(comparison.effect(&row)),
        });
        (silent + leaving.silent == 0).then_some(RpcResponse::Impact(counts))
    }
}

/// A session's details; `Some(None)` if it has ended, and `None` if its worker timed out.
fn session_detail(data_plane: &DataPlane, id: LocalSessionId) -> Option<Option<SessionDetail>> {
    let answer = data_plane.session(id);
    (answer.silent == 0).then_some(answer.found)
}

fn close(data_plane: &DataPlane, ids: &[LocalSessionId]) -> Option<RpcResponse> {
    let answer = data_plane.close_sessions(ids, CloseReason::Killed);
    (answer.silent == 0).then_some(RpcResponse::Closed(answer.found))
}
