//! Packet traces across nodes: the fan-out, and one node's part.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_api::ports::TraceResponse;
use guideway_plan::NodeId;
use guideway_plan::trace::TraceQuery;

use super::{RpcClient, RpcRequest, RpcResponse};
use crate::data_path::DataPath;

/// Shorter than that of other requests, so that a lost node delays the others' events less. A slow node keeps its events for the next
/// request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The responses that arrive in time.
pub(crate) async fn fan_out(client: &RpcClient, queries: Vec<(NodeId, TraceQuery)>) -> BTreeMap<NodeId, TraceResponse> {
    let read = |response| match response {
        RpcResponse::Trace(response) => Some(response),
        _ => Some(TraceResponse::Unavailable),
    };
    let calls = queries.into_iter().map(|(node, query)| async move {
        let request = RpcRequest::Trace(query);
        let response = tokio::time::timeout(TIMEOUT, client.call_peer(node, &request, read)).await;
        Some((node, response.ok()??))
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// Starts or renews a trace in both data paths, and returns its events. `None` before the data path has started.
pub(super) async fn respond(data_path: Option<DataPath>, query: TraceQuery) -> Option<RpcResponse> {
    let data_path = data_path?;
    let tracer = &data_path.forwarding().tracer;
    if let Err(refusal) = tracer.renew(&query, Instant::now()) {
        return Some(RpcResponse::Trace(TraceResponse::Refused(refusal)));
    }
    (data_path.block_on_forwarder(|forwarder| forwarder.sync_traces())).await?;
    if query.after.is_none() {
        let (client, to) = (query.filter.client, query.filter.to);
        tracing::debug!(user = ?query.user, %client, %to, "started a packet trace");
    }
    Some(RpcResponse::Trace(TraceResponse::Page(tracer.page(&query)?)))
}
