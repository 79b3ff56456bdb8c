//! When a flow ends. Pure: times are nanoseconds of a monotonic clock, and are passed in.
//!
//! ```text
//!  SYN ─▶ half-open ── handshake ──▶ open ── FINs, RST, timeout, closed by Guideway ──▶ closed ── linger ──▶ unlinked ─▶ free
//!             └────────────── timeout, RST ───────────────────────────────────────────────▲
//! ```
//!
//! Every node has every flow. Its carrier ends it and tells the others, which wait longer before they forget it by themselves.

use std::time::Duration;

use guideway_plan::plan::BackendSettings;

use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, cookie, flag, mode};
use crate::session::Reason;

pub(crate) const SECOND: i64 = 1_000_000_000;

/// Longer than the gaps between a client's first SYN retransmissions.
const HALF_OPEN: i64 = 10 * SECOND;
/// How long the mapping of a closed connection stays, for a retransmitted FIN.
const LINGER: i64 = 5 * SECOND;
/// A UDP flow that has all its replies ends after this silence. A resolver may use its socket again, and a query that met the end of
/// the flow would lose its reply.
const AFTER_REPLIES: i64 = SECOND / 2;
/// With DirectReturn only the client's FIN is seen. The session ends after [`LINGER`] of silence, but the endpoint may yet reply.
const HALF_CLOSED_LINGER: i64 = 60 * SECOND;
/// The least that a shortage of slots leaves of that silence.
const SHORTEST_HALF_CLOSED: i64 = SECOND / 10;
/// The lowest idle timeout of a half-closed connection. Unlike the proxy, the node cannot repeat data that is lost before the FIN.
const SHORTEST_FIN_TIMEOUT: i64 = 60 * SECOND;
/// Longer than any gap between two retransmissions. A client whose data was dropped for lack of a lease may miss its reset, and gets another.
pub(crate) const LONGEST_LINGER: i64 = 125 * SECOND;
/// The half-open timeout and the linger while the table or the half-open budget is nearly full.
pub(crate) const UNDER_PRESSURE: i64 = 2 * SECOND;
/// The timeout under pressure of a DirectReturn connection that has sent nothing but its handshake, and cannot go on without its flow.
const UNASSURED_UNDER_PRESSURE: i64 = 60 * SECOND;
/// Affinity entries that have been idle this long make room while the table is nearly full.
const AFFINITY_UNDER_PRESSURE: i64 = 60 * SECOND;
/// Time for another node's report of a packet to arrive.
const REPORT_DELAY: i64 = SECOND;
/// The half-open timeout under pressure while a peer may yet report the SYN-ACK: longer than it takes to notice that a peer is lost.
const UNVERIFIED_UNDER_PRESSURE: i64 = 5 * SECOND;
/// How far an acknowledgement may be ahead of the last sequence number that a lost node has reported.
pub(crate) const UNREPORTED_BYTES: u32 = 1 << 22;
const LONGEST_REPORT_INTERVAL: i64 = 30 * SECOND;

/// A flow's timeouts and limits from the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlowSettings {
    pub(crate) idle: i64,
    pub(crate) max_duration: Option<i64>,
    /// Replies for each datagram after which a UDP flow ends.
    pub(crate) replies: Option<u32>,
    /// Why the flow can go on no longer.
    pub(crate) gone: Option<Reason>,
    /// Whether it is a DirectReturn connection that is not assured, and whose endpoint is the Maglev table's.
    pub(crate) follows_table: bool,
}

/// The node's situation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Situation {
    pub(crate) now: i64,
    pub(crate) is_carrier: bool,
    pub(crate) is_table_nearly_full: bool,
    /// Set while the table has no room for the usual linger.
    pub(crate) longest_linger: Option<i64>,
    /// Whether the listener's share of the half-open budget is nearly full.
    pub(crate) is_half_open_budget_low: bool,
    pub(crate) is_under_pressure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing changes before this time, unless a packet arrives.
    Keep(i64),
    Close(Reason),
    /// Remove the mapping without telling anybody.
    Forget,
}

pub(crate) fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX / 4)
}

impl FlowSettings {
    /// How often the carrier tells the other nodes that a flow is active.
    pub(crate) fn report_interval(&self) -> i64 {
        (self.idle / 4).min(LONGEST_REPORT_INTERVAL)
    }
}

/// The idle timeout of a connection that only one side has closed, if the policy has one.
pub(crate) fn fin_timeout(flow: &Flow, settings: &BackendSettings) -> Option<i64> {
    let timeout = match [FROM_CLIENT, FROM_ENDPOINT].map(|side| flow.has(flag::FIN[side])) {
        [true, false] => settings.endpoint_fin_timeout,
        [false, true] => settings.client_fin_timeout,
        [true, true] | [false, false] => None,
    };
    timeout.map(|timeout| nanoseconds(timeout).max(SHORTEST_FIN_TIMEOUT))
}

pub(crate) fn is_half_closed(flow: &Flow) -> bool {
    flow.mapping.mode == mode::DIRECT_RETURN && flow.has(flag::FIN[FROM_CLIENT])
}

/// Whether the client has sent an ACK, and only another node can have seen the SYN-ACK.
fn awaits_verification(flow: &Flow) -> bool {
    flow.has(flag::HALF_OPEN) && flow.has(flag::UNVERIFIED_ACK) && !flow.has(flag::SEEN[FROM_ENDPOINT])
}

/// Whether an ACK that the program could not verify completes the handshake: it matches the SYN-ACK that a peer has reported since. If
/// replies may have passed a node whose reports are missing, it is enough that no report contradicts it.
pub(crate) fn completes_handshake(flow: &Flow, now: i64, may_miss_replies: impl FnOnce() -> bool) -> bool {
    if !awaits_verification(flow) {
        return false;
    }
    let (is_known, next) = (flow.has(flag::KNOWN[FROM_ENDPOINT]), flow.sequence[FROM_ENDPOINT]);
    if is_known && u64::from(next.wrapping_sub(flow.ack)) <= flow.bytes[FROM_ENDPOINT] {
        return true;
    }
    let is_plausible = !is_known || flow.ack.wrapping_sub(next) < UNREPORTED_BYTES;
    is_plausible && now >= flow.created + REPORT_DELAY && may_miss_replies()
}

/// Whether a flow is a handshake that this node took over, and whose client has stayed silent for longer than any handshake. It is no
/// session, but keeps its mapping in case the connection exists.
pub(crate) fn is_abandoned(flow: &Flow, now: impl FnOnce() -> i64) -> bool {
    flow.has(flag::HALF_OPEN) && flow.was_taken_over() && now() >= flow.seen + HALF_OPEN
}

/// How long a session has lasted that its own packets have ended. The sweep notices that later.
pub(crate) fn duration(flow: &Flow, reason: Reason) -> Option<Duration> {
    use Reason::{BackendFin, BackendRst, ClientFin, ClientRst, EndNotSeen, RepliesDone};
    let nanoseconds = u64::try_from(flow.seen - flow.created).unwrap_or(0);
    matches!(
        reason,
        ClientFin | BackendFin | ClientRst | BackendRst | RepliesDone | EndNotSeen
    )
    .then(|| Duration::from_nanos(nanoseconds))
}

/// When the mapping of a flow that was `closed` at that time is removed. During an outage, data and FINs are retransmitted at intervals
/// that double.
pub(crate) fn end_of_linger(flow: &Flow, closed: i64, longest: Option<i64>) -> i64 {
    let linger = match is_half_closed(flow) {
        _ if flow.has(flag::ABORTED) && flow.mapping.is_leased() => LONGEST_LINGER,
        true => HALF_CLOSED_LINGER,
        false if flow.has(flag::ABORTED) => LINGER,
        false => LINGER + 2 * (flow.seen - closed).max(0),
    };
    flow.seen + linger.min(longest.unwrap_or(LONGEST_LINGER))
}

/// The verdict on a flow that is open.
pub(crate) fn judge(flow: &Flow, terms: &FlowSettings, situation: &Situation) -> Verdict {
    let until = |deadline: i64, verdict| {
        if situation.now < deadline {
            Verdict::Keep(deadline)
        } else {
            verdict
        }
    };
    let is_half_closed = is_half_closed(flow);
    let makes_room = situation.is_half_open_budget_low && !flow.is_assured() && !flow.is_affinity_entry();
    let silence = silence(flow, terms, situation, makes_room);
    if !situation.is_carrier || flow.is_affinity_entry() {
        let margin = match (flow.has(flag::HALF_OPEN) || !flow.is_tcp(), flow.is_affinity_entry()) {
            (_, true) if terms.gone.is_some() => return Verdict::Forget,
            (true, _) if makes_room => REPORT_DELAY,
            (_, true) if situation.is_carrier => 0,
            (_, true) => terms.report_interval(),
            (_, false) => LONGEST_REPORT_INTERVAL + HALF_OPEN,
        };
        return until(flow.seen + silence + margin, Verdict::Forget);
    }
    if let Some(reason) = ending(flow).or(terms.gone) {
        // A short connection is a session only once its handshake is verified.
        if awaits_verification(flow) {
            return until(flow.created + 2 * REPORT_DELAY, Verdict::Close(reason));
        }
        return Verdict::Close(reason);
    }
    if flow.is_pending() {
        // The node's own retransmissions keep it from being silent.
        return until(flow.created + HALF_OPEN, Verdict::Close(Reason::ConnectFailed));
    }
    let is_answered =
        |replies: u32| flow.packets[FROM_ENDPOINT] >= flow.packets[FROM_CLIENT].max(1) * u64::from(replies);
    if terms.replies.is_some_and(is_answered) {
        return until(flow.seen + AFTER_REPLIES, Verdict::Close(Reason::RepliesDone));
    }
    let timeout = match (flow.has(flag::HALF_OPEN), is_half_closed) {
        (true, _) => Reason::ConnectFailed,
        (false, true) => Reason::ClientFin,
        (false, false) if situation.is_under_pressure && terms.follows_table => Reason::Overload,
        (false, false) => Reason::IdleTimeout,
    };
    match terms.max_duration.map(|duration| flow.created + duration) {
        Some(end) if end < flow.seen + silence => until(end, Verdict::Close(Reason::MaxDuration)),
        Some(_) | None => until(flow.seen + silence, Verdict::Close(timeout)),
    }
}

/// How long a flow may be silent. With `makes_room` it uses a half-open budget that is nearly full.
fn silence(flow: &Flow, terms: &FlowSettings, situation: &Situation, makes_room: bool) -> i64 {
    let idle = terms.idle + REPORT_DELAY;
    match flow.has(flag::HALF_OPEN) {
        true if makes_room && awaits_verification(flow) => UNVERIFIED_UNDER_PRESSURE,
        true if makes_room => UNDER_PRESSURE,
        // After a takeover, the handshake may have finished on the lost node.
        true if !flow.was_taken_over() && !flow.has_cookie_flag(cookie::SPLICED) => HALF_OPEN,
        _ if flow.is_affinity_entry() && situation.is_table_nearly_full => terms.idle.min(AFFINITY_UNDER_PRESSURE),
        _ if is_half_closed(flow) => {
            let longest = situation.longest_linger.unwrap_or(LINGER);
            longest.clamp(SHORTEST_HALF_CLOSED, LINGER).min(terms.idle)
        }
        _ if makes_room && !flow.is_tcp() => UNDER_PRESSURE.min(idle),
        _ if situation.is_under_pressure && terms.follows_table => UNDER_PRESSURE.min(idle),
        _ if situation.is_under_pressure && makes_room => UNASSURED_UNDER_PRESSURE.min(idle),
        _ => idle,
    }
}

/// The reason, if packets have ended a TCP connection.
pub(crate) fn ending(flow: &Flow) -> Option<Reason> {
    let is_endpoint_first = flow.has(flag::ENDPOINT_FIRST);
    if flow.has(flag::FIN[FROM_CLIENT]) && flow.has(flag::FIN[FROM_ENDPOINT]) {
        // A node that sees only replies takes every FIN of the endpoint for the first.
        Some(if is_endpoint_first && flow.ack == flow.sequence[FROM_ENDPOINT] {
            Reason::BackendFin
        } else {
            Reason::ClientFin
        })
    } else if flow.has(flag::RST[FROM_ENDPOINT]) && flow.has(flag::HALF_OPEN) {
        Some(Reason::ConnectFailed)
    } else if flow.has(flag::RST[FROM_ENDPOINT]) && (is_endpoint_first || !flow.has(flag::RST[FROM_CLIENT])) {
        Some(Reason::BackendRst)
    } else {
        flow.has(flag::RST[FROM_CLIENT]).then_some(Reason::ClientRst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abi::TCP;

    const TERMS: FlowSettings = FlowSettings {
        idle: 100 * SECOND,
        max_duration: None,
        replies: None,
        gone: None,
        follows_table: false,
    };

    fn verdict(mode: u8, flags: u32, is_carrier: bool, second: i64) -> Verdict {
        let mut flow = Flow {
            flags,
            ..Flow::default()
        };
        (flow.mapping.mode, flow.mapping.client.protocol) = (mode, TCP);
        let now = second * SECOND;
        judge(
            &flow,
            &TERMS,
            &Situation {
                now,
                is_carrier,
                ..Situation::default()
            },
        )
    }

    #[test]
    fn fin_timeouts_apply_to_half_closed_flows_and_outlast_retransmissions() {
        let settings = BackendSettings {
            client_fin_timeout: Some(Duration::ZERO),
            endpoint_fin_timeout: Some(Duration::from_secs(90)),
            ..BackendSettings::default()
        };
        let (client, endpoint) = (flag::FIN[FROM_CLIENT], flag::FIN[FROM_ENDPOINT]);
        let timeout = |flags| {
            fin_timeout(
                &Flow {
                    flags,
                    ..Flow::default()
                },
                &settings,
            )
        };
        assert_eq!(
            [0, client, endpoint, client | endpoint].map(timeout),
            [None, Some(90 * SECOND), Some(60 * SECOND), None]
        );
    }

    #[test]
    fn fenced_flow_outlasts_the_longest_retransmission_timeout() {
        let mut flow = Flow {
            flags: flag::CLOSED | flag::ABORTED,
            ..Flow::default()
        };
        assert_eq!(end_of_linger(&flow, 0, None), LINGER);
        let mut half_closed = Flow {
            flags: flag::CLOSED | flag::FIN[FROM_CLIENT],
            ..flow
        };
        half_closed.mapping.mode = mode::DIRECT_RETURN;
        assert_eq!(end_of_linger(&half_closed, 0, None), 60 * SECOND);
        flow.mapping.why = crate::abi::LEASED;
        assert!(end_of_linger(&flow, 0, None) > 120 * SECOND);
        assert_eq!(end_of_linger(&flow, 0, Some(UNDER_PRESSURE)), UNDER_PRESSURE);
    }

    #[test]
    fn linger_outlasts_the_next_retransmission() {
        let mut flow = Flow {
            flags: flag::CLOSED,
            ..Flow::default()
        };
        for gap in (0..12).map(|tries| (SECOND << tries).min(120 * SECOND)) {
            assert!(end_of_linger(&flow, 0, None) > flow.seen + gap, "{gap}");
            flow.seen += gap;
        }
    }

    #[test]
    fn each_state_has_its_deadline_and_reason() {
        let (fins, keep) = (flag::FIN[0] | flag::FIN[1], |second| Verdict::Keep(second * SECOND));
        for (mode, flags, second, expected) in [
            (mode::NAT, flag::HALF_OPEN, 9, keep(10)),
            (mode::NAT, flag::HALF_OPEN, 10, Verdict::Close(Reason::ConnectFailed)),
            (
                mode::NAT,
                flag::HALF_OPEN | flag::RST[1],
                0,
                Verdict::Close(Reason::ConnectFailed),
            ),
            (mode::NAT, flag::HALF_OPEN | flag::UNVERIFIED_ACK, 9, keep(10)),
            (
                mode::NAT,
                flag::HALF_OPEN | flag::UNVERIFIED_ACK | flag::RST[0],
                0,
                keep(2),
            ),
            (mode::NAT, 0, 100, keep(101)),
            (mode::NAT, 0, 101, Verdict::Close(Reason::IdleTimeout)),
            (mode::NAT, flag::FIN[0], 50, keep(101)),
            (mode::NAT, fins, 0, Verdict::Close(Reason::ClientFin)),
            (
                mode::NAT,
                fins | flag::ENDPOINT_FIRST,
                0,
                Verdict::Close(Reason::BackendFin),
            ),
            (mode::NAT, flag::RST[0], 0, Verdict::Close(Reason::ClientRst)),
            (mode::NAT, flag::RST[1], 0, Verdict::Close(Reason::BackendRst)),
            (mode::DIRECT_RETURN, flag::FIN[0], 5, Verdict::Close(Reason::ClientFin)),
        ] {
            assert_eq!(
                verdict(mode, flags, true, second),
                expected,
                "{mode} {flags:x} {second}"
            );
        }
    }

    #[test]
    fn unverified_ack_needs_a_report_or_a_lost_peer() {
        let (known, seen) = (flag::KNOWN[FROM_ENDPOINT], flag::SEEN[FROM_ENDPOINT]);
        for (flags, ack, second, is_peer_lost, expected) in [
            (known, 501, 0, false, true),
            (known, 500, 9, false, false),
            (known, 502, 9, false, false),
            (0, 501, 9, false, false),
            (0, 7, 0, true, false),
            (0, 7, 1, true, true),
            (known, 9000, 1, true, true),
            (known, 500, 1, true, false),
            (known | seen, 9000, 1, true, false),
        ] {
            let flow = Flow {
                flags: flags | flag::HALF_OPEN | flag::UNVERIFIED_ACK,
                sequence: [101, 501],
                ack,
                ..Flow::default()
            };
            assert_eq!(
                completes_handshake(&flow, second * SECOND, || is_peer_lost),
                expected,
                "{flags:x} {ack} {second} {is_peer_lost}"
            );
        }
    }

    #[test]
    fn another_node_outwaits_the_carrier_s_reports() {
        let Verdict::Keep(deadline) = verdict(mode::NAT, 0, false, 0) else {
            panic!("it is forgotten");
        };
        assert!(deadline > TERMS.idle + TERMS.report_interval() + 2 * REPORT_DELAY);
        assert_eq!(verdict(mode::NAT, 0, false, 141), Verdict::Forget);
    }
}
