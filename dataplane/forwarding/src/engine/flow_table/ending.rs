//! Derives the close reason, duration and byte counts of a closed session. Pure.
//!
//! A connection can end on a node whose reports are missing. A probe (`orphans.rs`) then draws a reset, which is not the real end, and
//! the flow's counts may lack data or include a FIN. With ECMP the answer to a peer's probe can reach this node too.

use std::time::Duration;

use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::lifetime::UNREPORTED_BYTES;
use crate::session::Reason;

/// The probe results and replication state from which a node infers the real end of a flow.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    /// Set if the flow has carried only the answers to this node's probes.
    pub(super) probes: Option<Probes>,
    /// Whether the client's count last grew by one, as it does after a FIN that this node has missed.
    pub(super) ends_with_single_byte: bool,
    /// Whether packets may have passed a node or a process that has not reported them.
    pub(super) may_lack_reports: bool,
    /// Whether this node has taken the flow over, and the endpoint has sent nothing but a reset since then.
    pub(super) is_silent_takeover: bool,
}

/// The outcome of this node's probes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Probes {
    /// The time of the last packet before them.
    pub(super) last_packet: i64,
    /// Whether the client has answered one of them before its reset, and so had closed first.
    pub(super) was_in_time_wait: bool,
    /// Whether the previous carrier is alive, and so has logged the end.
    pub(super) is_carrier_alive: bool,
    /// Whether this node knew only the handshake.
    pub(super) is_unreported: bool,
}

/// The end of a session as it is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) reason: Reason,
    /// False if the session has ended on another node, which has its counts.
    pub(super) is_logged: bool,
    /// Set if the session had ended before its last packet.
    pub(super) duration: Option<Duration>,
    pub(super) client_bytes: u64,
    /// `None` if replies are missing from the count, and nothing shows how many.
    pub(super) endpoint_bytes: Option<u64>,
}

/// Whether all of the endpoint's segments have passed a peer whose reports are missing.
pub(super) fn lacks_replies(flow: &Flow) -> bool {
    flow.is_tcp() && flow.mapping.mode == mode::NAT && !flow.has(flag::KNOWN[FROM_ENDPOINT])
}

/// Whether the reason is something that the client or the endpoint did, and not a decision of this node.
fn has_ended_itself(reason: Reason) -> bool {
    use Reason::{BackendFin, BackendRst, ClientFin, ClientRst, ConnectFailed};
    matches!(reason, ClientFin | BackendFin | ClientRst | BackendRst | ConnectFailed)
}

fn is_reset(flow: &Flow, reason: Reason) -> bool {
    matches!(reason, Reason::ClientRst | Reason::BackendRst) && !flow.has(flag::HALF_OPEN)
}

/// How far `later` is ahead of `earlier`, if a node can have missed that many bytes.
fn distance(earlier: u32, later: u32) -> Option<u64> {
    let ahead = later.wrapping_sub(earlier);
    (1..UNREPORTED_BYTES).contains(&ahead).then_some(ahead.into())
}

impl Evidence {
    /// `reason` is what the flow's flags or this node's decision say.
    pub(super) fn ending(mut self, flow: &Flow, reason: Reason) -> Ending {
        // A drain or a Rebalance can close a connection that is alive during its probes.
        self.probes = self.probes.filter(|_| has_ended_itself(reason));
        let answers_probe = self.probes.is_some() || (is_reset(flow, reason) && self.answers_peer(flow));
        let real_reason = if answers_probe {
            self.real_reason(flow, reason)
        } else {
            reason
        };
        let has_counted_fin = answers_probe && real_reason == Reason::ClientFin && !flow.has(flag::FIN[FROM_CLIENT]);
        let duration =
            |probes: Probes| Duration::from_nanos((probes.last_packet - flow.created).try_into().unwrap_or(0));
        Ending {
            reason: real_reason,
            is_logged: !self.has_ended_elsewhere(flow, reason),
            duration: self.probes.map(duration),
            client_bytes: flow.bytes[FROM_CLIENT].saturating_sub(has_counted_fin.into()),
            endpoint_bytes: self.endpoint_bytes(flow, answers_probe, has_counted_fin),
        }
    }

    /// Whether the client has sent an empty segment that is one number ahead, as it does from TIME-WAIT.
    fn follows_missed_fin(&self, flow: &Flow) -> bool {
        self.ends_with_single_byte && !flow.has(flag::FIN[FROM_CLIENT])
    }

    /// Whether the reset answers a peer's probe: its sender had no socket, and no data explains it.
    fn answers_peer(&self, flow: &Flow) -> bool {
        let has_unacknowledged_reply =
            flow.has(flag::KNOWN[FROM_ENDPOINT]) && distance(flow.ack, flow.sequence[FROM_ENDPOINT]).is_some();
        let is_unprovoked = flow.has(flag::RST[FROM_CLIENT]) && !has_unacknowledged_reply;
        self.may_lack_reports && flow.has(flag::NO_SOCKET) && (is_unprovoked || self.follows_missed_fin(flow))
    }

    /// A reset that answers a probe comes from the side that closed last.
    fn real_reason(&self, flow: &Flow, reason: Reason) -> Reason {
        match (reason, self.probes) {
            (Reason::ClientRst | Reason::BackendRst, _) if self.follows_missed_fin(flow) => Reason::ClientFin,
            (Reason::BackendRst, Some(_)) => Reason::ClientFin,
            (Reason::ClientRst, Some(probes)) if probes.was_in_time_wait => Reason::ClientFin,
            (Reason::ClientRst, Some(_)) if !flow.has(flag::HALF_OPEN) => Reason::BackendFin,
            (Reason::ClientRst, None) if flow.has(flag::FIN[FROM_CLIENT]) => Reason::ClientFin,
            _ => reason,
        }
    }

    /// A node that sees the client's last packets carries the flow from then on, and logs it.
    fn has_ended_elsewhere(&self, flow: &Flow, reason: Reason) -> bool {
        let has_aborted = flow.has(flag::RST[FROM_CLIENT] | flag::RST[FROM_ENDPOINT]) && !flow.has(flag::NO_SOCKET);
        let has_seen_all = flow.term == 0 && (flow.has(flag::FIN[FROM_CLIENT]) || has_aborted);
        if let Some(probes) = self.probes {
            return probes.is_carrier_alive || (probes.is_unreported && !has_seen_all);
        }
        let had_ended = flow.has(flag::NO_SOCKET)
            && !flow.has(flag::FIN[FROM_CLIENT])
            && (flow.has(flag::RST[FROM_CLIENT]) || self.ends_with_single_byte);
        let is_unreported = lacks_replies(flow) && !flow.is_handed_over() && !has_seen_all;
        is_reset(flow, reason) && ((self.is_silent_takeover && had_ended) || is_unreported)
    }

    fn endpoint_bytes(&self, flow: &Flow, answers_probe: bool, has_counted_fin: bool) -> Option<u64> {
        let counted = flow.bytes[FROM_ENDPOINT];
        if flow.mapping.mode != mode::NAT || flow.has(flag::HALF_OPEN | flag::FIN[FROM_ENDPOINT]) {
            return Some(counted);
        }
        if lacks_replies(flow) && !flow.is_handed_over() {
            return None;
        }
        if !answers_probe {
            return Some(counted);
        }
        match distance(flow.sequence[FROM_ENDPOINT], flow.ack) {
            // The answer from TIME-WAIT acknowledges all data, and the endpoint's FIN.
            Some(missed) if has_counted_fin && self.ends_with_single_byte => Some(counted + missed - 1),
            // Any other acknowledgement may or may not include that FIN, and data may have followed the client's own.
            Some(_) => None,
            None => (!flow.has(flag::FIN[FROM_CLIENT])).then_some(counted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT_FIN: u32 = flag::FIN[FROM_CLIENT];
    const ENDPOINT_FIN: u32 = flag::FIN[FROM_ENDPOINT];
    const CLIENT_ABORT: u32 = flag::RST[FROM_CLIENT];
    const CLIENT_GONE: u32 = flag::RST[FROM_CLIENT] | flag::NO_SOCKET;
    const ENDPOINT_GONE: u32 = flag::RST[FROM_ENDPOINT] | flag::NO_SOCKET;
    const REPLIES: u32 = flag::KNOWN[FROM_ENDPOINT];
    /// The endpoint's next number, just before the numbers wrap.
    const NEXT: u32 = u32::MAX - 9;

    fn flow(flags: u32, term: u32) -> Flow {
        let mut flow = Flow {
            flags,
            term,
            bytes: [1, 7],
            sequence: [0, NEXT],
            ack: NEXT,
            ..Flow::default()
        };
        (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
        flow
    }

    fn ending(evidence: Evidence, flow: &Flow) -> Ending {
        evidence.ending(flow, crate::lifetime::ending(flow).expect("it has ended"))
    }

    fn probed() -> Evidence {
        Evidence {
            probes: Some(Probes::default()),
            ..Evidence::default()
        }
    }

    #[test]
    fn session_without_counted_replies_is_logged_only_by_a_node_that_saw_all_of_its_client() {
        for (flags, term, expected) in [
            (CLIENT_ABORT, 0, (true, None)),
            (CLIENT_GONE | CLIENT_FIN, 0, (true, None)),
            (CLIENT_GONE, 0, (false, None)),
            (CLIENT_ABORT, 1, (false, None)),
            (CLIENT_ABORT | REPLIES, 1, (true, Some(7))),
        ] {
            let ending = ending(Evidence::default(), &flow(flags, term));
            assert_eq!((ending.is_logged, ending.endpoint_bytes), expected, "{flags:x} {term}");
        }
    }

    #[test]
    fn silent_takeover_is_not_logged_if_its_connection_had_already_ended() {
        for (flags, ends_with_single_byte, is_silent_takeover, is_logged) in [
            (CLIENT_GONE, false, true, false),
            (ENDPOINT_GONE, true, true, false),
            (CLIENT_ABORT, false, true, true),
            (CLIENT_GONE, false, false, true),
            (CLIENT_GONE | CLIENT_FIN, false, true, true),
            (ENDPOINT_GONE, false, true, true),
        ] {
            let evidence = Evidence {
                ends_with_single_byte,
                is_silent_takeover,
                ..Evidence::default()
            };
            assert_eq!(
                ending(evidence, &flow(flags | REPLIES, 1)).is_logged,
                is_logged,
                "{flags:x}"
            );
        }
    }

    #[test]
    fn session_that_this_node_closes_during_its_probes_is_logged() {
        let evidence = Evidence {
            probes: Some(Probes {
                is_carrier_alive: true,
                ..Probes::default()
            }),
            ..Evidence::default()
        };
        let rebalanced = evidence.ending(&flow(REPLIES, 1), Reason::Rebalanced);
        assert_eq!(
            (rebalanced.reason, rebalanced.is_logged, rebalanced.duration),
            (Reason::Rebalanced, true, None)
        );
        assert!(!evidence.ending(&flow(REPLIES, 1), Reason::BackendFin).is_logged);
    }

    #[test]
    fn last_byte_before_the_answer_to_a_peer_is_the_fin_only_if_reports_may_be_missing() {
        for (flags, may_lack_reports, expected) in [
            (ENDPOINT_GONE | ENDPOINT_FIN, false, (Reason::BackendRst, 1)),
            (ENDPOINT_GONE | ENDPOINT_FIN, true, (Reason::ClientFin, 0)),
            (CLIENT_GONE, false, (Reason::ClientRst, 1)),
            (CLIENT_GONE, true, (Reason::ClientFin, 0)),
            (CLIENT_ABORT, true, (Reason::ClientRst, 1)),
        ] {
            let evidence = Evidence {
                ends_with_single_byte: true,
                may_lack_reports,
                ..Evidence::default()
            };
            let ending = ending(evidence, &flow(flags | REPLIES, 0));
            assert_eq!((ending.reason, ending.client_bytes), expected, "{flags:x}");
        }
    }

    #[test]
    fn answer_from_time_wait_shows_the_replies_that_a_lost_node_did_not_report() {
        for (ack, ends_with_single_byte, expected) in [
            (NEXT.wrapping_add(64 + 1), true, Some(7 + 64)),
            (NEXT.wrapping_add(64), false, None),
            (NEXT, true, Some(7)),
            (NEXT - 5, true, Some(7)),
            (1 << 30, true, Some(7)),
        ] {
            let evidence = Evidence {
                ends_with_single_byte,
                ..probed()
            };
            let flow = Flow {
                ack,
                ..flow(ENDPOINT_GONE | REPLIES, 1)
            };
            assert_eq!(ending(evidence, &flow).endpoint_bytes, expected, "{ack}");
        }
    }

    #[test]
    fn reset_that_answers_a_reply_keeps_the_counts() {
        let evidence = Evidence {
            may_lack_reports: true,
            ..Evidence::default()
        };
        for (ack, expected) in [
            (NEXT - 7, (Reason::ClientRst, Some(7))),
            (NEXT, (Reason::ClientFin, None)),
        ] {
            let flow = Flow {
                ack,
                ..flow(CLIENT_FIN | CLIENT_GONE | REPLIES, 0)
            };
            let ending = ending(evidence, &flow);
            assert_eq!((ending.reason, ending.endpoint_bytes), expected);
        }
    }
}
