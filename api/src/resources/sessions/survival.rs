//! Whether a session would survive the loss of its node.

use guideway_plan::node::Protocol;
use guideway_plan::session::{Handover, SessionId, SessionRow};
use guideway_resources::resource::ForwardingMode;
use guideway_state::State;

use crate::resources::types::session::{SessionSurvival, SurvivalReason};

/// `status.survival` of an open session.
pub(super) fn of(state: &State, id: SessionId, row: &SessionRow) -> SessionSurvival {
    let has_peer = state
        .serving_nodes()
        .any(|(node, record)| node != id.node && record.live);
    let forwarded = "the kernel forwards the session, and another node can continue it";
    let (reason, message) = match (row.forwarding(), row.handover) {
        _ if !has_peer => (SurvivalReason::NoOtherNode, "no other node is live".into()),
        (ForwardingMode::Nat, _) => (SurvivalReason::Nat, forwarded.into()),
        (ForwardingMode::DirectReturn, _) => (SurvivalReason::DirectReturn, forwarded.into()),
        (_, Some(Handover::Pending)) => (
            SurvivalReason::HandoverPending,
            "the connection has not been handed over to the kernel yet".into(),
        ),
        (_, Some(Handover::Failed(failure))) => (
            SurvivalReason::HandoverFailed,
            format!(
                "the connection was not handed over to the kernel: {}",
                failure.explanation()
            )
            .into(),
        ),
        _ if id.local.protocol == Protocol::Udp => (
            SurvivalReason::Proxy,
            "the flow is proxied; through another node it would reach the same endpoint, but from a new source address"
                .into(),
        ),
        _ => (
            SurvivalReason::Proxy,
            "the connection is proxied, so it ends with its node".into(),
        ),
    };
    SessionSurvival {
        survives: matches!(reason, SurvivalReason::Nat | SurvivalReason::DirectReturn),
        reason,
        message,
    }
}
