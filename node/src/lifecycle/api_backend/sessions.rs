//! Live sessions for the API, fetched from the nodes on demand.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_api::ports::{
    ClosedSessions, FoundEvents, FoundGroups, FoundSessions, NodeSilent, SessionImpact, Sessions, TriedChange,
};
use guideway_plan::session::{
    GroupQuery, LocalSessionId, Rates, Sampling, SessionDetail, SessionEventQuery, SessionFilter, SessionId,
    SessionQuery, WatchCursors,
};
use guideway_plan::{Incarnation, NodeId, Plan};

use super::ConsensusCluster;
use crate::rpc::{RpcRequest, RpcResponse, timed_pages};

/// Sessions per close request, to stay within the request size limit.
const CLOSE_BATCH: usize = 8192;

/// The time between the two samples that measure a session's throughput.
const RATE_WINDOW: std::time::Duration = std::time::Duration::from_secs(2);

impl ConsensusCluster {
    async fn sample(&self, id: SessionId) -> Result<Option<SessionDetail>, NodeSilent> {
        if !self.rpc.paused_nodes_where(|node, _| node == id.node).is_empty() {
            return Err(NodeSilent { node: id.node });
        }
        // A node that is lost has no sessions.
        if !self.rpc.live_nodes().contains(&id.node) {
            return Ok(None);
        }
        let request = RpcRequest::Session {
            incarnation: id.incarnation,
            id: id.local,
            sampling: Sampling::Glance,
        };
        let response = self.rpc.call_peer(id.node, &request, |response| match response {
            RpcResponse::Session(detail) => Some(detail),
            _ => None,
        });
        let found = response.await.ok_or(NodeSilent { node: id.node })?;
        Ok(found.map(|detail| *detail))
    }
}

impl Sessions for ConsensusCluster {
    fn sessions(&self, query: SessionQuery) -> BoxFuture<'_, FoundSessions> {
        async move {
            let wanted = self
                .rpc
                .live_nodes_where(|node, name| query.filter.wants_node(node, name));
            let paused = self
                .rpc
                .paused_nodes_where(|node, name| query.filter.wants_node(node, name));
            if !query.marked
                && let Some(timed) = timed_pages::query(&query)
            {
                let requests = (wanted.into_iter()).map(|node| (node, RpcRequest::TimedSessions(timed.clone())));
                let results = self.rpc.call_each(requests.collect(), |response| match response {
                    RpcResponse::TimedSessions(page) => Some(page),
                    _ => None,
                });
                let results = results.await;
                return FoundSessions {
                    page: timed_pages::merge(&timed, results.responses),
                    silent: [results.silent, paused].concat(),
                };
            }
            let requests = wanted
                .into_iter()
                .map(|node| (node, RpcRequest::Sessions(query.clone())));
            let results = self.rpc.call_each(requests.collect(), |response| match response {
                RpcResponse::Sessions(page) => Some(page),
                _ => None,
            });
            let results = results.await;
            FoundSessions {
                page: query.merge(results.responses.into_iter().map(|(_, page)| page)),
                silent: [results.silent, paused].concat(),
            }
        }
        .boxed()
    }

    fn session_groups(&self, query: GroupQuery) -> BoxFuture<'_, FoundGroups> {
        async move {
            let wanted = (self.rpc).live_nodes_where(|node, name| query.filter.wants_node(node, name));
            let requests = (wanted.into_iter()).map(|node| (node, RpcRequest::SessionGroups(query.clone())));
            let results = self.rpc.call_each(requests.collect(), |response| match response {
                RpcResponse::SessionGroups(page) => Some(page),
                _ => None,
            });
            let results = results.await;
            FoundGroups {
                pages: results.responses.into_iter().map(|(_, page)| page).collect(),
                silent: results.silent,
            }
        }
        .boxed()
    }

    fn session_events(&self, filter: SessionFilter, after: WatchCursors) -> BoxFuture<'_, FoundEvents> {
        async move {
            let wanted = self.rpc.live_nodes_where(|node, name| filter.wants_node(node, name));
            let paused = self.rpc.paused_nodes_where(|node, name| filter.wants_node(node, name));
            let gone = after.iter().map(|(node, _)| node);
            let gone = gone
                .filter(|node| !wanted.contains(node) && !paused.contains(node))
                .collect();
            let (mut requests, mut unknown) = (Vec::new(), Vec::new());
            for node in wanted {
                match after.get(node) {
                    Some(after) => {
                        let filter = filter.clone();
                        requests.push((node, RpcRequest::SessionEvents(SessionEventQuery { filter, after })));
                    }
                    None => unknown.push(node),
                }
            }
            let results = self.rpc.call_each(requests, |response| match response {
                RpcResponse::SessionEvents(events) => Some(events),
                _ => None,
            });
            let results = results.await;
            FoundEvents {
                told: results.responses,
                unknown,
                silent: [results.silent, paused].concat(),
                gone,
            }
        }
        .boxed()
    }

    fn session(&self, id: SessionId, sampling: Sampling) -> BoxFuture<'_, Result<Option<SessionDetail>, NodeSilent>> {
        async move {
            let Some(before) = self.sample(id).await? else {
                return Ok(None);
            };
            if sampling == Sampling::Glance {
                return Ok(Some(before));
            }
            tokio::time::sleep(RATE_WINDOW).await;
            Ok(Some(match self.sample(id).await? {
                Some(after) => SessionDetail {
                    rates: Rates::between(&before.row, &after.row),
                    ..after
                },
                None => before,
            }))
        }
        .boxed()
    }

    fn close_sessions(&self, ids: Vec<SessionId>) -> BoxFuture<'_, ClosedSessions> {
        async move {
            let live = self.rpc.live_nodes();
            let paused = self
                .rpc
                .paused_nodes_where(|node, _| ids.iter().any(|id| id.node == node));
            let mut by_start: BTreeMap<(NodeId, Incarnation), Vec<LocalSessionId>> = BTreeMap::new();
            for id in ids.into_iter().filter(|id| live.contains(&id.node)) {
                by_start.entry((id.node, id.incarnation)).or_default().push(id.local);
            }
            let requests = by_start.iter().flat_map(|((node, incarnation), ids)| {
                ids.chunks(CLOSE_BATCH).map(|ids| {
                    let request = RpcRequest::Close {
                        incarnation: *incarnation,
                        ids: ids.to_vec(),
                    };
                    (*node, request)
                })
            });
            let results = self.rpc.call_each(requests.collect(), |response| match response {
                RpcResponse::Closed(count) => Some(count),
                _ => None,
            });
            let mut results = results.await;
            results.silent.dedup();
            results.silent.extend(paused);
            ClosedSessions {
                closed: results.responses.iter().map(|(_, count)| count).sum(),
                silent: results.silent,
            }
        }
        .boxed()
    }

    fn impact(&self, change: Arc<TriedChange>) -> BoxFuture<'_, SessionImpact> {
        async move {
            let request = RpcRequest::Impact {
                commands: change.commands.clone(),
            };
            let results = self.rpc.call_all_with_sessions(&request, |response| match response {
                RpcResponse::Impact(counts) => Some(counts),
                _ => None,
            });
            let results = results.await;
            SessionImpact {
                nodes: results.responses,
                silent: results.silent,
            }
        }
        .boxed()
    }

    fn plan(&self) -> Option<Arc<Plan>> {
        self.data_path.plan()
    }
}
