//! Collects traffic statistics and closed sessions from the live nodes.

use guideway_api::ports::{FoundClosed, FoundStats};
use guideway_model::traffic::{ClosedQuery, StatsQuery};

use crate::rpc::{RpcClient, RpcRequest, RpcResponse};

pub(super) async fn stats(client: &RpcClient, query: StatsQuery) -> FoundStats {
    let request = RpcRequest::TrafficStats(query);
    let answers = client.ask_all(&request, |answer| match answer {
        RpcResponse::TrafficStats(stats) => Some(stats),
        _ => None,
    });
    let answers = answers.await;
    FoundStats {
        nodes: answers.heard,
        silent: answers.silent,
    }
}

pub(super) async fn closed_sessions(client: &RpcClient, query: ClosedQuery) -> FoundClosed {
    let request = RpcRequest::ClosedSessions(query.clone());
    let answers = client.ask_all(&request, |answer| match answer {
        RpcResponse::ClosedSessions(sessions) => Some(sessions),
        _ => None,
    });
    let answers = answers.await;
    FoundClosed {
        sessions: query.page(answers.heard.into_iter().flat_map(|(_, sessions)| sessions)),
        silent: answers.silent,
    }
}
