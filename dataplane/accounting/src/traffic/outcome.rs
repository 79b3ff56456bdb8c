//! Classifies close reasons.

use guideway_plan::node::Protocol;
use guideway_plan::traffic::Outcome;

use crate::close_reason::CloseReason;

/// The class of a close reason. A reason that is not listed is a failure.
pub(super) fn outcome(reason: CloseReason, protocol: Protocol) -> Outcome {
    match reason {
        CloseReason::ClientFin
        | CloseReason::BackendFin
        | CloseReason::RepliesDone
        | CloseReason::MaxDuration
        | CloseReason::ListenerClosed
        | CloseReason::NodeShutdown
        | CloseReason::Drained
        | CloseReason::Rebalanced
        | CloseReason::Redirected
        | CloseReason::EndNotSeen
        | CloseReason::Killed => Outcome::Normal,
        CloseReason::IdleTimeout if protocol == Protocol::Udp => Outcome::Normal,
        CloseReason::IdleTimeout
        | CloseReason::FirstByteTimeout
        | CloseReason::WriteStall
        | CloseReason::HelloTimeout
        | CloseReason::ProxyTimeout => Outcome::Timeout,
        CloseReason::ClientRst | CloseReason::BackendRst => Outcome::Reset,
        CloseReason::AclDenied
        | CloseReason::Banned
        | CloseReason::ClientPortConflict
        | CloseReason::RateLimited
        | CloseReason::ConnectionLimit
        | CloseReason::FlowLimit
        | CloseReason::ProxyUntrusted
        | CloseReason::NoClientCertificate
        | CloseReason::BadClientCertificate => Outcome::Denied,
        _ => Outcome::Failed,
    }
}

/// Whether a session that ends like this counts as an error. Healthy clients reset connections and leave them idle, and
/// a denial is a policy at work.
pub(super) fn is_error(reason: CloseReason, protocol: Protocol) -> bool {
    !matches!(reason, CloseReason::ClientRst | CloseReason::IdleTimeout)
        && !matches!(outcome(reason, protocol), Outcome::Normal | Outcome::Denied)
}
