//! Collects traffic statistics and closed sessions from the live nodes.

use guideway_api::ports::{FoundClosed, FoundStats};
use guideway_plan::traffic::{ClosedQuery, StatsQuery};

use crate::rpc::{RpcClient, RpcRequest, RpcResponse};

pub(super) async fn stats(client: &RpcClient, query: StatsQuery) -> FoundStats {
    let request = RpcRequest::TrafficStats(query);
    let results = client.call_all_with_sessions(&request, |response| match response {
        RpcResponse::TrafficStats(stats) => Some(stats),
        _ => None,
    });
    let results = results.await;
    FoundStats {
        nodes: results.responses,
        silent: results.silent,
    }
}

pub(super) async fn closed_sessions(client: &RpcClient, query: ClosedQuery) -> FoundClosed {
    let request = RpcRequest::ClosedSessions(query.clone());
    let results = client.call_all_with_sessions(&request, |response| match response {
        RpcResponse::ClosedSessions(sessions) => Some(sessions),
        _ => None,
    });
    let results = results.await;
    FoundClosed {
        sessions: query.page(results.responses.into_iter().flat_map(|(_, sessions)| sessions)),
        silent: results.silent,
    }
}
