//! The RPC server.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_api::ports::AuditQuery;
use guideway_dataplane::{CloseReason, DataPlane};
use guideway_forwarding::Forwarder;
use guideway_model::health::{Met, Watched};
use guideway_model::impact::{Comparison, Deadlines, EffectCounts};
use guideway_model::node::Protocol;
use guideway_model::session::{LocalSessionId, Look, Mark, Rates, SessionDetail, SessionEvents, SessionQuery};
use guideway_model::{Command, Incarnation, Proposal, State, plan};
use tokio::sync::watch;
use tokio::time::sleep;

use super::session_events::EventBuffer;
use super::{Phase, RpcRequest, RpcResponse, encode};
use crate::data_path::DataPath;
use crate::telemetry::user_events::UserEventLog;

/// Time between the two looks that say what passes.
const MEASURED: Duration = Duration::from_millis(200);

/// Answers what other nodes, and this one, ask.
#[derive(Clone)]
pub(crate) struct RpcServer {
    phase: watch::Receiver<Phase>,
    incarnation: Incarnation,
    telling: EventBuffer,
    deeds: UserEventLog,
}

impl RpcServer {
    pub(crate) fn new(phase: watch::Receiver<Phase>, incarnation: Incarnation, deeds: UserEventLog) -> RpcServer {
        RpcServer {
            deeds,
            phase,
            incarnation,
            telling: EventBuffer::default(),
        }
    }

    /// Answers a question in its bytes.
    pub(crate) fn answer(&self, question: Bytes) -> BoxFuture<'static, Bytes> {
        let answerer = self.clone();
        async move {
            if Forwarder::is_request(&question) {
                let Some(data_path) = answerer.data_path() else {
                    return Bytes::new();
                };
                let response = data_path
                    .block_on_forwarder(move |forwarder| forwarder.answer(&question))
                    .await;
                return response.flatten().map(Bytes::from).unwrap_or_default();
            }
            let bytes = match serde_json::from_slice(&question) {
                Ok(RpcRequest::Session {
                    incarnation,
                    id,
                    look: Look::Measure,
                }) if incarnation == answerer.incarnation => answerer.measure(id).await,
                Ok(RpcRequest::Deeds) => Some(encode(&RpcResponse::Deeds(answerer.deeds.kept()))),
                Ok(RpcRequest::AuditLines(query)) => answerer.audit_lines(query).await,
                Ok(question) => answerer.do_work(question).await,
                Err(error) => {
                    tracing::debug!(%error, "cannot decode a peer request; the peer may run another version");
                    None
                }
            };
            bytes.unwrap_or_else(|| encode(&RpcResponse::Nothing))
        }
        .boxed()
    }

    /// Works on a blocking thread, which also writes the answer.
    async fn do_work(self, question: RpcRequest) -> Option<Bytes> {
        let data_path = self.data_path()?;
        let handle = data_path.clone();
        let work = move |data_plane: &DataPlane| Some(encode(&self.work(&handle, data_plane, question)?));
        data_path.block_on_sessions(work).await.flatten()
    }

    /// Reads the audit log, on a blocking thread.
    async fn audit_lines(&self, query: AuditQuery) -> Option<Bytes> {
        let book = self.phase.borrow().replica()?.audit.clone();
        let read = tokio::task::spawn_blocking(move || book.newest(&query)).await.ok()?;
        let lines = read.inspect_err(|error| tracing::warn!(%error, "failed to read the audit log"));
        Some(encode(&RpcResponse::AuditLines(lines.ok()?)))
    }

    /// Looks at a session twice.
    async fn measure(&self, id: LocalSessionId) -> Option<Bytes> {
        let data_path = self.data_path()?;
        let before = data_path.block_on_sessions(move |plane| look(plane, id)).await??;
        let Some(before) = before else {
            return Some(encode(&RpcResponse::Session(None)));
        };
        sleep(MEASURED).await;
        let after = data_path.block_on_sessions(move |plane| look(plane, id)).await??;
        let after = after.map(|mut after| {
            after.rates = Rates::between(&before.row, &after.row);
            Box::new(after)
        });
        Some(encode(&RpcResponse::Session(after)))
    }

    fn data_path(&self) -> Option<DataPath> {
        self.phase.borrow().data_path().cloned()
    }

    fn work(&self, data_path: &DataPath, data_plane: &DataPlane, question: RpcRequest) -> Option<RpcResponse> {
        match question {
            RpcRequest::Sessions(query) => self.sessions(data_path, data_plane, &query),
            RpcRequest::SessionEvents(query) if query.after.incarnation == self.incarnation => {
                Some(RpcResponse::SessionEvents(self.telling.since(data_plane, &query)))
            }
            RpcRequest::SessionEvents(_) => Some(RpcResponse::SessionEvents(SessionEvents::Lost)),
            RpcRequest::Session { incarnation, id, .. } if incarnation == self.incarnation => {
                Some(RpcResponse::Session(look(data_plane, id)?.map(Box::new)))
            }
            RpcRequest::Session { .. } => Some(RpcResponse::Session(None)),
            RpcRequest::Close { incarnation, ids } if incarnation == self.incarnation => close(data_plane, &ids),
            RpcRequest::Close { .. } => Some(RpcResponse::Closed(0)),
            RpcRequest::Count { endpoints } => {
                let gone = data_path.state().addresses_not_held_by(data_path.node());
                count(data_plane, &endpoints, gone, data_path.forwarded_sessions())
            }
            RpcRequest::Deeds => Some(RpcResponse::Deeds(self.deeds.kept())),
            // No data plane is needed for it.
            RpcRequest::AuditLines(_) => None,
            RpcRequest::Met(watched) => Some(RpcResponse::Met(self.met(data_plane, &watched)?)),
            RpcRequest::TrafficStats(query) => Some(RpcResponse::TrafficStats(data_plane.traffic_stats(&query))),
            RpcRequest::ClosedSessions(query) => Some(RpcResponse::ClosedSessions(data_plane.closed_sessions(&query))),
            RpcRequest::Impact { commands } => self.impact(data_path, data_plane, commands),
        }
    }

    fn met(&self, data_plane: &DataPlane, watched: &Watched) -> Option<Met> {
        let prober = self.phase.borrow().prober()?.clone();
        let ejections = data_plane.ejections().into_iter();
        Some(Met {
            probe: prober.last(watched),
            ejections: ejections
                .filter(|ejection| ejection.endpoint == watched.endpoint)
                .collect(),
        })
    }

    fn sessions(&self, data_path: &DataPath, data_plane: &DataPlane, query: &SessionQuery) -> Option<RpcResponse> {
        let node = data_path.node();
        let next = query.marked.then(|| self.telling.keep(data_plane));
        let answer = data_plane.sessions(|row| query.filter.matches(row));
        let mut page = query.page(node, self.incarnation, &answer.found);
        if let Some(next) = next {
            let incarnation = self.incarnation;
            page.marks.set(node, Mark { incarnation, next });
        }
        (answer.silent == 0).then_some(RpcResponse::Sessions(page))
    }

    /// Tries the commands on a copy of the state. What is not applied here yet, or no more, is missing in it; it is what
    /// this node would do now.
    fn impact(&self, data_path: &DataPath, data_plane: &DataPlane, commands: Vec<Command>) -> Option<RpcResponse> {
        let (state, running) = (data_path.state(), data_path.plan());
        let before = plan::compile(&state, running.as_deref());
        let mut tried = State::clone(&state);
        let time = tried.time();
        for command in commands {
            tried.apply(Proposal { time, command });
        }
        let after = plan::compile(&tried, Some(&before));
        let deadlines = Deadlines::new(&state, &tried);
        let comparison = Comparison::new(&before, &after).with_deadlines(deadlines, data_path.node());
        let mut leaving = state.addresses_leaving(&tried, data_path.node());
        if data_path.forwarding().forwarder.has_second_chance() {
            // Their connections go on, unless the address is given up.
            leaving.retain(|address| !tried.is_announced(*address));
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

/// All about one session, `None` within if it has ended; `None` if its thread does not answer.
fn look(data_plane: &DataPlane, id: LocalSessionId) -> Option<Option<SessionDetail>> {
    let answer = data_plane.session(id);
    (answer.silent == 0).then_some(answer.found)
}

fn close(data_plane: &DataPlane, ids: &[LocalSessionId]) -> Option<RpcResponse> {
    let answer = data_plane.close_sessions(ids, CloseReason::Killed);
    (answer.silent == 0).then_some(RpcResponse::Closed(answer.found))
}

/// `all` leaves out the UDP flows on addresses that are `gone` from this node: they only keep their pins until they expire.
fn count(
    data_plane: &DataPlane,
    endpoints: &[SocketAddr],
    gone: BTreeSet<IpAddr>,
    forwarded: u64,
) -> Option<RpcResponse> {
    let answer = data_plane.count_at(endpoints);
    let stranded = data_plane.sessions_at(gone);
    let flows = stranded
        .found
        .iter()
        .filter(|row| row.id.protocol == Protocol::Udp)
        .count();
    (answer.silent + stranded.silent == 0).then(|| RpcResponse::Count {
        all: data_plane.figures().sessions.saturating_sub(flows as u64) + forwarded,
        at: answer.found.into_iter().collect(),
    })
}
