//! A node's part of a packet trace. This is also the peer wire format.

use guideway_plan::trace::{TracePage, TraceRefusal};
use serde::{Deserialize, Serialize};

/// One node's response to a [`TraceQuery`](guideway_plan::trace::TraceQuery).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceResponse {
    /// The node is tracing.
    Page(TracePage),
    /// It has too many traces.
    Refused(TraceRefusal),
    /// It is starting, or its version cannot trace.
    Unavailable,
}
